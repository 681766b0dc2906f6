//! This node's state of one floating IP.

use std::net::IpAddr;
use std::thread::{self, JoinHandle};
use std::time::Instant;

use orch_core::networking::network::{Announce, Floating};
use orch_core::objects::floating::{AddressReport, Claim, Obstacle};
use orch_ebpf_common::{Floating as MapEntry, MacAddress};

use super::neighbors::find_owner;
use super::role::{Event, Role};
use crate::devices::outside::Outside;
use crate::netlink::Device;

/// Seconds after a move in which the tasks' nodes hand over their connections.
pub(super) const LEARNING_SECONDS: u32 = MapEntry::LEARNING_SECONDS;
/// The same after a planned move. No client awaits the reset for a lost task then, so there is time
/// for a daemon that is restarting.
const PLANNED_SECONDS: u32 = 30;
/// The tasks' nodes may hear of a move this many seconds before the holder, so flows of that age
/// can already have been learned from them.
const HEAD_START_SECONDS: u32 = 1;

/// A moment, also as the second of `CLOCK_MONOTONIC` that the programs see.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Now {
    pub instant: Instant,
    pub second: u32,
}

/// One floating IP.
pub(super) struct Address {
    pub ip: IpAddr,
    pub desired: Floating,
    /// The interface on which ARP can announce it.
    pub link: Option<Device>,
    pub role: Role,
    /// Whether an announcement of this epoch was sent.
    pub has_announced: bool,
    /// Whether the programs have seen a claim with a later epoch.
    pub is_fenced: bool,
    /// The epoch whose holders have got this node's connections.
    handed_over: Option<u32>,
    /// When that began.
    pub moved_at: Option<Instant>,
    learning_until: u32,
    /// Flows that were opened before this second are left from an earlier time as the holder.
    arrived_at: Option<u32>,
    /// Who else has the address, by the last probe.
    duplicate: Option<String>,
    probe: Option<JoinHandle<Option<String>>>,
    probed_at: Option<Instant>,
}

impl Address {
    /// `written` is what an earlier daemon has left in the map. If the programs answer already,
    /// they continue.
    pub fn new(ip: IpAddr, desired: &Floating, written: Option<&MapEntry>, now: Now) -> Self {
        let written = written.filter(|entry| entry.address == ip.into());
        let answers = written.is_some_and(|it| it.ifindex != 0 && it.epoch == desired.epoch);
        Self {
            ip,
            desired: desired.clone(),
            link: None,
            role: if answers {
                Role::holding(now.instant)
            } else {
                Role::Standby
            },
            has_announced: false,
            is_fenced: false,
            handed_over: None,
            moved_at: None,
            learning_until: written
                .map_or(0, |it| it.learning_until.min(now.second + PLANNED_SECONDS)),
            arrived_at: None,
            duplicate: None,
            probe: None,
            probed_at: answers.then_some(now.instant),
        }
    }

    /// Follows the desired state and the host. Returns whether connections must be handed over.
    pub fn follow(
        &mut self,
        desired: &Floating,
        (node, outside): (IpAddr, &Outside),
        has_other_peers: bool,
        now: Now,
    ) -> bool {
        let link = outside
            .link_to(self.ip)
            .filter(|_| desired.announce == Announce::Arp);
        let has_carrier = link.is_some_and(|link| link.carrier);
        let is_new_epoch = desired.epoch != self.desired.epoch;
        let event = match has_carrier && desired.holders.contains(&node) {
            false => Event::NotHolder {
                is_awaiting: has_carrier && desired.previous == Some(node),
            },
            true if is_new_epoch && desired.is_verified => Event::Appointed {
                is_planned: desired.previous.is_some(),
            },
            true => Event::Holder {
                must_repeat: has_other_peers || link != self.link.as_ref(),
            },
        };
        if is_new_epoch && !desired.is_verified {
            self.role = Role::Standby;
        }
        self.role = self.role.after(event, now.instant);
        if is_new_epoch || !has_carrier {
            (self.has_announced, self.is_fenced) = (false, false);
            (self.duplicate, self.probe) = (None, None);
            // The previous holder may still answer.
            self.probed_at = self.role.answers().then_some(now.instant);
        }
        (self.desired, self.link) = (desired.clone(), link.cloned());
        let has_moved =
            desired.is_verified && !self.awaits_hook() && self.handed_over != Some(desired.epoch);
        if has_moved {
            // With routes, a holder may have been one of several before.
            let has_arrived = self.handed_over.is_some()
                && desired.announce != Announce::Route
                && desired.holders.contains(&node);
            self.arrived_at = match has_arrived {
                true => Some(now.second.saturating_sub(HEAD_START_SECONDS)),
                // If the address moves on at once, clients still come here for a moment.
                false => self.arrived_at.filter(|_| now.second < self.learning_until),
            };
            self.learning_until = match (desired.previous, self.handed_over) {
                (Some(_), _) => now.second + PLANNED_SECONDS,
                (None, Some(_)) => now.second + LEARNING_SECONDS,
                // The daemon has just started, perhaps after a planned move.
                (None, None) => self.learning_until.max(now.second + LEARNING_SECONDS),
            };
            (self.handed_over, self.moved_at) = (Some(desired.epoch), Some(now.instant));
        }
        has_moved
    }

