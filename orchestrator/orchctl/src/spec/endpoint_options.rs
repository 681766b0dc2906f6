//! Options of a service's endpoint, which are labels: Docker's API has no fields for them.
//! docs/guide/service-options.md lists them; the daemon judges their values.

use std::fmt::Display;

use orch_api_types::{Labels, Port};
use orch_common::bindings::{Addresses, Bindings};
pub use orch_common::labels::endpoint::OPTION_PREFIX as PREFIX;
use orch_common::labels::port::ADDRESS;
use orch_common::labels::update::CANARY;

use super::SpecError;
use super::schedule::put_one;
use crate::args::SharedFlags;
use crate::flags::PublishedPort;

/// The label of an option.
pub(super) fn label(key: &str) -> String {
    format!("{PREFIX}{key}")
}

/// The label with the host addresses of a target port.
pub fn address_label(target: impl Display, protocol: &str) -> String {
    label(&format!("publish.{target}/{protocol}.{ADDRESS}"))
}

/// The label with an option of a published port.
pub fn port_label(port: &Port, option: &str) -> String {
    let protocol = match port.protocol.as_str() {
        "" => "tcp",
        named => named,
    };
    label(&format!("publish.{}/{protocol}.{option}", port.target_port))
}

/// What the labels of a service say about the addresses of a target port.
pub fn bindings(labels: &Labels, port: &Port) -> Bindings {
    let value = labels.get(&port_label(port, ADDRESS));
    let bindings = value.and_then(|value| Bindings::parse(value));
    bindings.unwrap_or_default()
}

/// The host addresses at which a service with these labels publishes a port.
pub fn addresses(labels: &Labels, port: &Port) -> Addresses {
    bindings(labels, port).of(port.published_port.try_into().ok())
}

/// Adds what `--endpoint-opt` and `--update-canary` say.
pub(super) fn put(labels: &mut Labels, flags: &SharedFlags) {
    put_one(labels, CANARY, flags.update_canary.as_deref());
    labels.extend(
        flags
            .endpoint_opt
            .iter()
            .map(|option| (label(&option.key), option.value.clone())),
    );
}

/// Adds the addresses that `--publish` names. They belong to the port inside the task, so all
/// that is published of one such port is published at one address.
pub(crate) fn put_addresses(
    labels: &mut Labels,
    ports: &[&PublishedPort],
) -> Result<(), SpecError> {
    let same_target =
        |a: &PublishedPort, b: &PublishedPort| (a.target, a.protocol) == (b.target, b.protocol);
    let only = |port: &PublishedPort| port.host_ip.filter(|address| !address.is_unspecified());
    for port in ports {
        let Some(address) = port.host_ip else {
            continue;
        };
        let other = ports
            .iter()
            .find(|other| same_target(other, port) && only(other) != only(port));
        if other.is_some() {
            return Err(SpecError::new(format!(
                "target port {}/{} is published at {address} and elsewhere too: one target port \
                 has one address, or all of them",
                port.target, port.protocol
            )));
        }
        let key = label(&format!("{}address", prefix_of(port)));
        labels.insert(key, address.to_string());
    }
    Ok(())
}

/// Removes the options of a port that is no longer published.
pub(super) fn remove_of_port(labels: &mut Labels, port: &PublishedPort) {
    let prefix = label(&prefix_of(port));
    labels.retain(|key, _| !key.starts_with(&prefix));
}

fn prefix_of(port: &PublishedPort) -> String {
    format!("publish.{}/{}.", port.target, port.protocol)
}
