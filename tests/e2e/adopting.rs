//! orchd takes over the services of a running Docker Swarm, which are a web shop, and gives one of
//! them back. Meanwhile, a customer places orders all the time, and none may be lost.

use std::collections::BTreeSet;

use anyhow::Result;
use orch_lab::lab::place::Place;
use orch_lab::lab::probe::{self, Load};
use orch_lab::lab::{CLIENT, Daemon, Options};
use orch_lab::story::stage::{SOON, Stage, ensure};
use xtask_base::wait;

use crate::guide::reader::Reader;
use crate::support::harness::in_watched_lab;

const HOSTS: [&str; 3] = ["n1", "n2", "n3"];
const FILES: [(&str, &str); 4] = [
    ("shop.yml", include_str!("adopting/shop.yml")),
    ("order.sh", include_str!("adopting/order.sh")),
    ("worker.sh", include_str!("adopting/worker.sh")),
    ("customer.sh", include_str!("adopting/customer.sh")),
];
/// Moves the web server from the Swarm to orchd. The first seven runs of the command are killed
/// after 1 to 4 seconds, and each run continues the move. The loop ends when the Swarm no longer
/// has the web server.
const INTERRUPTED: &str = "for seconds in 1 1 2 2 3 3 4 300; do \
    timeout -s KILL $seconds orchctl swarm adopt shop_web; \
    [ -z \"$(docker service ls -q -f name=shop_web)\" ] && break; done";
/// Creates a job in the Swarm that pings the shop's queue. If the ping fails, the job runs again.
/// It ends half a second after a successful ping.
const LATE: &str = "docker service create --detach=false --no-resolve-image \
    --mode replicated-job --restart-delay 1s --network shop_front --name late redis:7 \
    sh -c 'redis-cli -e -h queue ping && sleep 0.5'";
/// Connections per second that the test opens to its web server, while that service moves between
/// Docker Swarm and orchd.
const PACE: u32 = 50;
/// Number of new orders that the shop must accept each time the test checks that it still works.
const ORDERS: usize = 3;
const ACCEPTED: &str = "docker logs customer";
const ROWS: &str = "docker exec $(docker ps -q -f name=shop_worker | head -n 1) \
    sh -c 'REDISCLI_AUTH=$(cat /run/secrets/key) redis-cli -e -h db smembers rows'";
/// Lists the containers that Docker Swarm has created on a host.
const CONTAINERS: &str = "docker ps -a --format '{{.Names}} {{.Status}}' \
    -f label=com.docker.swarm.node.id=$(docker info -f '{{.Swarm.NodeID}}')";

/// Runs command lines on n1, a manager of the Swarm, as a user types them.
struct Terminal<'a> {
    stage: &'a Stage,
    reader: &'a Reader,
}

impl Terminal<'_> {
    fn run(&self, line: &str) -> Result<String> {
        let output = self.reader.shell("n1", line)?.ok();
        self.stage.holds(line, output)
    }

    fn says(&self, claim: &str, line: &str, wanted: &[&str]) -> Result<()> {
        self.stage.says(claim, &self.run(line)?, wanted)
    }

    fn has_none(&self, claim: &str, list: &str) -> Result<()> {
        let left = self.run(list)?;
        self.stage
            .holds(claim, ensure(left.trim().is_empty(), left))
    }

    /// Waits until the shop has accepted [`ORDERS`] more orders. Each order that it has ever
    /// accepted must be in its database. `claim` names this check in the test's output.
    fn sells(&self, claim: &str) -> Result<()> {
        let orders = |line: &str| -> Result<BTreeSet<String>> {
            let output = self.reader.shell("n1", line)?.ok()?;
            Ok(output.lines().map(str::to_owned).collect())
        };
        let before = orders(ACCEPTED)?.len();
        let sold = wait::until("its orders", SOON, || {
            let accepted = orders(ACCEPTED)?;
            let rows = orders(ROWS)?;
            let lost: Vec<&String> = accepted.difference(&rows).collect();
            ensure(lost.is_empty(), format!("no rows: {lost:?}"))?;
            let new = accepted.len() - before;
            ensure(new >= ORDERS, format!("only {new} new orders"))
        });
        self.stage.holds(claim, sold)
    }
}

