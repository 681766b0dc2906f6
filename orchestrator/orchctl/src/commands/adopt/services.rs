//! Moves services from one cluster to the other, in either direction.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use orch_api_types::orch::InForce;
use orch_api_types::{Port, ServiceSpec, edit};
use orch_common::labels::port::TAKE_OVER;
use serde_json::{Value, json};

use super::{Side, read};
use crate::adopt::{
    Cluster, Manner, halt, halt_in_place, id, manner, named, replaces, resume, spec_of, successor,
};
use crate::client::{Client, segment};
use crate::commands::{fail_with, ports, service::registry_auth, warn};
use crate::model::{Created, Task};
use crate::output;
use crate::progress::{self, Followed, Outcome, Wish};
use crate::spec::SpecError;
use crate::spec::endpoint_options::port_label;

const POLL: Duration = Duration::from_millis(200);

/// Moves services: first those that can run in both clusters, then those that stop before they
/// start. Removes the old ones only when all new ones run and have the ports on every host. If that
/// fails, restores the old state.
pub async fn transfer(from: &mut Side<'_>, to: &mut Side<'_>, names: &[String]) -> Result<()> {
    let mut moves = Vec::new();
    for name in names {
        match manner(name, &from.has, &to.has) {
            Manner::Stays(why) => bail!("{name} cannot move to {}: {why}", to.title),
            Manner::Overlap => moves.push((name.as_str(), false)),
            Manner::StopFirst(_) => moves.push((name.as_str(), true)),
        }
    }
    moves.sort_by_key(|(_, stops)| *stops);
    let vital = check_ports(from, to, names).await?;
    if let Err(error) = start_all(from, to, &moves, &vital).await {
        output::diagnostic(&format!("{error:#}\nRolling back to {}", from.title));
        give_back(from, to, &moves).await?;
        bail!("nothing has moved");
    }
    let old = |name: &str| named(&from.has.services, name).context("it is gone");
    if from.ports_follow {
        // A port of orchd belongs to the Swarm as soon as the service has no tasks. These run on
        // for their connections, which would end with the service.
        for (name, _) in &moves {
            change(from.client, id(old(name)?), halt).await?;
        }
        for (name, _) in &moves {
            stop(from, old(name)?).await?;
        }
    }
    for (name, _) in &moves {
        let path = format!("/services/{}", segment(id(old(name)?)));
        from.client.delete(&path).done().await?;
        output::line(&format!("{name} is in {}", to.title))?;
    }
    Ok(())
}

/// Fails if orchd would refuse a port, because it would bypass rules that the Swarm obeys. Returns
/// the ports of sshd and orchd among them. The Swarm has taken those already, so they move too.
async fn check_ports(from: &Side<'_>, to: &Side<'_>, names: &[String]) -> Result<BTreeSet<u32>> {
    if !to.ports_follow {
        return Ok(BTreeSet::new());
    }
    let mut specs = Vec::new();
    for name in names {
        let mut spec = spec_of(named(&from.has.services, name).context("it is gone")?)?;
        take_over(&mut spec, |_| true);
        specs.push(spec);
    }
    let found = ports::check(to.client, &Vec::from_iter(&specs)).await?;
    let vital = found.holders.iter().filter(|holder| holder.is_vital);
    Ok(vital.map(|holder| u32::from(holder.port)).collect())
}

fn take_over(spec: &mut ServiceSpec, is_taken: impl Fn(&Port) -> bool) {
    for port in spec
        .endpoint_spec
        .ports
        .iter()
        .filter(|port| is_taken(port))
    {
        let label = port_label(port, TAKE_OVER);
        spec.labels.insert(label, true.to_string());
    }
}

