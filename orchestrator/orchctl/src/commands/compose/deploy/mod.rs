//! `up`, `run` and `build`: from a project's files to a submitted plan.

pub(super) mod attached;
pub(super) mod branch;
pub(super) mod build;
pub(super) mod check;
pub(super) mod draft;
pub(super) mod dry_run;
pub(super) mod ending;
pub(super) mod env_files;
pub(super) mod host;
mod no_recreate;
pub(super) mod notices;
pub(super) mod options;
pub(super) mod orphans;
pub(super) mod outline;
pub(super) mod prepare;
pub(super) mod reading;
pub(super) mod run;
pub(super) mod safeguards;
pub(super) mod secrets;
pub(super) mod task;
pub(super) mod up;
