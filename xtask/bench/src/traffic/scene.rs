//! The lab of `cargo xtask bench datapath`, and the client, address and server of each route.
//!
//! The services `caller` and `near` run on the first host, `far` and `returning` on the second. All
//! of them except `caller` are published. The lab also has plain namespaces, containers that the
//! engine runs without orchd, and two more hosts whose engines form a Docker swarm. With
//! `--against`, two further hosts run the earlier commit, and are set up like the first two.
//!
//! The services `encrypted-caller` and `encrypted-far` run on the first and the second host, on an
//! encrypted network. Docker's encrypted overlay has two further hosts, because its IPsec policies
//! and firewall rules would slow down Docker's plain routes.
//!
//! The containers only sleep. Clients and servers are processes of this machine that enter the
//! containers' network namespaces. As containers, they would also need time for cgroups and for the
//! system call filter, but the benchmark should show the cost of the network alone.

use anyhow::{Context, Result};
use orch_lab::lab::place::{Place, inspect};
use orch_lab::lab::{self, CLIENT, Daemon, Host, Lab, Options};
use orch_lab::releases::Optimised;
use orch_lab::story::cluster::Cluster;
use xtask_base::wait::{self, secs};

use super::fixed_tunnel;
use super::many::{self, Many};
use super::measure::{self, PORTS, Probe};
use super::paths::{Implementation, Route};
use super::wireguard::{self, End, Tunnels};
use super::{kernel, plain};

const NETWORK: &str = "bench";
const ENCRYPTED_NETWORK: &str = "bench-encrypted";
const ENCRYPTED_CALLER: &str = "encrypted-caller";
const ENCRYPTED_FAR: &str = "encrypted-far";
const BRIDGED_CLIENT: &str = "bridged-client";
const BRIDGED_SERVER: &str = "bridged-server";
const OVERLAY_CLIENT: &str = "overlay-client";
const OVERLAY_SERVER: &str = "overlay-server";
/// Image and command of every container.
const SLEEP: &str = "busybox:1.35 sleep 1000000";
/// The published port of the service `near` is its server's port plus this number. All four
/// `*_PUBLISHED` offsets are small enough to keep the published ports below the ephemeral ports.
const NEAR_PUBLISHED: u16 = 10_000;
const FAR_PUBLISHED: u16 = 20_000;
const RETURNING_PUBLISHED: u16 = 15_000;
const DOCKER_PUBLISHED: u16 = 2_000;

/// The lab in which the routes are measured. The lab ends when this value is dropped.
#[derive(Debug)]
pub struct Scene {
    pub lab: Lab,
    current: [Host; 2],
    earlier: Option<[Host; 2]>,
    /// Two hosts outside of orchd's cluster. Their engines form a Docker swarm.
    docker: [Host; 2],
    /// The implementation of WireGuard that orchd's hosts and the baselines' tunnels use.
    implementation: Implementation,
    /// The route through Docker's encrypted overlay, or the reason why there is none.
    docker_encrypted: Result<Probe, String>,
    _tunnels: Option<Tunnels>,
    _many: Option<Many>,
}

