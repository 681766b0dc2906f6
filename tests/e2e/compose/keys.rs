//! Hooks, runtimes, tuning keys, configs of any kind, port ranges and several host addresses.

use anyhow::{Result, ensure};
use orch_lab::lab::{self, Daemon, Options};
use orch_lab::story::stage::contains;

use super::{compare, project};
use crate::support::harness::in_lab;

#[test]
fn tuning_keys_configs_and_ports_behave_as_under_docker_compose() -> Result<()> {
    compare(&["keys"])
}

#[test]
fn hooks_run_as_under_docker_compose() -> Result<()> {
    compare(&["hooks"])
}

#[test]
fn hooks_run_once_across_a_restart_and_in_drains_and_sleep() -> Result<()> {
    in_lab(Options::swarm(2), |stage| {
        let (n1, n2) = (stage.host(1)?, stage.host(2)?);
        let project = project(n1, "hooks")?;
        let compose = |words: &str| {
            let script = format!("orchctl compose -f cluster.yaml {words} </dev/null");
            stage.typed(n1, &project, &script)
        };
        let await_task = |text: &str| {
            let tasks = "service ps --format {{.Node}}:{{.CurrentState}} hooks_db";
            stage.orchctl_until(n1, tasks, text, |tasks| contains(tasks, &[text]))
        };
        stage.orchctl(n1, "node update --availability pause n1")?;
        let waiting = "! orchctl compose -f cluster.yaml up -d --wait --wait-timeout 5 2>&1";
        stage.typed(n1, &project, waiting)?;
        await_task("n2:Starting")?;
        compose("exec -T db sh -c 'until grep began /notes/all; do sleep 0.1; done'")?;
        n2.kill(Daemon::Orchd)?;
        lab::start(n2, Daemon::Orchd)?;
        stage.orchctl_until(n1, "exec hooks_db.1 touch /notes/go", "n2 is back", |_| {
            Ok(())
        })?;
        await_task("n2:Running")?;

        // The pre_stop hook hangs each time.
        stage.orchctl(n1, "node update --availability active n1")?;
        stage.orchctl(n1, "node update --availability drain n2")?;
        await_task("n1:Running")?;
        compose("up -d --sleep-after 1h")?;
        stage.orchctl(n1, "stack sleep hooks")?;
        stage.orchctl(n1, "stack wake hooks")?;
        await_task("n1:Running")?;
        let notes = compose("exec -T db cat /notes/all")?;
        let expected = "began started stopping began started stopping began started";
        ensure!(notes.split_whitespace().eq(expected.split(' ')), "{notes}");
        Ok(())
    })
}

#[test]
fn runtimes_and_privileged_hooks_need_a_node_that_has_and_allows_them() -> Result<()> {
    in_lab(Options::swarm(1), |stage| {
        let n1 = stage.host(1)?;
        let create = |name: &str, labels: &str| {
            let words = format!("service create -d --init --name {name} --container-label");
            stage.orchctl(n1, &format!("{words} {labels} busybox:1.35 sleep 1d"))
        };
        let hook = r#"[{"command":["ip","link","set","lo","mtu","12345"],"privileged":true}]"#;
        create("hooked", &format!("orch.post-start={hook}"))?;
        create("known", "orch.runtime=runc")?;
        create("unknown", "orch.runtime=missing")?;
        for service in ["hooked", "known"] {
            stage.orchctl_until(n1, &format!("why {service}"), "it waits", |why| {
                contains(why, &["--allow-privileges"])
            })?;
        }
        n1.kill(Daemon::Orchd)?;
        lab::start_with(n1, &["--allow-privileges".to_owned()])?;
        stage.running("known", 1)?;
        stage.running("hooked", 1)?;
        contains(
            &stage.orchctl(n1, "exec hooked.1 cat /sys/class/net/lo/mtu")?,
            &["12345"],
        )?;
        contains(
            &stage.orchctl(n1, "why unknown")?,
            &["lacks the runtime missing", "runc"],
        )
    })
}
