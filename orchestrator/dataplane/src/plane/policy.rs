//! The calls about network policy and bans.

use std::net::IpAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use imbl::ordmap::DiffItem;
use orch_core::networking::network::policy::{Identity, Owner, Peer, Policy};
use orch_core::networking::network::{DesiredNetwork, Vni};
use orch_ebpf_common::Config as HostConfig;

use super::DataPlane;
use crate::error::Error;
use crate::maps::policy::id_of;
use crate::policy::connections::Survey;
use crate::policy::history::{DnsAnswer, DnsHistory, container_id, records};
use crate::policy::observed::Observer;
use crate::policy::resolved::is_reserved;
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
        answers: &[DnsAnswer],
    ) -> Result<(), Error> {
        let Some(desired) = &self.desired else {
            return Ok(());
        };
        let identity = desired.identities.get(&task);
        let Some((identity, policy)) = identity.and_then(|it| Some((it, desired.policy_of(it)?)))
        else {
            return Ok(());
        };
        let owner = id_of(&identity.peer());
        self.resolved.history.add(owner, records(name, answers));
        for address in answers.iter().filter_map(DnsAnswer::address) {
            if !is_reserved(desired, &self.outside.addresses, address) {
                self.resolved.allow(owner, policy, &[], address)?;
            }
        }
        Ok(())
    }

    /// What outside DNS servers have told this host's containers.
    pub fn dns_history(&self) -> DnsHistory {
        self.resolved.history.clone()
    }

    /// Applies changed rules to the names that were resolved before.
    pub(super) fn follow_egress_rules(
        &mut self,
        before: &DesiredNetwork,
        now: &DesiredNetwork,
    ) -> Result<(), Error> {
        let mut result = Ok(());
        for change in before.policies.diff(&now.policies) {
            let (owner, old, new) = match change {
                DiffItem::Add(owner, new) => (owner, &Policy::default(), new),
                DiffItem::Update { old, new } => (new.0, old.1, new.1),
                DiffItem::Remove(..) => continue,
            };
            if let Owner::Service(service) = owner
                && new.watches_egress()
                && (&old.to, old.is_audit) != (&new.to, new.is_audit)
            {
                if new.is_stricter_than(old) {
                    self.revoker.changed_egress.insert(service.clone());
                }
                result = result.and(self.relearn(now, service, old, new));
            }
        }
        result
    }

    fn relearn(
        &mut self,
        desired: &DesiredNetwork,
        service: &str,
        old: &Policy,
        new: &Policy,
    ) -> Result<(), Error> {
        let (owner, history) = (
            id_of(&Peer::Service(service.to_owned())),
            self.dns_history(),
        );
        for attachment in self.attachments() {
            if attachment.identity(desired).and_then(Identity::service) == Some(service) {
                history.add(owner, history.records(container_id(&attachment.sandbox_id)));
            }
        }
        let former = old
            .domains()
            .map(|domain| (id_of(&Peer::Domain(domain.clone())), domain));
        let former = Vec::from_iter(former);
        for address in self.resolved.addresses(owner) {
            if !is_reserved(desired, &self.outside.addresses, address) {
                self.resolved.allow(owner, new, &former, address)?;
            }
        }
        Ok(())
    }

    /// Forgets the addresses of services that have no task here, and so no DNS cache. Audit mode
    /// needs the names of jobs that have ended.
    pub(super) fn forget_resolved(&mut self) -> Result<(), Error> {
        let Some(desired) = self.desired.as_ref().filter(|_| !self.resolved.is_empty()) else {
            return Ok(());
        };
        let identities = self
            .attachments()
            .filter_map(|attachment| attachment.identity(desired));
        let audited = desired
            .policies
            .iter()
            .filter(|(_, policy)| policy.is_audit);
        let audited = audited.filter_map(|(owner, _)| owner.peer());
        let kept = identities.map(Identity::peer).chain(audited);
        let containers = self
            .attachments()
            .map(|attachment| container_id(&attachment.sandbox_id));
        let kept = kept.map(|peer| id_of(&peer)).chain(containers).collect();
        self.resolved.retain(&kept)
    }

    /// A reader of the connections that policy has counted, for another thread.
    pub fn observer(&self) -> Observer {
        Observer {
            survey: self.survey(),
            history: self.dns_history(),
            own_addresses: self.outside.addresses.clone(),
        }
    }
}