impl Scene {
    /// Starts the lab, and makes the clients and servers between which the benchmark measures. The
    /// encrypted routes and the hosts with many services take long to make, so they are made only
    /// if `routes` needs them.
    pub fn build(
        routes: &[Route],
        implementation: Implementation,
        earlier: Option<&Optimised>,
    ) -> Result<Self> {
        let encrypts = routes.iter().any(Route::is_encrypted);
        let fixed_programs = encrypts.then(fixed_tunnel::build).transpose()?;
        let lack_of_esp = match encrypts {
            true => kernel::lack_of_esp()?,
            false => Some("it was not asked for".to_owned()),
        };
        let clusters = 2 + u8::from(earlier.is_some()) + u8::from(lack_of_esp.is_none());
        let lab = Lab::up(Options {
            engines_only: true,
            ..Options::daemons(2 * clusters)
        })?;
        let mut unused = lab.hosts().as_chunks().0.iter().copied();
        let mut two_hosts = || unused.next().context("the lab has too few hosts");
        plain::create()?;
        let current = create_cluster(two_hosts()?, encrypts)?;
        let earlier = earlier.map(|build| {
            let hosts = two_hosts()?;
            lab::on_all(&hosts, |host| build.install(host))?;
            create_cluster(hosts, encrypts)
        });
        let (earlier, docker) = (earlier.transpose()?, two_hosts()?);
        create_container(docker[0], BRIDGED_CLIENT, Vec::new())?;
        create_overlay(docker, "")?;
        let docker_encrypted = match lack_of_esp {
            Some(reason) => Err(reason),
            // Docker's encrypted overlay can fail even if the kernel has ESP. It also needs kernel
            // modules of the firewall, and which ones depends on Docker's release.
            None => create_encrypted_overlay(two_hosts()?)
                .map_err(|error| format!("Docker's encrypted overlay does not work: {error:#}")),
        };
        let needs_many = |route: &Route| {
            matches!(
                route,
                Route::Orchd(_) | Route::Nft(_) | Route::PublishedWithBans
            )
        };
        Ok(Self {
            lab,
            current,
            earlier,
            docker,
            implementation,
            docker_encrypted,
            _tunnels: fixed_programs
                .map(|programs| wireguard::create(implementation, &programs))
                .transpose()?,
            _many: routes
                .iter()
                .any(needs_many)
                .then(many::create)
                .transpose()?,
        })
    }

    /// The reason why a route cannot be measured on this machine. `None` if it can.
    pub fn lack(&self, route: Route) -> Option<&str> {
        if route == Route::DockerEncrypted {
            return self.docker_encrypted.as_ref().err().map(String::as_str);
        }
        let (Route::WireGuard(by)
        | Route::FixedTunnel(by)
        | Route::EncryptedTask(by)
        | Route::EncryptedVip(by)) = route
        else {
            return None;
        };
        (by != self.implementation).then_some(match by {
            Implementation::Module => "the kernel has no WireGuard module",
            Implementation::Userspace => "the kernel has the WireGuard module, which orchd uses",
        })
    }

    /// The client and the server of a route, and the address to which the client connects.
    pub fn probe(&self, route: Route) -> Result<Probe> {
        self.probe_in(self.current, route)
    }

