//! Handles connections to hosts that the managers count as lost, and to demoted tasks.

use std::collections::BTreeSet;
use std::net::IpAddr;

use orch_core::networking::network::{DesiredNetwork, Vni};

use super::DataPlane;
use crate::error::Error;
use crate::lost::Losses;

impl DataPlane {
    /// The hosts that the managers count as lost, but that may still answer this one. If only its
    /// daemon is down, a host still serves, so it must be asked repeatedly.
    pub fn doubtful_hosts(&self) -> BTreeSet<IpAddr> {
        let down = self.desired.as_ref().map(|desired| &desired.down);
        let down = down.into_iter().flatten();
        down.filter(|host| !self.lost.contains(host))
            .copied()
            .collect()
    }

    /// Resets the connections to those of the doubtful hosts that do not answer. A host is used
    /// again as soon as the managers no longer count it as lost.
    ///
    /// # Errors
    ///
    /// When a map refuses a change; then the hosts are doubtful as before.
    pub fn give_up(&mut self, silent: &BTreeSet<IpAddr>) -> Result<(), Error> {
        let hosts = &self.doubtful_hosts() & silent;
        if hosts.is_empty() {
            return Ok(());
        }
        let before = self.lost.clone();
        self.lost.extend(&hosts);
        if let Err(error) = self.sync() {
            self.lost = before;
            return Err(error);
        }
        let Some(desired) = &self.desired else {
            return Ok(());
        };
        let endpoints = desired.endpoints.iter();
        let tasks = endpoints
            .filter(|(task, host)| hosts.contains(host) && !desired.awaited.contains(task));
        let tasks = tasks.map(|(task, _)| *task).collect();
        self.end_connections(&hosts - &desired.awaited_hosts, tasks)
    }

    /// The lost hosts, and the tasks on them, for which the managers stop waiting in `next`.
    pub(super) fn no_longer_awaited(
        &self,
        next: &DesiredNetwork,
    ) -> (BTreeSet<IpAddr>, BTreeSet<(Vni, IpAddr)>) {
        let Some(known) = &self.desired else {
            return Default::default();
        };
        // A node that is removed during its outage is gone from `lost` and from the peers.
        let is_lost = |host: &IpAddr| self.lost.contains(host) || !next.peers.contains(host);
        let hosts = &(&known.awaited_hosts - &next.awaited_hosts) & &self.lost;
        let mut tasks = &known.awaited - &next.awaited;
        tasks.retain(|task| {
            known
                .endpoints
                .get(task)
                .is_some_and(|host| *host != self.node.advertised && is_lost(host))
        });
        (hosts, tasks)
    }

    /// The addresses that leave a doubtful host in `next`, before [`Self::give_up`] could find them
    /// there. Whether or not that host still runs, their connections cannot go on.
    pub(super) fn taken_from_doubtful(&self, next: &DesiredNetwork) -> BTreeSet<(Vni, IpAddr)> {
        let doubtful = &next.down - &self.lost;
        if doubtful.is_empty() {
            return BTreeSet::new();
        }
        let endpoints = self.desired.iter().flat_map(|known| &known.endpoints);
        let taken = endpoints.filter(|(address, host)| {
            doubtful.contains(host) && next.endpoints.get(*address) != Some(*host)
        });
        taken.map(|(address, _)| *address).collect()
    }

    /// Resets the connections with these tasks, and with the processes of these hosts.
    pub(super) fn end_connections(
        &self,
        hosts: BTreeSet<IpAddr>,
        tasks: BTreeSet<(Vni, IpAddr)>,
    ) -> Result<(), Error> {
        if hosts.is_empty() && tasks.is_empty() {
            return Ok(());
        }
        Losses {
            hosts,
            tasks,
            ..self.no_losses()
        }
        .end_connections()
    }

    /// Resets the connections that frontends have routed to these tasks.
    pub(super) fn demote(&self, standbys: BTreeSet<(Vni, IpAddr)>) -> Result<(), Error> {
        if standbys.is_empty() {
            return Ok(());
        }
        Losses {
            standbys,
            ..self.no_losses()
        }
        .end_connections()
    }

    fn no_losses(&self) -> Losses {
        Losses {
            hosts: BTreeSet::new(),
            tasks: BTreeSet::new(),
            standbys: BTreeSet::new(),
            attachments: self.attachments().cloned().collect(),
            maps: self.pins.maps(),
        }
    }
}
