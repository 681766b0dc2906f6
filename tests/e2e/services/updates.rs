//! Updates of services while clients continue to connect to them.

use std::time::{Duration, Instant};

use anyhow::Result;
use orch_lab::lab::place::Place;
use orch_lab::lab::{self, CLIENT, Daemon, probe};
use orch_lab::story::stage::{Stage, ensure};
use xtask_base::cmd::Output;
use xtask_base::wait::secs;

use crate::support::harness::in_swarm;

/// Connections per second that clients open during updates to each of three targets: two services
/// by name, and one published port. That makes about 200 in all.
const PACE: u32 = 67;
/// Least time for which one call of `update_under_load` repeats its updates.
const LOADED: Duration = secs(18);
/// The least number of connections that the clients must make in one call of `update_under_load`.
const ASKED: u64 = 3_500;
/// A server with a health check. Without one, a task counts as running before its server listens.
const SERVER: [&str; 4] = [
    "--health-interval=1s",
    "--health-cmd",
    "redis-cli ping",
    "redis:7",
];
/// A small subnet, with 32 addresses instead of the usual 256. So a few containers are enough to
/// use every address several times.
const SUBNET: &str = "10.99.0.0/27";
const CREATE: &str = "service create --no-resolve-image --network front";

#[test]
fn updates_of_services_with_a_health_check_lose_no_short_request() -> Result<()> {
    in_swarm(2, |stage| {
        deploy(stage)?;
        update_under_load(stage, "stop-first")?;
        update_under_load(stage, "start-first")
    })
}

/// Connections may fail if anything is still stored for the earlier use of an address.
#[test]
fn updates_lose_no_request_when_tasks_get_addresses_that_others_had() -> Result<()> {
    in_swarm(2, |stage| {
        deploy(stage)?;
        update_under_load(stage, "stop-first")?;
        use_all_addresses(stage)?;
        update_under_load(stage, "stop-first")?;
        update_under_load(stage, "start-first")
    })
}

fn deploy(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    let network = format!("network create -d overlay --subnet {SUBNET} front");
    stage.orchctl(n1, &network)?;
    let servers = "--replicas 4 --stop-grace-period 5s --update-monitor 1s";
    for how in [
        "--name vip --publish 8080:6379",
        "--name names --endpoint-mode dnsrr",
    ] {
        let create = format!("{CREATE} --detach {servers} {how}");
        lab::orchctl(n1).words(&create).args(SERVER).ok()?;
    }
    let client = format!("{CREATE} --name client busybox:1.35 sleep 1000000");
    stage.orchctl(n1, &client)?;
    stage.running("vip", 4)?;
    stage.running("names", 4)?;
    stage.running("client", 1).map(drop)
}

/// Runs twice as many containers on the network as it has addresses. Addresses are assigned in
/// turn, so each is used several times.
fn use_all_addresses(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    let many = "--name many --mode replicated-job --replicas 64 --max-concurrent 10 --quiet";
    let create = lab::orchctl(n1).words(&format!("{CREATE} {many} busybox:1.35 true"));
    let done = create.limit(secs(900)).ok().map(drop);
    stage.holds("64 containers ran on the network", done)?;
    stage.orchctl(n1, "service rm many")?;
    for &host in stage.cluster.hosts() {
        let left = "ps --all --quiet --filter name=many";
        let list = || Ok(lab::docker(host, Daemon::Engine).words(left));
        let none = |output: &Output| ensure(output.shown().is_empty(), "some are left");
        stage.until(&host.name(), "no container of the job is left", list, none)?;
    }
    Ok(())
}

/// Updates the services `vip` and `names` in turn, with this `--update-order`, for at least
/// [`LOADED`]. Clients connect to them meanwhile, and no request may fail.
fn update_under_load(stage: &Stage, order: &str) -> Result<()> {
    let client = stage.cluster.only("client")?;
    let inside = Place::container(stage.cluster.host_of(&client)?, &client.container)?;
    let by_name = ["tcp,vip,6379", "tcp,names,6379"].map(str::to_owned);
    let published = [format!("tcp,{},8080", stage.host(2)?.address())];
    let near = probe::load(&inside, PACE, &by_name)?;
    let far = probe::load(&Place::Namespace(CLIENT.to_owned()), PACE, &published)?;
    let began = Instant::now();
    while began.elapsed() < LOADED {
        for service in ["vip", "names"] {
            let update = format!("service update --force --update-order {order} {service}");
            stage.orchctl(stage.host(1)?, &format!("{update} --no-resolve-image"))?;
        }
    }
    let asked = stage.holds(
        &format!("every request during {order} updates was answered"),
        near.end().and_then(|near| Ok(near + far.end()?)),
    )?;
    ensure(asked >= ASKED, format!("only {asked} requests"))
}
