//! Backs up and restores all of a project's data. See docs/design/project-backups.md.
//!
//! | Module | Subject |
//! |---|---|
//! | `backup`, `restore` | accept the commands, and make their plans |
//! | `steps` | carries out the steps that save and replace volumes |
//! | `points` | where the data of a restore point is |
//! | `hold` | keeps a project stopped while its volumes may be from different times |
//! | `checkpoints` | the backups of a project that its repositories list |
//! | `choice` | the snapshots and the deployment that a restore takes |
//! | `recovered` | the anonymous volumes that have come back without their project's record |

mod backup;
mod checkpoints;
mod choice;
mod hold;
mod points;
mod recovered;
mod restore;
mod steps;

pub use backup::ProjectBackup;
pub use checkpoints::{
    check_removal, checkpoints, project_repositories, reason_to_keep, source_checkpoint, vanished,
};
pub use choice::{Choice, Moment, choose};
pub use hold::hold_reason;
pub(in crate::control) use hold::{check_command, check_request};
pub use points::snapshots_of_point;
pub(super) use points::{end_expired_points, forget_checkpoint};
pub use recovered::stack_with_recovered_volumes;
pub use restore::ProjectRestore;
pub use steps::describe_wait;
pub(super) use steps::{follow, give_up};
