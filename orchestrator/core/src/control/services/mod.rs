//! Operations on services, their tasks, and the images and files that they use.

pub(super) mod add_on;
pub(super) mod artifact;
pub(super) mod canary;
pub(super) mod container;
pub(super) mod estimate;
pub(super) mod file;
pub(super) mod image;
pub(super) mod preflight;
pub(super) mod service;
pub(super) mod sidecars;
pub(super) mod sleep;
pub(super) mod stopped;
pub(super) mod task;
pub(super) mod trial;