    fn probe_in(&self, [first, second]: [Host; 2], route: Route) -> Result<Probe> {
        let cluster = Cluster::new(&[first, second]);
        let task = |host, service| Place::container(host, &cluster.only(service)?.container);
        let near = || task(first, "near");
        let far = || task(second, "far");
        let from_task = |address, server| Ok(Probe::new(task(first, "caller")?, address, server));
        let address = |service| cluster.address(&cluster.only(service)?, NETWORK);
        let from_outside = |address, server, offset| {
            let client = Place::Namespace(CLIENT.to_owned());
            Ok(Probe::new(client, address, server).published(offset))
        };
        let encrypted = |address| {
            let (client, server) = (task(first, ENCRYPTED_CALLER)?, task(second, ENCRYPTED_FAR)?);
            Ok(Probe::new(client, address, server))
        };
        let own = || "127.0.0.1".to_owned();
        match route {
            Route::Underlay => Ok(plain::underlay()),
            Route::Routed => Ok(plain::routed()),
            Route::Veth => Ok(plain::veth()),
            Route::Loopback => Ok(plain::loopback()),
            Route::NftDnat => Ok(plain::dnat()),
            Route::HaProxy => Ok(plain::haproxy()),
            Route::Orchd(count) => Ok(many::orchd(count)),
            Route::Nft(count) => Ok(many::nft(count)),
            Route::Restricted => Ok(many::restricted()),
            Route::PublishedWithBans => Ok(many::published(true)),
            Route::PublishedWithoutBans => Ok(many::published(false)),
            Route::HostToHost => {
                let server = Place::Host(second);
                Ok(Probe::new(Place::Host(first), second.address(), server))
            }
            Route::TaskHere => from_task(address("near")?, near()?),
            Route::TaskThere => from_task(address("far")?, far()?),
            Route::VipHere => from_task(cluster.vip("near", NETWORK)?, near()?),
            Route::VipThere => from_task(cluster.vip("far", NETWORK)?, far()?),
            Route::PublishedDirect => from_outside(second.address(), far()?, FAR_PUBLISHED),
            Route::PublishedThrough => from_outside(first.address(), far()?, FAR_PUBLISHED),
            Route::FloatingIp => from_outside(floating_ip(first), far()?, FAR_PUBLISHED),
            Route::Earlier(route) => self.probe_in(self.earlier.context("no --against")?, *route),
            Route::PublishedReturning => from_outside(
                first.address(),
                task(second, "returning")?,
                RETURNING_PUBLISHED,
            ),
            Route::PublishedLoopback => {
                let probe = Probe::new(Place::Host(first), own(), near()?);
                Ok(probe.published(NEAR_PUBLISHED))
            }
            Route::DockerProxy => {
                let server = Place::container(second, BRIDGED_SERVER)?;
                let probe = Probe::new(Place::Host(second), own(), server);
                Ok(probe.published(DOCKER_PUBLISHED))
            }
            Route::Outward => Ok(plain::outside(task(first, "caller")?)),
            Route::DockerOutward => {
                let client = Place::container(self.docker[0], BRIDGED_CLIENT)?;
                Ok(plain::outside(client))
            }
            Route::DockerBridge => between([second; 2], BRIDGED_CLIENT, BRIDGED_SERVER),
            Route::DockerOverlay => between(self.docker, OVERLAY_CLIENT, OVERLAY_SERVER),
            Route::WireGuard(_) => Ok(through(&wireguard::BARE)),
            Route::FixedTunnel(_) => Ok(through(&wireguard::FIXED)),
            Route::EncryptedTask(_) => {
                encrypted(cluster.address(&cluster.only(ENCRYPTED_FAR)?, ENCRYPTED_NETWORK)?)
            }
            Route::EncryptedVip(_) => encrypted(cluster.vip(ENCRYPTED_FAR, ENCRYPTED_NETWORK)?),
            Route::DockerEncrypted => self.docker_encrypted.clone().map_err(anyhow::Error::msg),
        }
    }
}

fn floating_ip(holder: Host) -> String {
    lab::address(50 + holder.number())
}

/// Starts orchd on two hosts, with all services, containers and the floating IP.
fn create_cluster(hosts @ [first, second]: [Host; 2], encrypts: bool) -> Result<[Host; 2]> {
    lab::on_all(&hosts, |host| lab::start(host, Daemon::Orchd))?;
    lab::form_cluster(&hosts, 1)?;
    create_services(first, second)?;
    if encrypts {
        create_encrypted_services(first, second)?;
    }
    create_containers(second)?;
    let address = |verb| lab::orchctl(first).args(["address", verb, &floating_ip(first)]);
    address("create").ok()?;
    wait::until("the floating IP", secs(30), || {
        address("move").args(["--to", &first.name()]).ok()
    })?;
    Ok(hosts)
}

/// The route from the container `client` to the container `server`. Each of them must be attached
/// to exactly one network, and it must be the same one.
fn between(hosts: [Host; 2], client: &str, server: &str) -> Result<Probe> {
    let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
    Ok(Probe::new(
        Place::container(hosts[0], client)?,
        inspect(hosts[1], server, format)?,
        Place::container(hosts[1], server)?,
    ))
}

/// The route between two plain namespaces through WireGuard.
fn through([client, server]: &[End; 2]) -> Probe {
    Probe::new(
        Place::Namespace(client.inside.to_owned()),
        server.address.to_owned(),
        Place::Namespace(server.inside.to_owned()),
    )
}

