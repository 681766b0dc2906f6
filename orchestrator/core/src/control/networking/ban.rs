//! Adds and removes bans.

use std::time::Duration;

use ipnet::IpNet;
use orch_units::MAX_BANS;
use serde::{Deserialize, Serialize};

use crate::control::ControlError;
use crate::objects::ban::{BanOwner, MANUAL, Until};
use crate::objects::{Ban, Meta};
use crate::store::{ObjectKey, Tx};

/// Ranges in one command, which is one entry of the Raft log.
const MAX_BAN_BATCH: usize = 5_000;
const MAX_REASON_BYTES: usize = 100;
const MAX_OWNER_BYTES: usize = 150;
/// Owners of one range. A manual ban is always possible.
const MAX_OWNERS: usize = 64;

/// A change of the bans.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BanCommand {
    /// Bans ranges. If the owner's ban lasts longer already, it stays as it is.
    Add {
        /// The clients.
        ranges: Vec<IpNet>,
        /// `None` bans them until they are removed.
        duration: Option<Duration>,
        /// The user's note.
        reason: String,
        /// `None` is [`MANUAL`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        owner: Option<String>,
    },
    /// Removes the bans of exactly these ranges, as far as there are any.
    Remove(Vec<IpNet>),
    /// Like `Remove`, but leaves the bans of other owners.
    Lift {
        /// The clients.
        ranges: Vec<IpNet>,
        /// Whose bans end.
        owner: String,
    },
}

impl BanCommand {
    /// The ranges that it is about.
    pub fn ranges(&self) -> &[IpNet] {
        let (Self::Add { ranges, .. } | Self::Remove(ranges) | Self::Lift { ranges, .. }) = self;
        ranges
    }

    /// The owner that it names.
    pub fn owner(&self) -> Option<&str> {
        match self {
            Self::Add { owner, .. } => owner.as_deref(),
            Self::Lift { owner, .. } => Some(owner),
            Self::Remove(_) => None,
        }
    }
}

pub(crate) fn run(tx: &mut Tx<'_>, command: &BanCommand) -> Result<(), ControlError> {
    let ranges = command.ranges();
    if ranges.len() > MAX_BAN_BATCH {
        let message = format!("a request can have at most {MAX_BAN_BATCH} ranges");
        return Err(ControlError::invalid(message));
    }
    let name = command.owner().unwrap_or(MANUAL);
    check_line("an owner", name, MAX_OWNER_BYTES)?;
    let BanCommand::Add {
        duration, reason, ..
    } = command
    else {
        for range in ranges {
            let mut owners = owners_of(tx, range);
            owners.retain(|owner| command.owner().is_some_and(|name| owner.name != name));
            set_owners(tx, *range, owners);
        }
        return Ok(());
    };
    check(tx, ranges, reason)?;
    let owner = BanOwner {
        name: name.to_owned(),
        until: duration.map_or(Until::Removed, |span| Until::Time(tx.now() + span)),
        reason: reason.clone(),
    };
    ranges.iter().try_for_each(|range| add(tx, *range, &owner))
}

fn add(tx: &mut Tx<'_>, range: IpNet, new: &BanOwner) -> Result<(), ControlError> {
    let mut owners = owners_of(tx, &range);
    let is_full = owners.len() >= MAX_OWNERS && new.name != MANUAL;
    match owners.iter_mut().find(|owner| owner.name == new.name) {
        Some(known) if known.until >= new.until => return Ok(()),
        Some(known) => known.clone_from(new),
        None if is_full => {
            return Err(ControlError::FailedPrecondition(format!(
                "the ban of {range} has reached its limit of {MAX_OWNERS} owners: use one of them"
            )));
        }
        None => {
            // Most bans have one owner, and there can be very many.
            owners.reserve_exact(1);
            owners.push(new.clone());
        }
    }
    set_owners(tx, range, owners);
    Ok(())
}

fn owners_of(tx: &Tx<'_>, range: &IpNet) -> Vec<BanOwner> {
    let ban = tx.ban(range).into_iter();
    ban.flat_map(|ban| ban.owners_at(tx.now())).collect()
}

fn set_owners(tx: &mut Tx<'_>, range: IpNet, owners: Vec<BanOwner>) {
    let known = tx.ban(&range);
    let meta = known.map_or_else(Meta::default, |ban| ban.meta);
    match Ban::of_owners(range, meta, owners) {
        Some(ban) if known.is_none_or(|known| **known != ban) => {
            tx.put(ban);
        }
        None if known.is_some() => tx.remove(ObjectKey::Ban(range)),
        Some(_) | None => {}
    }
}

fn check_line(what: &str, text: &str, max_bytes: usize) -> Result<(), ControlError> {
    if text.len() > max_bytes || text.contains(char::is_control) {
        let message = format!("{what} must be one line of at most {max_bytes} bytes");
        return Err(ControlError::invalid(message));
    }
    Ok(())
}

fn check(tx: &Tx<'_>, ranges: &[IpNet], reason: &str) -> Result<(), ControlError> {
    check_line("a reason", reason, MAX_REASON_BYTES)?;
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