#[test]
fn sample_shop_moves_from_docker_swarm_without_a_lost_order_and_a_service_can_move_back()
-> Result<()> {
    let options = Options::daemons(HOSTS.len().try_into()?);
    in_watched_lab(options, |stage, watch| {
        // Allows that packets to killed tasks are dropped: when a service moves back to the Swarm,
        // orchd kills its tasks if they ignore their stop signal. Other checks count lost requests
        // and orders.
        watch.expect_killed_tasks();
        let reader = &Reader::new(stage.cluster.hosts())?;
        let terminal = Terminal { stage, reader };
        swarm_with_a_shop(&terminal)?;
        let planned = [
            "becomes a manager of orchd's cluster",
            "joins orchd's cluster",
            "is copied",
            "stops, and starts again there: it writes to shop_rows; down for about ",
            "moves without an interruption; runs twice for about ",
        ];
        let plan = "orchctl swarm adopt --plan";
        terminal.says("the plan names what will happen", plan, &planned)?;

        let clients = clients_of_the_web_server(&terminal)?;
        terminal.run(INTERRUPTED)?;
        terminal.sells("the web server reaches the queue, which is still in the Swarm")?;
        terminal.run("orchctl swarm adopt --back shop_web")?;
        let list = "docker service ls --format '{{.Name}} {{.Replicas}}'";
        terminal.says("the Swarm has it again", list, &["shop_web 2/2"])?;
        what_does_not_run_goes_back(&terminal)?;
        no_service_gets_another_secret(&terminal)?;
        terminal.run("orchctl swarm adopt --all")?;
        let claim = "a container on the Swarm's network has always found the web server";
        stage.holds(claim, clients.end())?;
        terminal.sells("no order is lost")?;

        terminal.run(LATE)?;
        terminal.run("docker service rm late")?;
        let ask = format!("curl -sI http://{}:8080/", stage.host(2)?.address());
        let answer = reader.shell(CLIENT, &ask)?.ok()?;
        stage.says("its published port answers", &answer, &["HTTP/1.1"])?;
        let status = "orchctl swarm adopt --status";
        terminal.says(
            "the status lists the moved services",
            status,
            &["has moved"],
        )?;
        a_service_of_the_same_name_is_left_alone(&terminal)?;
        an_encrypted_network_stays_encrypted(&terminal)?;
        nothing_is_left_of_the_swarm(&terminal)?;
        // Checks that orchd has not logged the repair of a route. The encrypted network that it
        // took over from Docker Swarm reuses a removed network's subnet, but its route counts as
        // new.
        let log = std::fs::read_to_string(stage.host(1)?.log(Daemon::Orchd))?;
        let is_clean = ensure(!log.contains("restored=\"route"), "a route was put back");
        stage.holds("the route of a new network is no repair", is_clean)?;
        Ok(())
    })
}

/// Makes a Swarm of all hosts, and deploys the shop there.
fn swarm_with_a_shop(terminal: &Terminal<'_>) -> Result<()> {
    let address = terminal.stage.host(1)?.address();
    terminal.run(&format!("docker swarm init --advertise-addr {address}"))?;
    let token = terminal.run("docker swarm join-token -q worker")?;
    let join = format!("docker swarm join --token {} {address}:2377", token.trim());
    for host in &HOSTS[1..] {
        terminal.reader.shell(host, &join)?.ok()?;
    }
    for (name, text) in FILES {
        terminal.reader.write(name, text)?;
    }
    terminal.run("printf hunter2 | docker secret create key -")?;
    terminal.run("docker stack deploy --detach=false -c shop.yml shop")?;
    terminal.run(
        "docker run -d --name customer --network shop_front busybox:1.35 sh -c \"$(cat customer.sh)\"",
    )?;
    terminal.sells("there is a Swarm with a shop")
}

/// Opens connections to the web server all the time, from a container on a network of the Swarm.
/// Uses the addresses of the tasks, because the virtual addresses of Docker Swarm need IPVS, which
/// the test machine may lack.
fn clients_of_the_web_server(terminal: &Terminal<'_>) -> Result<Load> {
    let customer = Place::container(terminal.stage.host(1)?, "customer")?;
    probe::load(&customer, PACE, &["tcp,tasks.web,80".to_owned()])
}

