//! Tests whether tasks get answers from outside.
//!
//! It asks the nearest machines outside: the router of the default route, and the host's resolvers.
//! Some of them do not answer every client, so one counts only if it answers the host itself.

use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::Duration;

use orch_dataplane::{Check, Namespace, Trial, answers_ping};

use super::names;
use crate::dns;

/// How often a router that does not answer is asked.
const ATTEMPTS: u8 = 3;
const PATIENCE: Duration = Duration::from_secs(1);
/// The kernel's main IPv4 routes, as numbers (proc_net(5)).
const ROUTES: &str = "/proc/net/route";

/// A machine outside that can be asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outsider {
    Router(Ipv4Addr),
    Resolver(Ipv4Addr),
}

/// Asks machines outside as a task would.
pub async fn check(trial: &Trial) -> Check {
    let name = "the way out, from a container";
    let tried = async {
        let host = Namespace::at(Path::new("/proc/self/ns/net"))?;
        let outsiders = outsiders(&fs::read_to_string(ROUTES)?).await;
        let mut silent = Vec::new();
        for outsider in outsiders {
            if outsider.answers(&host).await {
                let comes_back = outsider.answers(&trial.namespace).await;
                return Ok((silent, Some((outsider, comes_back))));
            }
            silent.push(outsider.to_string());
        }
        Ok::<_, io::Error>((silent, None))
    };
    let (found, fix) = match tried.await {
        Ok((_, Some((outsider, true)))) => (Ok(format!("{outsider} answers")), String::new()),
        Ok((_, Some((outsider, false)))) => (
            Err(format!(
                "{outsider} responds to this host, but not to containers"
            )),
            "allow outgoing packets from this host's addresses: `ip route get ADDRESS` shows the \
             interface and source address that tasks use. Routing rules for users or marks (`ip \
             rule`), as set by VPNs, do not apply to tasks"
                .to_owned(),
        ),
        Ok((silent, None)) if silent.is_empty() => (
            Err("this host has no route to external networks".to_owned()),
            "add a default route if tasks need Internet access".to_owned(),
        ),
        Ok((silent, None)) => (
            Err(format!(
                "not tested: even this host gets no response from {}",
                silent.join(" and ")
            )),
            "if tasks need Internet access, check this host's connectivity: `ip route`".to_owned(),
        ),
        Err(error) => (Err(error.to_string()), "report a bug".to_owned()),
    };
    Check::new(name, found, &fix).at_most_warning()
}

/// The machines to ask, the nearest first.
async fn outsiders(routes: &str) -> Vec<Outsider> {
    let router = default_router(routes).map(Outsider::Router);
    let resolvers = dns::resolvers::outside_host().await;
    let resolvers = resolvers.into_iter().filter_map(|address| match address {
        IpAddr::V4(address) => Some(Outsider::Resolver(address)),
        IpAddr::V6(_) => None,
    });
    router.into_iter().chain(resolvers).collect()
}

/// The router of the default route with the lowest metric. The table has the columns interface,
/// destination, gateway, flags, references, use, metric, mask; addresses are in the order of bytes
/// in memory.
fn default_router(routes: &str) -> Option<Ipv4Addr> {
    let rows = routes.lines().skip(1).filter_map(|line| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        let address = |at: usize| u32::from_str_radix(columns.get(at)?, 16).ok();
        let (destination, router, mask) = (address(1)?, address(2)?, address(7)?);
        let metric: u32 = columns.get(6)?.parse().ok()?;
        (destination == 0 && mask == 0 && router != 0).then_some((metric, router))
    });
    let (_, router) = rows.min_by_key(|(metric, _)| *metric)?;
    Some(router.to_ne_bytes().into())
}

impl Outsider {
    async fn answers(self, namespace: &Namespace) -> bool {
        match self {
            Self::Resolver(address) => names::answers(namespace, address).await,
            Self::Router(address) => {
                let Ok(namespace) = namespace.try_clone() else {
                    return false;
                };
                let ask = move || {
                    let mut answers =
                        (0..ATTEMPTS).map(|_| answers_ping(&namespace, address, PATIENCE));
                    answers.any(|answered| answered.unwrap_or(false))
                };
                tokio::task::spawn_blocking(ask).await.unwrap_or(false)
            }
        }
    }
}

impl std::fmt::Display for Outsider {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Router(address) => write!(f, "the router {address}"),
            Self::Resolver(address) => write!(f, "the resolver {address}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn router_is_taken_from_the_lowest_metric_default_route_that_has_one() {
        let head =
            "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\tMTU\tWindow\tIRTT\n";
        let hex = |address: [u8; 4]| format!("{:08X}", u32::from_ne_bytes(address));
        let row = |destination: [u8; 4], router: [u8; 4], metric: u32, mask: [u8; 4]| {
            let [destination, router, mask] = [destination, router, mask].map(hex);
            format!("eth0\t{destination}\t{router}\t0003\t0\t0\t{metric}\t{mask}\t0\t0\t0\n")
        };
        let (any, lan) = ([0; 4], [192, 168, 1, 0]);
        let table = [
            head.to_owned(),
            row(any, [10, 0, 0, 1], 200, any),
            row(any, [192, 168, 1, 1], 100, any),
            // A route through a point-to-point link, such as a modem's, has no router.
            row(any, any, 50, any),
            row(lan, [192, 168, 1, 9], 0, [255, 255, 255, 0]),
        ];
        let router = default_router(&table.concat());
        assert_eq!(router, Some(Ipv4Addr::new(192, 168, 1, 1)));
        assert_eq!(default_router(head), None);
        assert_eq!(default_router("nonsense\nx y z\n"), None);
    }
}
