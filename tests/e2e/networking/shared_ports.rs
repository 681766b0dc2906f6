//! A container uses one source port for a task and for the virtual address of its service. The
//! daemon must find the container's network namespace for that, when the engine has made it.

use anyhow::{Result, ensure};
use orch_lab::lab::Options;
use orch_lab::lab::place::Place;

use crate::support::harness::in_lab;

/// Has a line echoed on a direct connection, then on one to the virtual address, and then on the
/// direct one again. Prints the three answers.
const TALK: &str = "mkfifo /answered
    { echo first; cat /answered; echo second | nc echo 7 >/by-vip; echo third; } |
    timeout 20 nc tasks.echo 7 |
    { read first; : >/answered; read third; echo $first $(cat /by-vip) $third; }";

#[test]
fn direct_connection_of_a_container_survives_one_from_the_same_port_to_the_vip() -> Result<()> {
    in_lab(Options::swarm(1), |stage| {
        let n1 = stage.host(1)?;
        stage.orchctl(n1, "network create --driver overlay net")?;
        let create = "service create --network net --name";
        stage.orchctl(
            n1,
            &format!("{create} echo busybox:1.35 nc -ll -p 7 -e cat"),
        )?;
        stage.orchctl(n1, &format!("{create} client busybox:1.35 sleep 1000000"))?;
        let client = stage.running("client", 1)?.remove(0);
        stage.inside_until(&client, "ping -c 1 echo", "the service answers", |output| {
            ensure!(output.success(), "{}", output.shown());
            Ok(())
        })?;
        // Not with `--sysctl`, because the engine's resolver would take the only port.
        let one_port = "echo 40000 40000 >/proc/sys/net/ipv4/ip_local_port_range";
        let shell = Place::container(n1, &client.container)?.cmd("sh")?;
        shell.args(["-c", one_port]).ok()?;

        let talked = stage.script(&client, TALK)?;
        let claim = "both connections work";
        stage.says(claim, &talked.stdout, &["first second third"])
    })
}