async fn start_all(
    from: &Side<'_>,
    to: &mut Side<'_>,
    moves: &[(&str, bool)],
    vital: &BTreeSet<u32>,
) -> Result<()> {
    for (name, stops) in moves {
        let old = named(&from.has.services, name).context("it is gone")?;
        if named(&to.has.services, name).is_none() {
            let spec = successor(old, &from.has, &to.has, to.ports_follow)?;
            let image = spec_of(old)?.task_template.container_spec.image;
            let auth = registry_auth(true, &image)?;
            let call = to.client.post("/services/create").registry_auth(auth);
            let made = call.body(&spec)?.json::<Created>().await;
            made.with_context(|| format!("{name} cannot be created in {}", to.title))?;
        }
        if *stops {
            output::line(&format!("{name} stops in {}", from.title))?;
            stop(from, old).await?;
            change(to.client, name, resume).await?;
        }
        output::line(&format!("{name} starts in {}", to.title))?;
    }
    to.has = read(to.client).await?;
    for (name, _) in moves {
        let service = named(&to.has.services, name).context("it is gone")?;
        let followed = Followed {
            id: id(service),
            name: Some(name),
            wish: Wish::Spec,
        };
        let time_is_up = std::pin::pin!(tokio::time::sleep(to.limit));
        match progress::wait(to.client, followed, false, time_is_up).await? {
            Outcome::Converged => {}
            Outcome::Stopped((), last) => {
                bail!(
                    "{name} did not start in {} in time: {}",
                    to.title,
                    last.overall
                )
            }
        }
    }
    // Only now, clients reach the new tasks. Until here, the old ones have answered them.
    for (name, _) in moves {
        let old = named(&from.has.services, name).context("it is gone")?;
        let ports = spec_of(old)?.endpoint_spec.ports;
        let publish = |spec: &mut ServiceSpec| {
            spec.endpoint_spec.ports = ports;
            take_over(spec, |port| vital.contains(&port.published_port));
        };
        change(to.client, name, publish).await?;
    }
    if !to.ports_follow {
        return Ok(());
    }
    let in_force = in_force(to.client);
    to.within("some nodes have not published the ports", in_force)
        .await
}

/// Waits until all hosts of orchd's cluster do what it says, such as to serve a port.
async fn in_force(orchd: &Client) -> Result<()> {
    while !orchd
        .get("/orch/in-force")
        .json::<InForce>()
        .await?
        .in_force
    {
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// Ends the tasks of a service, but keeps the service, so that it can be resumed.
async fn stop(side: &Side<'_>, service: &Value) -> Result<()> {
    let hosts = side.has.hosts_of(id(service));
    let halt = |spec: &mut ServiceSpec| halt_in_place(spec, &hosts);
    change(side.client, id(service), halt).await?;
    let filters = json!({ "service": { id(service): true } }).to_string();
    let runs = |task: &Task| {
        let states = [
            "starting",
            "running",
            "ready",
            "preparing",
            "assigned",
            "accepted",
        ];
        states.contains(&task.status.state.as_str())
    };
    let ended = async {
        loop {
            let call = side.client.get("/tasks").query("filters", &filters);
            if !call.json::<Vec<Task>>().await?.iter().any(runs) {
                return Ok(());
            }
            tokio::time::sleep(POLL).await;
        }
    };
    side.within("its tasks did not stop", ended).await
}

/// Removes the new services, and resumes those that were stopped. Continues with the others after a
/// failure.
async fn give_back(from: &Side<'_>, to: &Side<'_>, moves: &[(&str, bool)]) -> Result<()> {
    let there = read(to.client).await?;
    let mut failures = Vec::new();
    for (name, stops) in moves {
        if let Err(error) = give_one_back(from, to, &there, (name, *stops)).await {
            let title = from.title;
            failures.push(format!("{name} is not back in {title}: {error:#}"));
        }
    }
    fail_with(failures)
}

async fn give_one_back(
    from: &Side<'_>,
    to: &Side<'_>,
    there: &Cluster,
    (name, stops): (&str, bool),
) -> Result<()> {
    let old = named(&from.has.services, name).context("it is gone")?;
    let new = named(&there.services, name).filter(|new| replaces(new, old));
    if let Some(new) = new {
        if stops {
            // The old and the new tasks write to the same data.
            stop(to, new).await?;
        }
        let path = format!("/services/{}", segment(id(new)));
        to.client.delete(&path).done().await?;
    }
    match stops {
        true => change(from.client, name, resume).await,
        false => Ok(()),
    }
}

/// Changes the specification of a service, if there is anything to change.
async fn change(
    client: &Client,
    reference: &str,
    change: impl FnOnce(&mut ServiceSpec),
) -> Result<()> {
    let path = format!("/services/{}", segment(reference));
    let service: Value = client.get(&path).json().await?;
    let mut spec = service["Spec"].clone();
    edit(&mut spec, |spec: &mut ServiceSpec| {
        change(spec);
        Ok::<(), SpecError>(())
    })?;
    if spec == service["Spec"] {
        return Ok(());
    }
    let version = service["Version"]["Index"].to_string();
    let call = client
        .post(&format!("{path}/update"))
        .query("version", &version);
    let call = call.query("registryAuthFrom", "spec").body(&spec)?;
    let answer = call.json::<Created>().await;
    let answer = answer.map_err(|error| anyhow!("{reference}: {error}"))?;
    let named = |warning| format!("{reference}: {warning}");
    warn(&answer.warnings.iter().map(named).collect::<Vec<_>>());
    Ok(())
}
