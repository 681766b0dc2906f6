//! Adds and removes bans.

use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::ControlError;
use crate::objects::ban::Until;
use crate::objects::{Ban, Meta};
use crate::store::{ObjectKey, Tx};

/// Bans that a cluster can have. The data plane has room for 262,144.
const MAX_BANS: usize = 250_000;
/// Ranges in one command, which is one entry of the Raft log.
const MAX_BAN_BATCH: usize = 5_000;
const MAX_REASON_BYTES: usize = 100;

/// A change of the bans.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BanCommand {
    /// Bans ranges. A ban that lasts longer already stays as it is.
    Add {
        /// The clients.
        ranges: Vec<IpNet>,
        /// `None` bans them until they are removed.
        duration: Option<Duration>,
        /// The user's note.
        reason: String,
    },
    /// Removes the bans of exactly these ranges, as far as there are any.
    Remove(Vec<IpNet>),
}

impl BanCommand {
    /// The ranges that it is about.
    pub fn ranges(&self) -> &[IpNet] {
        let (Self::Add { ranges, .. } | Self::Remove(ranges)) = self;
        ranges
    }
}

pub(super) fn run(tx: &mut Tx<'_>, command: &BanCommand) -> Result<(), ControlError> {
    let ranges = command.ranges();
    if ranges.len() > MAX_BAN_BATCH {
        let message = format!("a request can have at most {MAX_BAN_BATCH} ranges");
        return Err(ControlError::invalid(message));
    }
    let BanCommand::Add {
        duration, reason, ..
    } = command
    else {
        for range in ranges {
            if tx.ban(range).is_some() {
                tx.remove(ObjectKey::Ban(*range));
            }
        }
        return Ok(());
    };
    check(tx, ranges, reason)?;
    let until = duration.map_or(Until::Removed, |span| Until::Time(tx.now() + span));
    for range in ranges {
        let known = tx.ban(range);
        if known.is_none_or(|ban| ban.until < until) {
            tx.put(Ban {
                range: *range,
                meta: known.map_or_else(Meta::default, |ban| ban.meta),
                until,
                reason: reason.clone(),
            });
        }
    }
    Ok(())
}

fn check(tx: &Tx<'_>, ranges: &[IpNet], reason: &str) -> Result<(), ControlError> {
    if reason.len() > MAX_REASON_BYTES || reason.contains(char::is_control) {
        let message = format!("a reason must be one line of at most {MAX_REASON_BYTES} bytes");
        return Err(ControlError::invalid(message));
    }
    if let Some(range) = ranges
        .iter()
        .find(|range| !orch_units::is_bannable(**range))
    {
        return Err(ControlError::invalid(format!("{range} cannot be banned")));
    }
    let added = ranges.iter().filter(|range| tx.ban(range).is_none());
    match tx.ban_count() + added.count() <= MAX_BANS {
        true => Ok(()),
        false => Err(ControlError::FailedPrecondition(format!(
            "the cluster has reached its limit of {MAX_BANS} bans: remove some, or ban wider ranges"
        ))),
    }
}
