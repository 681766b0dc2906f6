//! Network policy, bans and rate limits.

mod bans;
mod changing;
mod conformance;
mod model;
mod revoking;
mod streams;

use std::net::IpAddr;

use orch_core::networking::network::policy::{Identity, Owner, Policy};
use orch_core::objects::ServiceOptions;
use orch_core::objects::options::Parsed;
use orch_dataplane::{DnsAnswer, DropReason};

use crate::cluster::Cluster;
use crate::lab::{Host, VNI};

impl Cluster<'_> {
    /// Gives addresses to a service, whose stack is the part of its name before `_`. Without a
    /// name, they are those of a container.
    fn identify(&mut self, service: Option<&str>, addresses: &[IpAddr]) -> &mut Self {
        let identity = service.map_or(Identity::Container, |name| Identity::Service {
            name: name.to_owned(),
            stack: name.split_once('_').map(|(stack, _)| stack.to_owned()),
        });
        let entries = addresses.iter().map(|it| ((VNI, *it), identity.clone()));
        self.desired().identities.extend(entries);
        self
    }

    /// Replaces the labels of a service. Their keys are given without `orch.policy.`.
    fn label(&mut self, service: &str, labels: &[(&str, &str)]) -> &mut Self {
        let label =
            |(key, value): &(&str, &str)| (format!("orch.policy.{key}"), (*value).to_owned());
        let labels = Parsed::<ServiceOptions>::from_iter(labels.iter().map(label));
        let policy = labels.check().unwrap().policy.clone();
        self.set_policy(Owner::Service(service.to_owned()), policy)
    }

    fn set_policy(&mut self, owner: Owner, policy: Option<Policy>) -> &mut Self {
        match policy {
            Some(policy) => self.desired().policies.insert(owner, policy),
            None => self.desired().policies.remove(&owner),
        };
        self
    }
}

fn drops(host: &Host, reason: DropReason) -> u64 {
    host.run(move |_, plane| plane.as_ref().unwrap().drops().unwrap()[&reason])
}

/// Tells a host that a name has resolved for the task with the address `asker`.
fn learn(host: &Host, asker: IpAddr, name: &'static str, addresses: &[IpAddr]) {
    let answers = Vec::from_iter(addresses.iter().copied().map(DnsAnswer::Address));
    let learned =
        host.run(move |_, plane| plane.as_mut().unwrap().learn((VNI, asker), name, &answers));
    learned.unwrap();
}
