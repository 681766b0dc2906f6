//! Docker Engine on hosts whose orchd cannot start, hangs or is missing. The engine must not wait
//! for orchd. Containers that need orchd must start when orchd is back.
//!
//! The three workers are tested at the same time, each with its own list of faults.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use orch_lab::lab::{self, Daemon, Host, Kind, Options, power};
use orch_lab::story::stage::{self, Stage, contains};
use xtask_base::cmd::Output;
use xtask_base::wait::{self, secs};

use super::USAGE_ERROR;
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

/// The exit status that systemd reports for a missing program.
const CANNOT_EXECUTE: u8 = 203;
/// Time limit for a restart of an engine with its containers, or of a whole host. An engine that
/// waits for orchd's driver does not start at all.
const RESTART: Duration = secs(60);
/// Time limit for a `docker` command that does not need orchd's driver. An engine that waits for
/// the driver pauses for 1, 2, 4 and 8 s. The scenario runs alone, so the limit can be far lower.
const COMMAND: Duration = secs(5);
/// Time limit for systemd to show why orchd failed.
const REPORTED: Duration = secs(15);
/// Starts six containers. `box0` to `box3` are on cluster networks, and two of them publish a port
/// of the host. `stopped` is on a cluster network too, and is stopped at once. `alone` is on no
/// cluster network. Their stop signal is KILL, so that the engine need not wait until they end.
const START: &str = "
    set -e
    export DOCKER_HOST=unix:///run/orchd/docker.sock
    run='docker run --detach --stop-signal KILL --restart'
    $run unless-stopped --name alone busybox:1.35 sleep 1000000
    $run unless-stopped --name stopped --network net0 busybox:1.35 sleep 1000000
    docker stop stopped
    for number in 0 1 2 3; do
        case $number in 0 | 1) port=\"--publish 800$number:80\" ;; *) port= ;; esac
        $run always --name box$number --network net$((number % 3)) $port \\
            busybox:1.35 sleep 1000000
    done";
/// Prints the number of running containers on cluster networks, and the names of the other running
/// containers.
const RUNNING: &str = "
    docker ps --format '{{.Names}}' | grep --count box
    docker ps --format '{{.Names}}' | grep --invert-match box";
/// Commands that need no cluster network, but could still wait for orchd. For them, Docker Engine
/// asks plugins of every kind, and so also orchd's network driver, for their capabilities.
const COMMANDS: [&str; 4] = [
    "docker ps",
    "docker volume ls",
    "docker system df",
    "docker run --rm --volume new:/x busybox:1.35 true",
];
/// Commands that must name the cause of a fault: the engine's log, orchd's status and its doctor.
const REPORTS: [&str; 3] = [
    "journalctl --boot --unit docker --output cat",
    "systemctl status --full orchd",
    "orchctl doctor 2>&1",
];

