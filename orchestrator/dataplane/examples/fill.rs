//! A data plane with many services and two containers. `cargo xtask bench` compares it with the
//! same number of nft rules.
//!
//! `fill NODE-ADDRESS SERVICES [restricted]` runs in its own network namespace, like the daemon of
//! a host. It prints the containers' devices, the client's first, and runs until its standard input
//! ends; its pins disappear with its mount namespace. Every service and published port has the
//! second container as its backend. `restricted` adds ten rules for each service, and 100,000 bans.
#![allow(clippy::print_stdout, reason = "what it made goes to who started it")]

use std::collections::BTreeSet;
use std::error::Error;
use std::io::Read;
use std::net::{IpAddr, Ipv4Addr};

use orch_core::base::ids::NetworkId;
use orch_core::networking::network::policy::{Identity, Owner};
use orch_core::networking::network::{
    Backend, DesiredNetwork, Frontend, OverlayNetwork, Pool, Protocol, Subnet, Until, Vni,
};
use orch_core::objects::ServiceOptions;
use orch_core::objects::options::Parsed;
use orch_dataplane::wireguard::{OwnKeys, PrivateKey};
use orch_dataplane::{
    Attachment, Config, DataPlane, ENCRYPTION_PORT, EncryptionConfig, TableSizes, VXLAN_PORT,
};

const VNI: Vni = Vni(4096);
const GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 64, 0, 1);
const CLIENT: Ipv4Addr = Ipv4Addr::new(10, 64, 0, 2);
const SERVER: Ipv4Addr = Ipv4Addr::new(10, 64, 0, 3);
/// The first service; the others follow it.
const FIRST_VIP: Ipv4Addr = Ipv4Addr::new(10, 64, 1, 0);
/// The ports of the benchmark's servers.
const PORTS: [u16; 2] = [11_111, 11_112];

fn main() -> Result<(), Box<dyn Error>> {
    let mut words = std::env::args().skip(1);
    let (Some(node), Some(services)) = (words.next(), words.next()) else {
        return Err("usage: fill NODE-ADDRESS SERVICES [restricted]".into());
    };
    let (node, services) = (node.parse()?, services.parse()?);
    let mut desired = desired(node, services)?;
    if words.next().is_some() {
        restrict(&mut desired, services)?;
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let plane = runtime.block_on(build(node, &desired))?;
    std::io::stdin().read_to_end(&mut Vec::new())?;
    drop(plane);
    Ok(())
}

async fn build(node: IpAddr, desired: &DesiredNetwork) -> Result<DataPlane, Box<dyn Error>> {
    let config = Config {
        node_address: node.into(),
        vxlan_port: VXLAN_PORT,
        bpf_dir: "/sys/fs/bpf/orch".into(),
        run_dir: "/run".into(),
        table_sizes: TableSizes::default(),
        // No network is encrypted, so none of this is used.
        encryption: EncryptionConfig {
            port: ENCRYPTION_PORT,
            keys: OwnKeys::settled(PrivateKey::new([0; 32])),
            program: "orchd-wireguard".into(),
            run_dir: "/run".into(),
        },
    };
    let mut plane = DataPlane::open(config).await?;
    plane.apply(desired).await?;
    for (name, address) in [("client", CLIENT), ("server", SERVER)] {
        let attachment = Attachment {
            endpoint_id: format!("{:011x}", u32::from(address)),
            sandbox_id: name.to_owned(),
            vni: VNI,
            v4: Some(address),
            v6: None,
            mac: Attachment::mac_address(address.into()),
        };
        println!("{}", plane.attach(attachment, None).await?);
    }
    Ok(plane)
}

fn desired(node: IpAddr, services: u32) -> Result<DesiredNetwork, Box<dyn Error>> {
    let network = OverlayNetwork {
        id: NetworkId::from_random(1),
        name: "sandbox".to_owned(),
        subnets: vec![Subnet {
            range: format!("{GATEWAY}/16").parse::<ipnet::IpNet>()?.trunc(),
            gateway: GATEWAY.into(),
        }],
        internal: false,
        gateway_is_host: false,
        encryption: Default::default(),
    };
    let backend = Backend {
        vni: VNI,
        address: SERVER.into(),
        port: None,
    };
    let first = u32::from(FIRST_VIP);
    let frontends = (first..first + services).map(|number| {
        let frontend = Frontend::Vip {
            vni: VNI,
            address: Ipv4Addr::from(number).into(),
        };
        let pool = Pool {
            service: format!("service-{number}"),
            backends: BTreeSet::from([backend]),
            ..Pool::default()
        };
        (frontend, pool)
    });
    let published = PORTS.map(|port| {
        let frontend = Frontend::Published {
            protocol: Protocol::Tcp,
            port,
            address: Ipv4Addr::UNSPECIFIED.into(),
        };
        let port = Some(port);
        let pool = Pool {
            service: "published".to_owned(),
            backends: BTreeSet::from([Backend { port, ..backend }]),
            ..Pool::default()
        };
        (frontend, pool)
    });
    let endpoints = [CLIENT, SERVER].map(|address| ((VNI, address.into()), node));
    Ok(DesiredNetwork {
        version: 1,
        networks: [(VNI, network)].into_iter().collect(),
        endpoints: endpoints.into_iter().collect(),
        frontends: frontends.chain(published).collect(),
        ..DesiredNetwork::default()
    })
}

/// The client is the first service, and the server is the last. Both restrict their connections,
/// and list each other by name and port.
fn restrict(desired: &mut DesiredNetwork, services: u32) -> Result<(), Box<dyn Error>> {
    let name = |number: u32| format!("service-{}", number % services);
    for number in 0..services {
        let rules = |first: u32| {
            let rule = |peer| format!("{} {}", name(peer), PORTS[peer as usize % 2]);
            let mut rules = Vec::from_iter((first + 2..first + 5).map(rule));
            rules.extend(PORTS.map(|port| format!("{} {port}", name(first))));
            rules.join(", ")
        };
        let labels = [
            ("orch.policy.from".to_owned(), rules(number + 1)),
            ("orch.policy.to".to_owned(), rules(number + services - 1)),
        ];
        let labels = Parsed::<ServiceOptions>::from_iter(labels);
        let policy = labels.check()?.policy.clone();
        let owner = Owner::Service(name(number));
        desired.policies.extend(policy.map(|it| (owner, it)));
    }
    let vips = (0..services).map(|number| ((u32::from(FIRST_VIP) + number).into(), number));
    for (address, number) in vips.chain([(CLIENT, 0), (SERVER, services - 1)]) {
        let (name, stack) = (name(number), Some("bench".to_owned()));
        let identity = Identity::Service { name, stack };
        desired.identities.insert((VNI, address.into()), identity);
    }
    // An odd factor spreads the addresses evenly, so the trie is equally deep for every client.
    let banned = (1..=100_000_u32).map(|it| Ipv4Addr::from(it.wrapping_mul(2_654_435_761)));
    let ranges = banned.map(|address| ipnet::IpNet::from(IpAddr::from(address)));
    desired.bans.extend(ranges.map(|it| (it, Until::Removed)));
    Ok(())
}