    /// Until then, a cloud's network would drop replies from the new holder.
    pub fn awaits_hook(&self) -> bool {
        self.desired.announce == Announce::Hook && !self.desired.is_announced
    }

    /// When the next probe for a duplicate is due.
    fn probe_at(&self, has_session: bool, now: Instant) -> Option<Instant> {
        let period = self
            .role
            .probe_period(!has_session || self.duplicate.is_some())?;
        Some(self.probed_at.map_or(now, |last| last + period))
    }

    /// Takes the result of a probe, or starts one that is due.
    pub fn probe(&mut self, outside: &Outside, has_session: bool, now: Instant) {
        if let Some(probe) = self.probe.take_if(|probe| probe.is_finished()) {
            (self.duplicate, self.probed_at) = (probe.join().unwrap_or_default(), Some(now));
            self.role = match self.duplicate {
                None => self.role.after(Event::Unique, now),
                Some(_) if has_session => self.role,
                Some(_) => self.role.after(Event::Contested, now),
            };
        }
        let is_due = self.probe_at(has_session, now).is_some_and(|at| at <= now);
        let Some(link) = self.link.clone().filter(|_| is_due && self.probe.is_none()) else {
            return;
        };
        let (ip, is_assigned) = (self.ip, outside.addresses.contains(&self.ip));
        let ask = move || match find_owner(ip, link.index, link.mac) {
            _ if is_assigned => Some("one of its own interfaces".to_owned()),
            Ok(owner) => owner,
            Err(error) => {
                tracing::warn!(%error, %ip, "cannot probe for a duplicate of a floating IP");
                None
            }
        };
        self.probe = thread::Builder::new()
            .name("arp-probe".to_owned())
            .spawn(ask)
            .ok();
        self.probed_at = Some(now);
    }

    /// When it needs attention again.
    pub fn due(&self, has_session: bool, now: Instant) -> Option<Instant> {
        const POLL: std::time::Duration = std::time::Duration::from_millis(50);
        let probe = match self.probe {
            Some(_) => Some(now + POLL),
            None => self.probe_at(has_session, now),
        };
        probe.into_iter().chain(self.role.announces_at()).min()
    }

    /// Its value in the map `FLOATING`, if the programs are to serve it.
    pub fn entry(&self) -> Option<MapEntry> {
        let link = self.link.as_ref().filter(|_| self.role.answers());
        let arrived_at = self.arrived_at.filter(|_| !self.awaits_hook());
        (self.desired.is_verified || link.is_some()).then(|| MapEntry {
            address: self.ip.into(),
            // So that its successor's claim silences it, should this daemon end.
            epoch: self
                .desired
                .epoch
                .saturating_sub(u32::from(self.role == Role::Leaving)),
            learning_until: if self.awaits_hook() {
                u32::MAX
            } else {
                self.learning_until
            },
            ifindex: link.map_or(0, |link| link.index),
            mac: MacAddress(link.map_or([0; 6], |link| link.mac)),
            leftover_seconds: arrived_at
                .and_then(|second| (self.learning_until - second).try_into().ok())
                .unwrap_or(0),
        })
    }

    /// What the managers should know. The agent adds what it knows of a hook.
    pub fn report(&self, node: IpAddr) -> AddressReport {
        let Floating {
            announce, epoch, ..
        } = self.desired;
        let obstacle = match &self.link {
            None if announce == Announce::Arp => Some(Obstacle::NoSubnet),
            Some(link) if !link.carrier => Some(Obstacle::NoCarrier(link.name.clone())),
            None | Some(_) => None,
        };
        let claim = match &self.duplicate {
            _ if !self.desired.holders.contains(&node) => None,
            _ if self.is_fenced => Some(Claim::Superseded),
            Some(owner) => Some(Claim::InUse(owner.clone())),
            None => (self.has_announced || announce == Announce::Route).then_some(Claim::Held),
        };
        let claim = claim.map(|claim| (epoch, claim));
        AddressReport {
            announce,
            obstacle,
            claim,
        }
    }
}