/// A fault of a host's orchd, and its repair.
#[derive(Debug, Clone, Copy)]
struct Trouble {
    begin: &'static str,
    /// The commands that repair the fault.
    end: &'static str,
    /// The text that each command of [`REPORTS`] must show during the fault.
    cause: [&'static str; 3],
}

const WRONG_OPTION: Trouble = Trouble {
    begin: "echo 'ORCHD_OPTS=\"--tick 10s\"' >/etc/default/orchd; systemctl restart orchd",
    end: ": >/etc/default/orchd; systemctl restart orchd",
    cause: ["expected a duration from 10ms to 5s"; 3],
};
const MASKED: Trouble = Trouble {
    begin: "systemctl mask --now orchd",
    end: "systemctl unmask orchd; systemctl start orchd",
    cause: ["systemctl unmask orchd", "masked", "systemctl unmask orchd"],
};
const NO_PROGRAM: Trouble = Trouble {
    begin: "mv /usr/bin/orchd /root; systemctl restart orchd || true",
    end: "mv /root/orchd /usr/bin; systemctl restart orchd",
    cause: [
        "is its program missing?",
        "203/EXEC",
        "is its program missing?",
    ],
};
const DAMAGED_STATE: Trouble = Trouble {
    begin: "
        cd /var/lib/orchd
        cp membership.json /root
        echo '{' >membership.json
        systemctl restart orchd",
    end: "cp /root/membership.json /var/lib/orchd",
    cause: ["membership.json is damaged"; 3],
};
/// The disk is full. orchd runs, but cannot store which container has which address.
const FULL_DISK: Trouble = Trouble {
    begin: "
        systemctl stop orchd
        cp --archive /var/lib/orchd /root/state
        mount -t tmpfs -o size=96m tmpfs /var/lib/orchd
        cp --archive /root/state/. /var/lib/orchd
        systemctl start orchd
        curl --silent --unix-socket /run/orchd/docker.sock http://localhost/_ping
        dd if=/dev/zero of=/var/lib/orchd/filler bs=4k || true",
    end: "rm /var/lib/orchd/filler",
    cause: [
        "No space left on device",
        "Status: \"the disk of /var/lib/orchd is full",
        "the disk of /var/lib/orchd is full",
    ],
};
/// orchd hangs. systemd's watchdog waits an hour, so that the fault lasts until all checks are
/// done. The repair kills orchd, as the watchdog would.
const HANGS: Trouble = Trouble {
    begin: "
        mkdir -p /run/systemd/system/orchd.service.d
        printf '[Service]\\nWatchdogSec=1h\\n' >/run/systemd/system/orchd.service.d/watchdog.conf
        systemctl daemon-reload
        systemctl restart orchd
        curl --silent --unix-socket /run/orchd/docker.sock http://localhost/_ping
        systemctl kill --signal STOP orchd",
    end: "systemctl kill --signal KILL orchd",
    cause: ["it hangs", "orchd hangs", "it hangs"],
};
/// Makes orchd hang with a watchdog that notices this after 10 s, which is sooner than by default.
const HANGS_WITH_WATCHDOG: &str = "
    set -e
    mkdir -p /run/systemd/system/orchd.service.d
    printf '[Service]\\nWatchdogSec=10\\n' >/run/systemd/system/orchd.service.d/watchdog.conf
    systemctl daemon-reload
    systemctl restart orchd
    systemctl kill --signal STOP orchd";

#[test]
fn docker_engine_does_not_wait_for_an_orchd_that_hangs_or_cannot_start() -> Result<()> {
    let options = Options {
        kind: Kind::Full,
        ..Options::swarm(4)
    };
    let faults = &[Fault::LostAddress, Fault::MembershipChange];
    in_lab_with(options, faults, |stage| {
        lab::expect_error("No space left on device")?;
        lab::expect_error("membership.json is damaged")?;
        lab::expect_error("invalid value '10s' for '--tick")?;
        lab::expect_exit(USAGE_ERROR)?;
        lab::expect_exit(CANNOT_EXECUTE)?;
        let n1 = stage.host(1)?;
        for network in ["net0", "net1", "net2"] {
            let create = format!("network create --driver overlay --attachable {network}");
            stage.orchctl(n1, &create)?;
        }
        lab::on_all(&stage.cluster.hosts()[1..], |host| {
            script(host, START)?;
            match host.number() {
                2 => {
                    host.expect_kill()?;
                    passes(stage, host, HANGS, restart)?;
                    passes(stage, host, FULL_DISK, restart)
                }
                3 => {
                    passes(stage, host, WRONG_OPTION, power::reboot)?;
                    watchdog_restarts_orchd(stage, host)?;
                    script(host, WRONG_OPTION.begin)?;
                    let [cause, ..] = WRONG_OPTION.cause;
                    let errors = "journalctl --boot --unit orchd --priority err --output cat";
                    let errors = script(host, errors)?.stdout;
                    stage.says("the journal has it as an error", &errors, &[cause])?;
                    stopped_engine_stays_stopped(stage, host)
                }
                _ => {
                    for trouble in [MASKED, NO_PROGRAM, DAMAGED_STATE] {
                        passes(stage, host, trouble, restart)?;
                    }
                    stage.orchctl(host, "swarm leave")?;
                    script(host, WRONG_OPTION.begin)?;
                    restart(host)?;
                    engine_works(stage, host)
                }
            }
        })
    })
}

/// Causes a fault of a host's orchd, and calls `restart` for the engine or the whole host. The
/// engine must come back in time and work, and the [`REPORTS`] must show the texts in
/// `trouble.cause`. After the repair, all containers that ran before must run again.
fn passes(
    stage: &Stage,
    host: Host,
    trouble: Trouble,
    restart: fn(Host) -> Result<()>,
) -> Result<()> {
    script(host, trouble.begin)?;
    let begun = Instant::now();
    restart(host)?;
    let took = begun.elapsed();
    let claim = format!("{}: the engine is back after {took:?}", host.name());
    let is_quick = took < wait::patient(RESTART);
    stage.holds(&claim, stage::ensure(is_quick, "the engine took too long"))?;
    engine_works(stage, host)?;
    for (command, cause) in REPORTS.into_iter().zip(trouble.cause) {
        // Repeats the command until it shows the cause. While systemd is just starting orchd again,
        // it does not show why the last start failed.
        let named = wait::until("it", REPORTED, || {
            let report = host.cmd("sh")?.args(["-c", command]).limit(secs(60));
            contains(&report.output()?.stdout, &[cause])
        });
        let claim = format!("{}: `{command}` says {cause:?}", host.name());
        stage.holds(&claim, named)?;
    }
    script(host, trouble.end)?;
    let all_run = wait::until("all containers", secs(60), || {
        let running = script(host, RUNNING)?.stdout;
        ensure!(running == "4\nalone\n", "{running}");
        Ok(())
    });
    stage.holds(
        &format!("{}: all containers from before run again", host.name()),
        all_run,
    )
}

fn restart(host: Host) -> Result<()> {
    // Resets systemd's count of starts. Docker's unit allows only three in a minute, and on a fast
    // machine this test makes more.
    script(host, "systemctl reset-failed docker")?;
    script(host, "systemctl restart docker")?;
    host.answers(Daemon::Engine)
}

/// Checks that systemd's watchdog ends an orchd that hangs, and that the next one answers.
fn watchdog_restarts_orchd(stage: &Stage, host: Host) -> Result<()> {
    host.expect_kill()?;
    script(host, HANGS_WITH_WATCHDOG)?;
    let ended = wait::until("the watchdog", secs(60), || {
        let log = script(host, "journalctl --boot --unit orchd --output cat")?;
        contains(&log.stdout, &["Failed with result 'watchdog'"])
    });
    stage.holds("the watchdog ends an orchd that hangs", ended)?;
    host.answers(Daemon::Orchd)
}

/// Stops the engine of a host whose orchd fails at each start, and checks that systemd's next
/// attempts to start orchd do not start the engine.
fn stopped_engine_stays_stopped(stage: &Stage, host: Host) -> Result<()> {
    let attempts = || -> Result<u32> {
        let shown = script(host, "systemctl show --property NRestarts --value orchd")?;
        Ok(shown.stdout.trim().parse()?)
    };
    script(host, "systemctl stop docker.socket docker.service")?;
    let before = attempts()?;
    wait::until("two more starts of orchd", secs(30), || {
        stage::ensure(attempts()? >= before + 2, "systemd has not tried yet")
    })?;
    let state = script(host, "systemctl show --property ActiveState docker")?.stdout;
    stage.says("a stopped engine stays stopped", &state, &["=inactive"])
}

/// Checks that the engine runs the container that needs no orchd, and answers quickly.
fn engine_works(stage: &Stage, host: Host) -> Result<()> {
    let running = script(host, "docker ps --format '{{.Names}}'")?.stdout;
    let name = host.name();
    stage.says(
        &format!("{name}: a container runs without orchd"),
        &running,
        &["alone"],
    )?;
    for command in COMMANDS {
        let took = script(host, command)?.took;
        let is_quick = took < wait::patient(COMMAND);
        let verdict = stage::ensure(is_quick, "the command took too long");
        stage.holds(&format!("{name}: `{command}` took {took:?}"), verdict)?;
    }
    Ok(())
}

/// Runs a script on a host; it must succeed.
fn script(host: Host, script: &str) -> Result<Output> {
    let output = host
        .cmd("sh")?
        .args(["-c", script])
        .limit(secs(120))
        .output()?;
    ensure!(output.success(), "{script}: {}", output.shown());
    Ok(output)
}
