//! The commands that look at a deployed project, and change nothing.

pub(super) mod forward;
pub(super) mod image_list;
pub(super) mod inspect;
pub(super) mod logs;
pub(super) mod one_offs;
pub(super) mod wait;
