//! Checks the ports before `node add` changes anything, and the nodes afterwards.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::Result;
use futures_util::future::{join_all, try_join_all};
use orch_api_types::orch::CheckResult;
use orch_common::address::is_public;

use super::server::{Port, Server};
use crate::client::Client;
use crate::output;
use crate::poll::poll_until;
use crate::provision::{Action, Cluster, Host, MANAGER_PORT, Step, encrypting_commands};

/// How the name of a check of `doctor` begins. The peer's address follows.
const ENCRYPTED_TUNNEL: &str = "encrypted tunnel to ";
/// Time in which the nodes learn of each other.
const SETTLING: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_secs(1);

/// Repeats an attempt until it succeeds. After `limit`, returns its error.
pub async fn eventually<T>(limit: Duration, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    poll_until(POLL, limit, || attempt(), Result::is_ok).await
}

/// The managers, present and planned, that a host cannot reach, with advice. A manager whose
/// firewall one of the `steps` opens is left out.
pub async fn closed_ports(
    servers: &[Server],
    hosts: &[Host],
    cluster: &Cluster,
    steps: &[Step],
) -> Result<Vec<String>> {
    let planned = steps
        .iter()
        .filter(|(_, action)| matches!(action, Action::Create { .. } | Action::Promote));
    let planned = planned
        .filter_map(|(index, _)| Some(SocketAddr::new(hosts[*index].address?, MANAGER_PORT)));
    let listening = cluster.listeners();
    // A new host in another private network may have the address of a running manager.
    let is_at = |host: &Host, manager: &SocketAddr| {
        host.address == Some(manager.ip())
            && (cluster.member(host).is_some() || !listening.contains(manager))
    };
    let mut managers = Vec::from_iter(listening.iter().copied().chain(planned));
    for (index, action) in steps {
        if matches!(action, Action::OpenFirewall(_)) {
            managers.retain(|manager| !is_at(&hosts[*index], manager));
        }
    }
    let check = async |index: usize, manager: SocketAddr| {
        // Behind NAT, a host may be unable to reach its own address.
        let is_closed = !is_at(&hosts[index], &manager)
            && match servers[index].connect(manager).await? {
                Port::Open => false,
                Port::Refused => listening.contains(&manager),
                Port::Filtered => true,
            };
        anyhow::Ok(is_closed.then(|| unreachable(&hosts[index], manager, hosts, cluster)))
    };
    let pairs =
        (0..hosts.len()).flat_map(|index| managers.iter().map(move |manager| (index, *manager)));
    let closed = try_join_all(pairs.map(|(index, manager)| check(index, manager))).await?;
    Ok(closed.into_iter().flatten().collect())
}

fn unreachable(host: &Host, manager: SocketAddr, hosts: &[Host], cluster: &Cluster) -> String {
    let (login, address, port) = (&host.login, manager.ip(), manager.port());
    let mut lines = vec![format!(
        "{login}: cannot reach TCP port {port} of {address}: check that the manager is up and \
         unlocked, and that firewalls allow the port"
    )];
    if let Some(node) = cluster
        .managers()
        .find(|node| node.listener == Some(manager))
    {
        let name = &node.hostname;
        if hosts.iter().all(|host| host.hostname != *name) {
            lines.push(format!(
                "If {name} has a firewall, list it too, and pass --open-firewall."
            ));
        }
        if host.public_address.is_some() && !is_public(address) {
            lines.push(format!(
                "If this host is outside the cluster's private network, the cluster must move to \
                 public addresses. Encrypt it first: `{}`. Then run `orchctl swarm set-address \
                 --advertise-addr PUBLIC-ADDRESS` on each node, managers first. Tasks on different \
                 nodes cannot reach each other meanwhile.",
                encrypting_commands(cluster)
            ));
        }
    }
    lines.join("\n  ")
}

/// What `doctor` has found on one node.
#[derive(Default)]
pub struct Findings {
    pub failures: Vec<String>,
    warnings: Vec<String>,
    /// Whether one of the failures is a tunnel's.
    pub has_broken_tunnel: bool,
}

/// Runs `doctor` on each host. This finds closed UDP ports, which takes a daemon at both ends.
/// A closed port shows only from outside, so the manager also tests its tunnels to a single host.
pub async fn doctor(
    servers: &[Server],
    hosts: &[Host],
    manager: &Client,
    cluster: &Cluster,
) -> Findings {
    let mut examiners = Vec::from_iter(servers.iter().map(|server| Examiner {
        name: &server.login,
        client: &server.client,
        only_peer: None,
    }));
    if let [host] = hosts
        && cluster.has_encrypted_network
    {
        examiners.push(Examiner {
            name: "the manager",
            client: manager,
            only_peer: host.address,
        });
    }
    let mut all = Findings::default();
    for found in join_all(examiners.iter().map(|examiner| examiner.settled(cluster))).await {
        found
            .warnings
            .iter()
            .for_each(|warning| output::warn_once(warning));
        all.failures.extend(found.failures);
        all.has_broken_tunnel |= found.has_broken_tunnel;
    }
    all
}

/// A node that runs `doctor`.
struct Examiner<'a> {
    name: &'a str,
    client: &'a Client,
    /// If set, only the tunnels to this address count.
    only_peer: Option<IpAddr>,
}

impl Examiner<'_> {
    async fn settled(&self, cluster: &Cluster) -> Findings {
        let examine = || async {
            let checks = self.client.get_orch("/doctor").json::<Vec<CheckResult>>();
            match checks.await {
                Ok(checks) => self.judge(&checks, cluster),
                Err(error) => Findings {
                    failures: vec![error.to_string()],
                    ..Findings::default()
                },
            }
        };
        poll_until(POLL, SETTLING, examine, |found| found.failures.is_empty()).await
    }

    fn judge(&self, checks: &[CheckResult], cluster: &Cluster) -> Findings {
        let up = Vec::from_iter(cluster.nodes.iter().filter(|node| node.is_up));
        let (mut found, mut tested) = (Findings::default(), 0);
        for CheckResult {
            name,
            severity,
            detail,
            fix,
        } in checks
        {
            let peer = name
                .split_once("tunnel to ")
                .and_then(|(_, address)| address.parse::<IpAddr>().ok());
            let is_encrypted = name.starts_with(ENCRYPTED_TUNNEL);
            tested += usize::from(is_encrypted);
            if severity == "ok" || (self.only_peer.is_some() && peer != self.only_peer) {
                continue;
            }
            // Paths to a node that is down fail, which must not keep users from replacing it.
            let is_strict = up.len() == cluster.nodes.len()
                || (is_encrypted && up.iter().any(|node| node.address == peer));
            let line = format!("{}: {name}: {detail}: {fix}", self.name);
            if severity == "failure" && is_strict {
                found.failures.push(line);
                found.has_broken_tunnel |= peer.is_some();
            } else {
                found.warnings.push(line);
            }
        }
        if cluster.encrypts == Some(true) && cluster.has_encrypted_network && tested + 1 < up.len()
        {
            found.failures.push(format!(
                "{}: it has no encrypted tunnel to some nodes",
                self.name
            ));
        }
        found
    }
}
