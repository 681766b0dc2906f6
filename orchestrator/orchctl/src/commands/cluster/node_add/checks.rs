//! Checks the ports before `node add` changes anything, and the nodes afterwards.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures_util::future::{join_all, try_join_all};
use orch_api_types::orch::CheckResult;

use super::server::{Port, Server};
use crate::commands::fail_with;
use crate::output;
use crate::provision::{Action, Cluster, Host, Step};

pub const MANAGER_PORT: u16 = 2377;
/// Time in which the nodes learn of each other.
const SETTLING: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_secs(1);

/// Repeats an attempt until it succeeds. After `limit`, returns its error.
pub async fn eventually<T>(limit: Duration, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    loop {
        match attempt().await {
            Err(_) if start.elapsed() < limit => tokio::time::sleep(POLL).await,
            outcome => return outcome,
        }
    }
}

/// The managers, present and planned, that a host cannot reach.
pub async fn closed_ports(
    servers: &[Server],
    hosts: &[Host],
    cluster: &Cluster,
    steps: &[Step],
) -> Result<Vec<String>> {
    let planned = steps
        .iter()
        .filter(|(_, action)| matches!(action, Action::Create(_) | Action::Promote));
    let planned = planned
        .filter_map(|(index, _)| Some(SocketAddr::new(hosts[*index].address?, MANAGER_PORT)));
    let listening = cluster.listeners();
    let managers = Vec::from_iter(listening.iter().copied().chain(planned));
    let check = async |server: &Server, manager: SocketAddr| {
        let is_closed = match server.connect(manager).await? {
            Port::Open => false,
            Port::Refused => listening.contains(&manager),
            Port::Filtered => true,
        };
        let (login, address, port) = (&server.login, manager.ip(), manager.port());
        anyhow::Ok(is_closed.then(|| format!(
            "{login}: cannot reach TCP port {port} of {address}: check that the manager is up and \
             unlocked, and that firewalls allow the port")))
    };
    let pairs = servers
        .iter()
        .flat_map(|server| managers.iter().map(move |manager| (server, *manager)));
    let closed = try_join_all(pairs.map(|(server, manager)| check(server, manager))).await?;
    Ok(closed.into_iter().flatten().collect())
}

/// Runs `doctor` on each host. This finds closed UDP ports, which takes a daemon at both ends.
pub async fn doctor(servers: &[Server], cluster: &Cluster) -> Result<()> {
    // The tunnel to a node that is down fails, which must not keep users from replacing it.
    let is_strict = cluster.nodes.iter().all(|node| node.is_up);
    let examine = async |server: &Server| {
        let checks: Vec<CheckResult> = server.client.get_orch("/doctor").json().await?;
        let (mut failures, mut warnings) = (Vec::new(), Vec::new());
        for CheckResult {
            name,
            severity,
            detail,
            fix,
        } in checks
        {
            let line = format!("{}: {name}: {detail}: {fix}", server.login);
            match severity.as_str() {
                "ok" => {}
                "failure" if is_strict => failures.push(line),
                _ => warnings.push(line),
            }
        }
        fail_with(failures).map(|()| warnings)
    };
    let examine = &examine;
    let settled = |server| eventually(SETTLING, async move || examine(server).await);
    let mut failures = Vec::new();
    for outcome in join_all(servers.iter().map(settled)).await {
        match outcome {
            Ok(warnings) => warnings
                .iter()
                .for_each(|warning| output::warn_once(warning)),
            Err(error) => failures.push(error.to_string()),
        }
    }
    fail_with(failures)
}
