//! Which node has a task's data. The scheduler and the orchestrators ask these questions, and
//! [`crate::volumes::volume_lifecycle`] changes the answers.
//!
//! | Module | Subject |
//! |---|---|
//! | `claims` | the copy that each slot used last, which its next task prefers |
//! | `binding` | tracked volumes, without which a task does not start |
//! | `faults` | volumes on a node whose engine or disk has failed, and who may still write there |
//! | `group` | the volumes and tasks that must stay together |
//! | `mounts` | host paths and shared storage, which keep their replica on its node |
//! | `sightings` | the copies that nodes have reported from their disks |
//! | `turns` | whether tasks allow an operation to begin, and to stop them |

mod binding;
mod claims;
mod faults;
mod group;
mod mounts;
mod sightings;
mod turns;

pub(crate) use binding::awaits_lease;
pub use binding::{Binding, describe_operation, unavailability};
pub(crate) use binding::{Ways, describe_unavailability};
pub use claims::{claims, describe_switch, switches};
pub(crate) use claims::{
    drop_claims, follow_owner, follow_removal, follow_report, has_no_data, record_start, replica,
};
pub(crate) use faults::{
    has_failed_storage, is_fenced, may_still_write, possible_writer, unattended_owner,
};
pub use group::Group;
pub(crate) use mounts::{Anchor, anchor, path_anchor, record_host_paths};
pub use sightings::{Sighting, awaited_nodes, sightings};
pub(crate) use sightings::{all_sightings, newest};
pub(crate) use turns::{may_stop, may_write, other_slot_is_moving};
