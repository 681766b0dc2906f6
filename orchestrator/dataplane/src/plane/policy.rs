//! The calls about network policy and bans.

use std::net::IpAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use orch_core::network::Vni;
use orch_core::network::policy::Identity;
use orch_ebpf_common::Config as HostConfig;

use super::DataPlane;
use crate::error::Error;
use crate::maps::policy::id_of;
use crate::policy::connections::Survey;
use crate::policy::observed::Observer;
use crate::system::kernel;

impl DataPlane {
    /// Whether the programs must check policy. An address without an identity is denied, so they
    /// begin after the maps are filled, and stop before these are emptied.
    pub(super) fn checks_policy(&self) -> bool {
        !self.held.policies.is_empty() && self.desired.as_ref().is_none_or(|it| it.uses_policy())
    }

    pub(super) fn switch_policy(&mut self) -> Result<(), Error> {
        let is_on = self
            .configured
            .is_some_and(|it| it.flags & HostConfig::POLICY != 0);
        match is_on == self.checks_policy() {
            true => Ok(()),
            false => self.configure(),
        }
    }

    /// Follows the system clock when it is set. Rounding alone changes nothing.
    pub(super) fn follow_clock(&mut self) {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let boot_time = now.saturating_sub(kernel::monotonic()).as_secs();
        if boot_time.abs_diff(self.boot_time) > 1 {
            self.boot_time = boot_time;
        }
    }

    /// Ends the open connections that policy denies by now, in another thread.
    pub(super) fn revoke(&mut self) -> Result<(), Error> {
        match self.revoker.is_due {
            true => self.revoker.start(self.survey()),
            false => Ok(()),
        }
    }

    fn survey(&self) -> Survey {
        Survey {
            desired: self.desired.clone().unwrap_or_default(),
            attachments: self.attachments().cloned().collect(),
            maps: self.pins.maps(),
        }
    }

    /// Lets the service of a task connect to the outside addresses to which a name has resolved, as
    /// far as its rules list the name. `name` is in lowercase, without the final dot.
    ///
    /// # Errors
    ///
    /// When the map is full.
    pub fn learn(
        &mut self,
        task: (Vni, IpAddr),
        name: &str,
        addresses: &[IpAddr],
    ) -> Result<(), Error> {
        let Some(desired) = &self.desired else {
            return Ok(());
        };
        let identity = desired.identities.get(&task);
        let Some((identity, policy)) = identity.and_then(|it| Some((it, desired.policy_of(it)?)))
        else {
            return Ok(());
        };
        // Whoever controls a listed name must not open the nodes, or a cloud's metadata service.
        let is_reserved = |address: &IpAddr| {
            let is_link_local = match address {
                IpAddr::V4(v4) => v4.is_link_local(),
                IpAddr::V6(v6) => v6.is_unicast_link_local(),
            };
            is_link_local
                || desired.peers.contains(address)
                || self.outside.addresses.contains(address)
        };
        let addresses = addresses.iter().map(IpAddr::to_canonical);
        let mut addresses = addresses.filter(|address| !is_reserved(address));
        let owner = id_of(&identity.peer());
        addresses.try_for_each(|address| self.resolved.add(owner, policy, name, address))
    }

    /// Forgets the addresses of services that have no task here, and so no DNS cache. Audit mode
    /// needs the names of jobs that have ended.
    pub(super) fn forget_resolved(&mut self) -> Result<(), Error> {
        let Some(desired) = self.desired.as_ref().filter(|_| !self.resolved.is_empty()) else {
            return Ok(());
        };
        let local = self
            .attachments()
            .flat_map(|it| it.addresses().map(|address| (it.vni, address)));
        let identities = local.filter_map(|at| desired.identities.get(&at));
        let audited = desired
            .policies
            .iter()
            .filter(|(_, policy)| policy.is_audit);
        let audited = audited.filter_map(|(owner, _)| owner.peer());
        let kept = identities.map(Identity::peer).chain(audited);
        self.resolved
            .retain(&kept.map(|peer| id_of(&peer)).collect())
    }

    /// A reader of the connections that policy has counted, for another thread.
    pub fn observer(&self) -> Observer {
        Observer {
            survey: self.survey(),
            names: self.resolved.names(),
        }
    }
}
