//! Hosts with many services, to compare how fast orchd and nft translate the addresses of services.
//! For each number of services, there is one host with orchd and one with nft, each with a client
//! and a server behind it. Only the last of the services is used. One more host with orchd has a
//! network policy and bans.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use orch_lab::lab::host::{cmd_in, daemon_path};
use orch_lab::lab::place::Place;
use orch_lab::lab::wiring::links;
use orch_lab::lab::{self, DEFAULT_MTU, MAX_NODES, RUN};
use xtask_base::cmd::{Background, Cmd};
use xtask_base::wait::secs;
use xtask_base::workspace;

use super::measure::{PORTS, Probe};

/// The numbers of services to measure. For each, there is one host with orchd and one with nft.
pub const COUNTS: [u16; 4] = [1, 100, 1_000, 10_000];
/// The number of services of the host with a policy.
const RESTRICTED: u16 = 1_000;
/// The address of the gateway. `GATEWAY`, `CLIENT`, `SERVER` and `FIRST_SERVICE` have to match the
/// addresses in the example `fill` of orch-dataplane.
const GATEWAY: &str = "10.64.0.1";
const CLIENT: &str = "10.64.0.2";
const SERVER: &str = "10.64.0.3";
const FIRST_SERVICE: u32 = u32::from_be_bytes([10, 64, 1, 0]);
/// The hosts with orchd's services have consecutive numbers on the lab's switch. This is the lowest
/// one.
const FIRST_NUMBER: u8 = MAX_NODES + 10;

/// The software that translates the services' addresses: orchd's data plane or nft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Translator {
    Orchd,
    /// With ten rules for each service, and 100,000 bans.
    Restricted,
    Nft,
}

impl Translator {
    fn host(self, count: u16) -> String {
        match self {
            Self::Orchd => format!("our{count}"),
            Self::Restricted => format!("ban{count}"),
            Self::Nft => format!("nft{count}"),
        }
    }

    /// The number of a host with orchd on the lab's switch.
    fn number(self, count: u16) -> u8 {
        let before = |other: &&u16| self == Self::Restricted || **other < count;
        FIRST_NUMBER + COUNTS.iter().filter(before).count() as u8
    }
}

/// The processes of orchd's data planes with many services. They end when this value is dropped.
#[derive(Debug)]
pub struct Many {
    _planes: Vec<Background>,
}

/// Makes all hosts with their services, clients and servers.
pub fn create() -> Result<Many> {
    workspace::cargo()
        .words("build --quiet --workspace --example fill")
        .limit(secs(3600))
        .through_ok()?;
    let mut planes = vec![create_orchd(Translator::Restricted, RESTRICTED)?];
    for count in COUNTS {
        planes.push(create_orchd(Translator::Orchd, count)?);
        create_nft(count)?;
    }
    Ok(Many { _planes: planes })
}

/// The route from the client to the last of `count` services of orchd.
pub fn orchd(count: u16) -> Probe {
    probe(Translator::Orchd, count)
}

/// The route from the client to the last service of the host with a policy.
pub fn restricted() -> Probe {
    probe(Translator::Restricted, RESTRICTED)
}

/// The route from outside to a published port of the host with bans, or of a like one without.
pub fn published(has_bans: bool) -> Probe {
    let translator = match has_bans {
        true => Translator::Restricted,
        false => Translator::Orchd,
    };
    let client = Place::Namespace(lab::CLIENT.to_owned());
    let address = lab::address(translator.number(RESTRICTED));
    Probe::new(client, address, server(translator, RESTRICTED))
}

/// The route from the client to the last of `count` services that nft translates.
pub fn nft(count: u16) -> Probe {
    probe(Translator::Nft, count)
}

fn probe(translator: Translator, count: u16) -> Probe {
    let client = Place::Namespace(client_name(translator, count));
    Probe::new(client, service(count - 1), server(translator, count))
}

fn service(index: u16) -> String {
    std::net::Ipv4Addr::from(FIRST_SERVICE + u32::from(index)).to_string()
}

fn client_name(translator: Translator, count: u16) -> String {
    format!("{}c", translator.host(count))
}

