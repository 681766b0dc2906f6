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

/// Fails if the manager would refuse a new port of these services, or if a program of a node has
/// one and the user does not agree to take it.
pub async fn confirm(client: &Client, specs: &[&ServiceSpec], is_agreed: bool) -> Result<()> {
    let found = check(client, specs).await?;
    for node in &found.missing_nodes {
        let line = format!("warning: cannot check whether the ports are free on {node}");
        output::diagnostic(&printable(&line));
    }
    for held in &found.holders {
        output::diagnostic(&printable(&format!(
            "{}: port {}/{} is held by {}, which its clients would no longer reach",
            held.node, held.port, held.protocol, held.holder
        )));
    }
    if is_agreed || found.holders.is_empty() {
        return Ok(());
    }
    ensure!(
        io::stdin().is_terminal() && io::stdout().is_terminal(),
        "nothing was deployed: stop that program, publish a different port, or add --yes to take \
         this one over"
    );
    ensure!(
        input::agreed("Take over these ports? [y/N] ")?,
        "canceled: nothing was deployed"
    );
    Ok(())
}

/// The programs that listen on new ports of these services. Fails if the manager would refuse one.
pub async fn check(client: &Client, specs: &[&ServiceSpec]) -> Result<PortHolders> {
    let mut request = PortCheck::default();
    for spec in specs {
        let mut networks = spec.task_template.networks.iter();
        if !spec.endpoint_spec.ports.is_empty() && networks.all(|it| it.target != "host") {
            request.ports.extend(planned(spec));
            request.services.push(serde_json::to_value(draft(spec))?);
        }
    }
    if request.services.is_empty() {
        return Ok(PortHolders::default());
    }
    let call = client.post_orch("/ports/check").body(&request)?;
    match call.json::<PortHolders>().await {
        // Docker Engine lacks the route.
        Err(error) if error.is_not_found() => Ok(PortHolders::default()),
        found => Ok(found?),
    }
}

/// The part of a spec that is about its ports. It refers to nothing that may not exist yet.
fn draft(spec: &ServiceSpec) -> ServiceSpec {
    let mut draft = ServiceSpec {
        name: spec.name.clone(),
        labels: spec.labels.clone(),
        mode: spec.mode.clone(),
        endpoint_spec: spec.endpoint_spec.clone(),
        ..ServiceSpec::default()
    };
    let image = &spec.task_template.container_spec.image;
    draft.task_template.container_spec.image.clone_from(image);
    draft
}
