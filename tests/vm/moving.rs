//! A published port moves from a Docker Swarm to orchd and back without a lost request. Docker
//! Swarm needs IPVS for its published ports, and the lab's kernel may lack that.

use std::time::Duration;

use anyhow::{Result, ensure};
use orch_lab::lab::place::Place;
use orch_lab::lab::{CLIENT, address, probe};
use orch_lab::vm::kernel::Release;
use orch_lab::vm::machine::Machines;

use crate::{install, run, step, until};

/// The command that creates the service `web` in Docker Swarm. The service takes a second for each
/// answer, so that some requests are always open, also when the port moves.
const WEB: &str = "docker service create --detach=false --no-resolve-image --name web \
     --replicas 2 --publish 8080:80 busybox:1.35 \
     nc -ll -p 80 -e sh -c 'read line; sleep 1; echo \"$line\"'";
/// Connections per second to each host.
const PACE: u32 = 1;
/// Time limit for an answer. Emulated hosts need far less, even while they start containers.
const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn published_port_moves_from_docker_swarm_to_orchd_and_back_without_a_lost_request() -> Result<()> {
    let machines = Machines::boot(2, Release::Trixie)?;
    install(&machines)?;
    let [first, second] = [1, 2].map(address);
    let begin = format!("docker swarm init --advertise-addr {first}");
    run(&machines, "n1", &begin)?;
    let token = run(&machines, "n1", "docker swarm join-token -q worker")?;
    let join = format!("docker swarm join --token {} {first}:2377", token.trim());
    run(&machines, "n2", &join)?;
    run(&machines, "n1", WEB)?;
    // Repeats `swarm adopt` until it succeeds: emulated hosts need longer to join than the command
    // waits, and each run continues the work of the one before.
    until(&machines, "n1", "orchctl swarm adopt")?;
    let targets = [first, second].map(|host| format!("tcp,{host},8080"));
    for (command, there) in [
        ("orchctl swarm adopt web", "orchctl"),
        ("orchctl swarm adopt --back web", "docker"),
    ] {
        let clients = Place::Namespace(CLIENT.to_owned());
        let load = probe::load_within(&clients, PACE, &targets, LIMIT)?;
        run(&machines, "n1", command)?;
        step("no request was lost", || load.end())?;
        let running = run(&machines, "n1", &format!("{there} service ls"))?;
        ensure!(
            running.contains("2/2"),
            "the service did not move: {running}"
        );
    }
    machines.check_logs(&[])
}
