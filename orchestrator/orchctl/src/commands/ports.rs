//! Asks before a published port takes the clients of another program.

use std::io::{self, IsTerminal as _};

use anyhow::{Result, ensure};
use orch_api_types::ServiceSpec;
use orch_api_types::orch::{PlannedPort, PortCheck, PortHolders};
use orch_api_types::text::printable;

use crate::client::Client;
use crate::spec::endpoint_options::addresses;
use crate::{input, output};

/// The fixed ports of a spec. In host mode, a task fails rather than take a port.
pub fn planned(spec: &ServiceSpec) -> Vec<PlannedPort> {
    let ports = spec.endpoint_spec.ports.iter();
    let fixed = ports.filter(|port| port.published_port != 0 && port.publish_mode != "host");
    let planned = fixed.flat_map(|port| {
        let protocol = if port.protocol.is_empty() {
            "tcp"
        } else {
            &port.protocol
        };
        addresses(&spec.labels, port)
            .into_iter()
            .filter_map(move |address| {
                Some(PlannedPort {
                    port: port.published_port.try_into().ok()?,
                    protocol: protocol.to_owned(),
                    address,
                })
            })
    });
    planned.collect()
}

/// Warns about the holders of these ports. On a terminal, fails unless the user agrees.
pub async fn confirm(client: &Client, ports: Vec<PlannedPort>, is_agreed: bool) -> Result<()> {
    if ports.is_empty() {
        return Ok(());
    }
    let call = client
        .post_orch("/ports/check")
        .body(&PortCheck { ports })?;
    // An error recurs in the deployment.
    let found: PortHolders = call.json().await.unwrap_or_default();
    for node in &found.missing_nodes {
        let line = format!("warning: cannot check whether the ports are free on {node}");
        output::diagnostic(&printable(&line));
    }
    for held in &found.holders {
        output::diagnostic(&printable(&format!(
            "warning: {}: port {}/{} is held by {}, which its clients will no longer reach",
            held.node, held.port, held.protocol, held.holder
        )));
    }
    let can_ask = io::stdin().is_terminal() && io::stdout().is_terminal();
    if can_ask && !is_agreed && !found.holders.is_empty() {
        ensure!(
            input::agreed("Take over these ports? [y/N] ")?,
            "canceled: nothing was deployed"
        );
    }
    Ok(())
}
