//! Brings the maps to their wanted content.

use std::collections::BTreeSet;

use orch_core::networking::network::DesiredNetwork;

use super::{DataPlane, trial};
use crate::datagrams;
use crate::error::Error;
use crate::maps::carry_out::carry_out;
use crate::maps::changed::{ChangedEntries, host_operations};
use crate::maps::diff::diff;
use crate::maps::tables::{Change, Operation, Tables};
use crate::maps::wanted::{Host, Wanted};

/// The part of the maps that is compared with its wanted content.
#[derive(Clone, Copy)]
enum Compared<'a> {
    Everything,
    /// The entries about hosts, and about the devices and containers of this one.
    Host,
    Entries(&'a ChangedEntries),
}

impl DataPlane {
    /// Brings all maps to the wanted content, as far as that is known.
    pub(super) fn sync(&mut self) -> Result<(), Error> {
        self.is_stale = true;
        self.sync_host()
    }

    /// Brings the maps to the wanted content after this host's containers or devices have changed.
    pub(super) fn sync_host(&mut self) -> Result<(), Error> {
        self.follow_cookies();
        if self.is_stale {
            // The programs must look for encrypted networks before the maps get one.
            self.configure()?;
        }
        let synced = self.change_maps(match self.is_stale {
            true => Compared::Everything,
            false => Compared::Host,
        });
        self.is_stale = synced.is_err();
        synced.map(drop)
    }

    /// Follows the hosts' keys if they differ from those in the desired state `before`. Returns
    /// `false` if everything must be compared.
    pub(super) async fn sync_keys(&mut self, before: &DesiredNetwork) -> bool {
        let now = self.desired.as_ref();
        now.is_some_and(|now| now.encrypting == before.encrypting)
            || self.sync_encryption().await.is_ok()
    }

    /// Brings the maps and routes from their content for the desired state `before` to that for the
    /// current one, if only networks, endpoints, frontends and names differ. Returns whether they
    /// have it now.
    pub(super) async fn sync_entries(&mut self, before: &DesiredNetwork) -> bool {
        let with_trial =
            |desired| trial::with_trial(desired, self.trial_port, self.node.advertised);
        let [before, now] = [Some(before), self.desired.as_ref()].map(with_trial);
        let Some(changed) = ChangedEntries::between(&before, &now, &self.outside) else {
            return false;
        };
        if !self
            .change_maps(Compared::Entries(&changed))
            .unwrap_or(false)
        {
            return false;
        }
        if datagrams::published(&changed.before) != datagrams::published(&changed.now) {
            self.lead_datagrams();
        }
        let rerouted = self.host.reroute(&self.netlink, &changed).await;
        if !(changed.old_networks.is_empty() && changed.new_networks.is_empty()) {
            self.show_barriers();
        }
        rerouted.is_ok()
    }

    /// Leads connected UDP sockets to ports that are published now and were not before, and back
    /// from those that are not published any more.
    pub(super) fn lead_datagrams(&mut self) {
        let ports = self.desired.as_ref().map(datagrams::published);
        // An earlier daemon may have led some before this one has started.
        if let Some(ports) =
            ports.filter(|ports| self.in_charge && self.led.as_ref() != Some(ports))
        {
            datagrams::lead(datagrams::Change {
                new: &ports - self.led.as_ref().unwrap_or(&BTreeSet::new()),
                published: ports.clone(),
                addresses: self.outside.addresses.clone(),
            });
            self.led = Some(ports);
        }
    }

    /// Updates the cookies of the containers that can reach their gateways. Returns whether any has
    /// changed.
    pub(super) fn follow_cookies(&mut self) -> bool {
        let attachments = self.attachments.values();
        let arrived = attachments.filter(|known| !self.arriving.contains(&known.endpoint_id));
        self.cookies.follow(arrived)
    }

    /// Makes the changes that a part of the maps needs. Returns `false` if more must be compared.
    fn change_maps(&mut self, compared: Compared<'_>) -> Result<bool, Error> {
        self.switch_policy()?;
        let changed = self.change_entries(compared);
        self.switch_policy().and(changed)
    }

    fn change_entries(&mut self, compared: Compared<'_>) -> Result<bool, Error> {
        let desired =
            trial::with_trial(self.desired.as_ref(), self.trial_port, self.node.advertised);
        for number in self.services.follow(&desired, &self.held.frontends) {
            self.maps.reset_service(number)?;
        }
        self.names.send_replace(self.services.names());
        let host = Host {
            node: self.node.advertised,
            outside: &self.outside,
            paths: &self.host.paths,
            encrypted: &self.encryption.entries,
            attachments: &self.attachments,
            routers: &self.routers,
            lease_ends: &self.lease_ends(),
            floating: &self.floating.entries,
            lost: &self.lost,
            cookies: &self.cookies,
            namespaces: &self.namespaces,
        };
        let (held, numbers) = (&self.held, &self.services);
        let mut operations = match compared {
            Compared::Everything => diff(held, &Wanted::new(&desired, &host, numbers)),
            Compared::Host => host_operations(held, &desired, &host, numbers),
            Compared::Entries(entries) => {
                match entries.operations(held, &desired, &host, numbers) {
                    Some(operations) => operations,
                    None => return Ok(false),
                }
            }
        };
        // Until the desired state is known, what an earlier daemon wrote of it stays.
        if self.desired.is_none() {
            operations.retain(|step| !needs_desired_state(step, held));
        }
        let changed: Result<(), Error> = carry_out(operations, |operation| {
            self.maps.change(operation)?;
            self.held.record(operation);
            Ok(())
        });
        changed.map(|()| true)
    }
}

fn needs_desired_state(step: &Operation, held: &Tables) -> bool {
    if let Operation::Sandbox(Change::Put(container, _)) = step {
        // The order of its networks depends on their names and on policy.
        return held.sandboxes.contains_key(container);
    }
    step.is_delete() && !step.is_local()
}