fn server_name(translator: Translator, count: u16) -> String {
    format!("{}s", translator.host(count))
}

fn server(translator: Translator, count: u16) -> Place {
    Place::Namespace(server_name(translator, count))
}

fn create_orchd(translator: Translator, count: u16) -> Result<Background> {
    let (host, number) = (translator.host(count), translator.number(count));
    links::plug(&host, number, DEFAULT_MTU)?;
    // The process has a BPF file system of its own for its maps. So the maps vanish when the
    // process ends.
    let script = r#"mount -t bpf bpf /sys/fs/bpf && exec "$@""#;
    let mut plane = cmd_in(&host, "unshare")
        .args(["--mount", "sh", "-c", script, "sh"])
        .arg(workspace::target().join("debug/examples/fill"))
        .args([lab::address(number), count.to_string()])
        .args((translator == Translator::Restricted).then_some("restricted"))
        .background()?;
    let ends = [
        (client_name(translator, count), CLIENT),
        (server_name(translator, count), SERVER),
    ];
    for (name, address) in ends {
        let device = plane.line()?.context("`fill` has not printed a device")?;
        links::create_namespace(&name)?;
        let target = lab::netns(&name);
        let ip = |place: &str, words: String| cmd_in(place, "ip").words(&words).ok();
        ip(&host, format!("link set {device} netns {target} name eth0"))?;
        ip(&name, format!("addr add {address}/16 dev eth0"))?;
        ip(&name, "link set eth0 up".to_owned())?;
        ip(&name, format!("route add default via {GATEWAY}"))?;
    }
    Ok(plane)
}

/// Makes a host that translates the addresses of `count` services, and a client and a server behind
/// it. The host's nft rules are like those of kube-proxy's nft mode. One map leads from an address
/// and a port to the chain of a service, and this chain translates the address.
fn create_nft(count: u16) -> Result<()> {
    let host = Translator::Nft.host(count);
    links::create_namespace(&host)?;
    let ends = [
        (client_name(Translator::Nft, count), "10.255.4"),
        (server_name(Translator::Nft, count), "10.255.5"),
    ];
    for (name, subnet) in &ends {
        links::create_namespace(name)?;
        let (own, gateway) = (format!("{subnet}.2"), format!("{subnet}.1"));
        links::join([(name, &own), (&host, &gateway)])?;
        let route = format!("route add default via {gateway}");
        cmd_in(name, "ip").words(&route).ok()?;
    }
    cmd_in(&host, "sh")
        .args(["-c", "echo 1 >/proc/sys/net/ipv4/ip_forward"])
        .ok()?;
    let file = Path::new(RUN).join(format!("{host}.nft"));
    fs::write(&file, rules(count, "10.255.5.2"))?;
    let nft: Cmd = cmd_in(&host, "nft").env("PATH", daemon_path());
    nft.arg("-f").arg(&file).ok().map(drop)
}

fn rules(count: u16, server: &str) -> String {
    let chains = (0..count).map(|index| format!("chain s{index} {{ dnat to {server}; }}\n"));
    let elements = (0..count)
        .flat_map(|index| PORTS.map(|port| format!("{} . {port} : goto s{index}", service(index))));
    format!(
        "table ip bench {{\n{}\
         map services {{ type ipv4_addr . inet_service : verdict; elements = {{ {} }}; }}\n\
         chain prerouting {{ type nat hook prerouting priority -100; \
         ip daddr . tcp dport vmap @services; }}\n}}\n",
        chains.collect::<String>(),
        elements.collect::<Vec<_>>().join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_addresses_continue_in_the_third_byte_after_256_services() {
        assert_eq!(service(0), "10.64.1.0");
        assert_eq!(service(9_999), "10.64.40.15");
    }

    #[test]
    fn nft_rules_have_a_dnat_chain_per_service_and_a_map_element_per_port() {
        let rules = rules(100, "192.0.2.1");
        assert_eq!(rules.matches("dnat to 192.0.2.1").count(), 100);
        assert!(rules.contains("10.64.1.99 . 11111 : goto s99"));
        assert!(rules.contains("10.64.1.99 . 11112 : goto s99"));
    }
}
