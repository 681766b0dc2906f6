//! A project's ports on public addresses: who reaches them, and what is refused.

use anyhow::Result;
use orch_ebpf_common::DropReason;
use orch_lab::lab::projects::Project;
use orch_lab::lab::{CLIENT, Options, host};
use orch_lab::story::stage::ensure;

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const PROJECT: &str = "tests/e2e/networking/exposure";
const UP: &str = "orchctl compose up -d --wait";

#[test]
fn project_opens_only_what_its_file_asks_for_and_respects_the_hosts_rules() -> Result<()> {
    let faults = [Fault::Drops(DropReason::SourceDenied)];
    in_lab_with(Options::swarm(2).public(), &faults, |stage| {
        let (n1, n2) = (stage.host(1)?, stage.host(2)?);
        let project = Project::copy(n1, PROJECT)?;
        let output = stage.typed(n1, &project, UP)?;
        let notices = ["port 6379 is closed", "only internal networks"];
        stage.says("it names the closed ports", &output, &notices)?;

        let (v4, v6) = (n2.address(), n2.address6());
        let in_force = format!(
            "for at in 127.0.0.1 ::1 {v4}; do timeout 30 sh -c \
             \"until redis-cli -h $at ping | grep PONG; do sleep 1; done\" || exit 1; done"
        );
        stage.typed(n1, &project, &in_force)?;
        let v6 = format!("[{v6}]");
        for (address, port, is_open) in [
            (&v4, 8080, true),
            (&v6, 8081, true),
            (&v6, 8080, false),
            (&v4, 8082, false),
            (&v4, 6379, false),
            (&v6, 6379, false),
        ] {
            let curl = format!("-s -m 3 -o /dev/null -w %{{num_connects}} http://{address}:{port}");
            let asked = host::cmd_on(CLIENT, "curl")?.words(&curl).output()?;
            stage.holds(
                &format!("{address}:{port} is open to a client: {is_open}"),
                ensure((asked.stdout.trim() == "1") == is_open, asked.shown()),
            )?;
        }

        let rule = "iptables-nft -N DOCKER-USER; iptables-nft -I DOCKER-USER -i eth9 -j DROP";
        n2.cmd("sh")?.args(["-c", rule]).ok()?;
        stage.typed(n1, &project, UP)?;
        let output = stage.typed(n1, &project, &format!("! WEB_PORT=8090 {UP}"))?;
        stage.says("a new port is refused", &output, &["rules of n2"])?;
        stage.orchctl(n1, "swarm update --bypass-firewall")?;
        let accepted = format!("WEB_PORT=8090 {UP}");
        stage.typed(n1, &project, &accepted).map(drop)
    })
}
