//! An address that a hook moves. The cloud is the client's route to it.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Result, ensure};
use orch_lab::floating::{Clients, Habit};
use orch_lab::lab::{self, CLIENT, Daemon, Host, Options};
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait;

use super::{CREATE, all_survive, holder};
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;
use crate::volumes::Operator;

const ADDRESS: &str = "203.0.113.50";

/// The command with which the cloud moves the address to a host.
fn acquire(host: Host) -> String {
    format!(
        "ip -n {} route replace {ADDRESS} via {}",
        lab::netns(CLIENT),
        host.address()
    )
}

fn set_hook(host: Host, script: &str) -> Result<()> {
    let path = host.path("/run/hook.new")?;
    fs::write(
        &path,
        format!("#!/bin/sh\n[ \"$*\" = 'acquire {ADDRESS}' ] || exit 9\n{script}\n"),
    )?;
    fs::set_permissions(&path, Permissions::from_mode(0o755))?;
    Ok(fs::rename(path, host.path("/run/hook")?)?)
}

fn cloud_routes_to(stage: &Stage, host: Host) -> Result<()> {
    let routes = || {
        contains(
            &stage.on(CLIENT, "ip route")?.shown(),
            &[&format!("{ADDRESS} via {} ", host.address())],
        )
    };
    stage.holds(
        &format!("the cloud routes to {}", host.name()),
        wait::until("it", SOON, routes),
    )
}

#[test]
fn address_stays_reachable_when_a_hook_fails_hangs_or_succeeds_late() -> Result<()> {
    in_lab_with(Options::swarm(3), &[Fault::MovedFloatingIp], |stage| {
        let [n1, n2, n3] = [stage.host(1)?, stage.host(2)?, stage.host(3)?];
        let operator = &Operator { stage, manager: n1 };
        let warnings = ["runs orchd without --address-hook", "needs a quorum"];
        operator.says(
            &format!("orchctl address create --announce hook {ADDRESS}"),
            &warnings,
        )?;
        operator.run(&format!("{CREATE} --replicas 3 redis:7"))?;
        for host in [n2, n3, n1] {
            set_hook(host, &acquire(host))?;
            host.kill(Daemon::Orchd)?;
            let options = ["--address-hook=/run/hook", "--address-hook-timeout=1s"];
            lab::start_with(host, &options.map(str::to_owned))?;
            holder(operator, ADDRESS, &[n2])?;
        }
        let clients = Clients::connect(ADDRESS, 90, &Habit::ALL)?;
        // A node that has restarted reports a moment later that it has a hook.
        let move_to = |host: Host, wanted: &str| {
            operator.will_say(
                &format!("orchctl address move {ADDRESS} --to {}", host.name()),
                &[wanted],
            )
        };
        clients.during(|| {
            set_hook(
                n1,
                "echo starting >&2; echo the token has expired >&2; exit 3",
            )?;
            move_to(
                n1,
                "the hook on n1 failed: the token has expired (exit status: 3)",
            )?;
            holder(operator, ADDRESS, &[n2])?;
            move_to(n1, "n1 has a failing hook")?;

            set_hook(n3, "sleep 1234 & sleep 1234")?;
            move_to(n3, "the hook on n3 failed: timed out after 1s")?;
            set_hook(n3, &acquire(n3))?;
            holder(operator, ADDRESS, &[n3])?;
            let left = n3.cmd("ps")?.arg("ax").ok()?;
            ensure!(!left.contains("sleep 1234"), "a hook still runs: {left}");

            // A call of the previous holder takes effect late.
            n2.cmd("sh")?.args(["-c", &acquire(n2)]).ok()?;
            cloud_routes_to(stage, n3)
        })?;
        all_survive(operator, clients, None)?;
        operator.says(&format!("orchctl address rm {ADDRESS}"), &[ADDRESS])
    })
}