fn a_service_of_the_same_name_is_left_alone(terminal: &Terminal<'_>) -> Result<()> {
    terminal.run("docker service create -d --replicas 0 --no-resolve-image --name shop_web web")?;
    let refused = "! orchctl swarm adopt shop_web 2>&1";
    let why = ["another service has that name there"];
    terminal.says("a service is not moved if its name is taken", refused, &why)?;
    terminal.stage.running("shop_web", 2)?;
    terminal.run("docker service rm shop_web")?;
    Ok(())
}

/// Checks that an adopted network stays encrypted. Docker encrypts with any value of the option
/// `encrypted`, even `false`. No task uses the network, because Docker would need the kernel's
/// IPsec for that, which the test machine may lack.
fn an_encrypted_network_stays_encrypted(terminal: &Terminal<'_>) -> Result<()> {
    terminal.run("docker network create -d overlay --opt encrypted=false vault")?;
    terminal.run("orchctl network create -d overlay vault")?;
    let refused = "! orchctl swarm adopt 2>&1";
    let why = ["the network vault is encrypted in the Swarm, but not in orchd"];
    terminal.says("a plain network is not taken as the copy", refused, &why)?;
    terminal.run("orchctl network rm vault && orchctl swarm adopt")?;
    let options = "orchctl network inspect --format '{{json .Options}}' vault";
    terminal.says("the copy is encrypted", options, &[r#""encrypted":"true""#])
}

fn what_does_not_run_goes_back(terminal: &Terminal<'_>) -> Result<()> {
    let set = |availability| {
        let hosts = HOSTS.join(" ");
        terminal.run(&format!(
            "for n in {hosts}; do orchctl node update --availability {availability} $n; done"
        ))
    };
    set("pause")?;
    let failed = "! orchctl swarm adopt --wait-timeout 2s --all 2>&1";
    let why = ["Rolling back to the Swarm", "nothing has moved"];
    terminal.says(
        "services that do not start in orchd go back to the Swarm",
        failed,
        &why,
    )?;
    set("active")?;
    terminal.sells("no order is lost by the failed move")
}

fn no_service_gets_another_secret(terminal: &Terminal<'_>) -> Result<()> {
    terminal.run("printf other | orchctl secret update --data - key")?;
    let plan = "orchctl swarm adopt --plan";
    let doubt = ["only if key has the same content there"];
    terminal.says("the plan warns that the secret may differ", plan, &doubt)?;
    let refused = "! orchctl swarm adopt shop_db 2>&1";
    let why = ["the secret key", "has different content"];
    terminal.says(
        "a service is not moved to a secret with other content",
        refused,
        &why,
    )?;
    terminal.run("printf hunter2 | orchctl secret update --data - key")?;
    Ok(())
}

fn nothing_is_left_of_the_swarm(terminal: &Terminal<'_>) -> Result<()> {
    terminal.has_none("the Swarm runs nothing", "docker service ls -q")?;
    terminal.run("docker stop customer && docker rm customer")?;
    for host in HOSTS.iter().rev() {
        let type_in = |line: &str| terminal.reader.shell(host, line)?.ok();
        // Waits until the Swarm's containers on this host are gone. An engine that leaves the Swarm
        // earlier keeps the containers that it has not removed yet.
        let ended = wait::until("the removal of the Swarm's containers", SOON, || {
            let left = type_in(CONTAINERS)?;
            ensure(left.is_empty(), left)
        });
        let claim = format!("no container of the Swarm is left on {host}");
        terminal.stage.holds(&claim, ended)?;
        type_in("docker swarm leave --force")?;
        type_in("docker network rm docker_gwbridge")?;
        let networks = type_in("docker network ls --format '{{.Driver}} {{.Scope}}'")?;
        let networks: BTreeSet<&str> = networks.lines().collect();
        let own = ["bridge local", "host local", "null local", "orchd local"].into();
        let claim = format!("no network of the Swarm is left on {host}");
        let left = ensure(networks == own, format!("{networks:?}"));
        terminal.stage.holds(&claim, left)?;
    }
    terminal.stage.running("shop_web", 2)?;
    let running = terminal.stage.host(1)?.running(Daemon::Orchd);
    terminal
        .stage
        .holds("orchd keeps running", ensure(running, "it does not run"))
}