fn create_services(first: Host, second: Host) -> Result<()> {
    lab::orchctl(first)
        .words("network create --driver overlay")
        .arg(NETWORK)
        .ok()?;
    let services = [
        ("caller", first, None),
        ("near", first, Some(NEAR_PUBLISHED)),
        ("far", second, Some(FAR_PUBLISHED)),
        ("returning", second, Some(RETURNING_PUBLISHED)),
    ];
    for (name, host, offset) in services {
        let constraint = format!("node.hostname=={}", host.name());
        let published = offset.map(|offset| publish("--publish", offset));
        let returns = format!("orch.endpoint.dsr={}", name == "returning");
        lab::orchctl(first)
            .words("service create --update-monitor 1ms --network")
            .args([NETWORK, "--name", name, "--constraint", &constraint])
            .args(["--label", &returns])
            .args(published.into_iter().flatten())
            .words(SLEEP)
            .ok()?;
    }
    Ok(())
}

/// Makes an encrypted network, and a service on it for each of the two hosts.
fn create_encrypted_services(first: Host, second: Host) -> Result<()> {
    lab::orchctl(first)
        .words("network create --driver overlay --opt encrypted")
        .arg(ENCRYPTED_NETWORK)
        .ok()?;
    for (name, host) in [(ENCRYPTED_CALLER, first), (ENCRYPTED_FAR, second)] {
        let constraint = format!("node.hostname=={}", host.name());
        lab::orchctl(first)
            .args(["service", "create", "--network", ENCRYPTED_NETWORK])
            .args(["--name", name, "--constraint", &constraint])
            .words(SLEEP)
            .ok()?;
    }
    Ok(())
}

/// Starts a client and a server as plain containers on the engine's own bridge. The engine
/// publishes the server's ports.
fn create_containers(host: Host) -> Result<()> {
    create_container(host, BRIDGED_CLIENT, Vec::new())?;
    create_container(host, BRIDGED_SERVER, publish("-p", DOCKER_PUBLISHED))
}

fn create_container(host: Host, name: &str, ports: Vec<String>) -> Result<()> {
    lab::docker(host, Daemon::Engine)
        .args(["run", "--detach", "--name", name])
        .args(ports)
        .words(SLEEP)
        .ok()?;
    Ok(())
}

/// Makes a Docker swarm of two hosts with an encrypted overlay, and returns the route through it.
/// Fails if the overlay carries no traffic.
fn create_encrypted_overlay([manager, worker]: [Host; 2]) -> Result<Probe> {
    create_overlay([manager, worker], "--opt encrypted")?;
    let probe = between([manager, worker], OVERLAY_CLIENT, OVERLAY_SERVER)?;
    measure::ready(&probe, &Route::DockerEncrypted.title())?;
    Ok(probe)
}

/// Makes a Docker swarm of these engines, with the overlay `bench`. `options` are further words for
/// `docker network create`.
pub(super) fn create_swarm(hosts: &[Host], options: &str) -> Result<()> {
    let (&manager, workers) = hosts.split_first().context("a swarm has hosts")?;
    let address = manager.address();
    engine(manager, &format!("swarm init --advertise-addr {address}"))?;
    let token = engine(manager, "swarm join-token --quiet worker")?;
    for &worker in workers {
        engine(
            worker,
            &format!("swarm join --token {} {address}", token.trim()),
        )?;
    }
    let create = format!("network create --driver overlay --attachable {options} {NETWORK}");
    engine(manager, &create).map(drop)
}

fn engine(host: Host, words: &str) -> Result<String> {
    lab::docker(host, Daemon::Engine).words(words).ok()
}

/// Makes a Docker swarm of two engines, with a client on one and a server on the other.
fn create_overlay([manager, worker]: [Host; 2], options: &str) -> Result<()> {
    create_swarm(&[manager, worker], options)?;
    for (host, name) in [(manager, OVERLAY_CLIENT), (worker, OVERLAY_SERVER)] {
        let run = format!("run --detach --name {name} --network {NETWORK} {SLEEP}");
        engine(host, &run)?;
    }
    Ok(())
}

fn publish(flag: &str, offset: u16) -> Vec<String> {
    PORTS
        .into_iter()
        .flat_map(|port| [flag.to_owned(), format!("{}:{port}", port + offset)])
        .collect()
}
