//! An address that the real BIRD announces to a multipath router, which is the lab's switch.

use std::fs;

use anyhow::{Result, ensure};
use orch_lab::floating::{Clients, Habit};
use orch_lab::lab::host::{cmd_on, set_link};
use orch_lab::lab::{self, CLIENT, Host, Options, SWITCH};
use orch_lab::story::stage::{SOON, Stage};
use xtask_base::wait;

use super::{CREATE, all_survive};
use crate::guide::page::Page;
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;
use crate::volumes::Operator;

const ADDRESS: &str = "203.0.113.50";

fn start_bird(place: &str, config: &str) -> Result<()> {
    let base = format!("{}/bird-{place}", lab::RUN);
    fs::write(format!("{base}.conf"), config)?;
    let start = format!(
        "bird -c {base}.conf -s {base}.ctl </dev/null >{base}.log 2>&1 || ! cat {base}.log"
    );
    cmd_on(place, "sh")?.args(["-c", &start]).ok().map(drop)
}

fn start_routers(stage: &Stage) -> Result<()> {
    let router = lab::switch_address();
    let page = Page::read("floating-ips.md")?;
    let guide = page
        .files
        .iter()
        .filter(|(name, _)| name.as_str() == "bird.conf");
    let guide = String::from_iter(guide.map(|(_, text)| text.as_str()));
    let mut config = "protocol device {}
        protocol kernel { merge paths on; ipv4 { export all; }; }\n"
        .to_owned();
    for host in stage.cluster.hosts() {
        start_bird(&host.name(), &guide)?;
        config += &format!(
            "protocol bgp {{ local as 65000; neighbor {} as 65001; hold time 3; connect delay time 1;
                 ipv4 {{ import all; export none; }}; }}\n",
            host.address()
        );
    }
    start_bird(SWITCH, &config)?;
    let settings = "cd /proc/sys/net/ipv4; echo 1 | tee ip_forward fib_multipath_hash_policy
        echo 0 | tee conf/*/send_redirects";
    cmd_on(SWITCH, "sh")?.args(["-c", settings]).ok()?;
    cmd_on(CLIENT, "ip")?
        .words(&format!("route add {ADDRESS} via {router}"))
        .ok()
        .map(drop)
}

fn next_hops_are(stage: &Stage, hosts: &[Host]) -> Result<()> {
    let routed = wait::until("the routes", SOON, || {
        let shown = stage
            .on(SWITCH, &format!("ip route show {ADDRESS}"))?
            .shown();
        let has = |host: &Host| shown.contains(&format!("via {} ", host.address()));
        ensure!(
            shown.matches("via ").count() == hosts.len() && hosts.iter().all(has),
            "{shown}"
        );
        Ok(())
    });
    stage.holds(&format!("the router has {} next hops", hosts.len()), routed)
}

#[test]
fn connections_survive_when_a_multipath_router_loses_a_next_hop() -> Result<()> {
    let faults = &[Fault::MovedFloatingIp, Fault::CutLink];
    in_lab_with(Options::swarm(3), faults, |stage| {
        let [n1, n2, n3] = [stage.host(1)?, stage.host(2)?, stage.host(3)?];
        let operator = &Operator { stage, manager: n1 };
        start_routers(stage)?;
        operator.run(&format!(
            "orchctl address create --announce route --constraint node.labels.edge!=no {ADDRESS}
             {CREATE} --replicas 4 --constraint node.hostname!=n3 redis:7"
        ))?;
        operator.will_say("orchctl address ls", &["route", "n1, n2, n3", "active"])?;
        next_hops_are(stage, &[n1, n2, n3])?;

        let clients = Clients::connect(ADDRESS, 270, &Habit::ALL)?;
        clients.during(|| {
            set_link(n3, false)?;
            next_hops_are(stage, &[n1, n2])?;
            operator.run("orchctl node update --label-add edge=no n2")?;
            next_hops_are(stage, &[n1])
        })?;
        all_survive(operator, clients, None)?;
        operator.run(&format!("orchctl address rm {ADDRESS}"))?;
        next_hops_are(stage, &[])
    })
}
