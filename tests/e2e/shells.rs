//! Shells, files and logs of a task on another host, through a manager that does not lead.
//!
//! The managers n1 and n2 have the newest engine, and the worker n3 with the tasks has the oldest.

mod commands;
mod cuts;
mod refusals;
mod without_engine;

use std::time::Duration;

use anyhow::{Result, ensure};
use orch_lab::lab::{self, Daemon, Host, Options};
use orch_lab::story::cluster::Task;
use orch_lab::story::stage::{Stage, contains};
use serde_json::json;
use xtask_base::cmd::Cmd;
use xtask_base::engines::Engine;

use crate::support::group::{await_managers, leader};
use crate::support::harness::in_lab;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/shells");
/// The two command-line clients, which must behave alike.
const CLIENTS: [&str; 2] = ["orchctl", "docker"];

/// The hosts by their roles, and the tasks on the worker.
struct Scene<'a> {
    stage: &'a Stage,
    leader: Host,
    /// The manager that does not lead, to which the clients talk.
    asked: Host,
    worker: Host,
    /// A task that prints 60,000 lines, and then sleeps.
    far: Task,
    /// A shell with a terminal and an open input.
    console: Task,
    /// One task for `orchctl attach` and one for `docker attach`. Each prints lines until SIGUSR1
    /// ends it with code 7.
    tickers: Vec<Task>,
}

#[test]
fn exec_cp_and_logs_reach_a_task_on_a_worker() -> Result<()> {
    in_lab(Options::swarm(2), |stage| {
        let manager = stage.host(1)?;
        let create = "orchctl service create -d --name far --constraint node.role==worker \
                      busybox:1.35 sh -c 'seq 5000; exec sleep 1000000'";
        lab::shell(manager, create).ok()?;
        let task = stage.running("far", 1)?.remove(0);
        stage.orchctl_until(manager, "logs far.1", "the log is complete", |log| {
            ensure!(log.lines().count() == 5000, "{} lines", log.lines().count());
            Ok(())
        })?;
        for client in CLIENTS {
            let name = name_for(client, &task);
            let script = format!(
                "seq 50000 | {client} exec -i {name} sh -c 'cat >/{client}; exit 7'; echo $?
                 {client} cp {name}:/{client} - | tar -xO | wc -l"
            );
            let output = lab::shell(manager, &script).ok()?;
            ensure!(output == "7\n50000\n", "{client}: {output:?}");
        }
        Ok(())
    })
}

#[test]
fn shells_files_and_logs_of_a_task_on_another_host_are_available_through_a_manager() -> Result<()> {
    let (newest, oldest) = (Engine::all()[0], Engine::oldest()[0]);
    let options = Options {
        managers: 2,
        engines: vec![newest, newest, oldest].leak(),
        ..Options::swarm(3)
    };
    in_lab(options, |stage| {
        let scene = Scene::set_up(stage)?;
        let (far, console) = (&*scene.far.container, &*scene.console.container);
        // `crowd.py` opens as many `exec` and `attach` streams as a manager allows. It runs first,
        // because a stream that is still open from another check would count towards that limit.
        scene.python("crowd.py", &[far, console])?;
        for (client, ticker) in CLIENTS.into_iter().zip(&scene.tickers) {
            commands::all(&scene, client, ticker)?;
            let names = [&scene.far, &scene.console].map(|task| name_for(client, task));
            scene.python("terminal.py", &[client, names[0], names[1]])?;
        }
        let other = scene.leader.socket(Daemon::Orchd);
        scene.python(
            "requests_of_programs.py",
            &[far, console, &other.to_string_lossy()],
        )?;
        commands::name_comes_before_the_beginning_of_an_id(&scene)?;
        commands::use_is_logged(&scene)?;
        refusals::worker_reaches_only_its_own_tasks(&scene)?;
        cuts::streams_outlive_an_election(&scene)?;
        without_engine::cluster_is_managed(&scene)?;
        cuts::half_an_input_is_not_applied(&scene)?;
        cuts::streams_fail_when_the_host_is_lost(&scene)?;
        refusals::host_forbids_remote_shells(&scene)
    })
}

/// The argument by which `client` names a task: the task's name for `orchctl`, its container's id
/// for `docker`.
fn name_for<'a>(client: &str, task: &'a Task) -> &'a str {
    match client {
        "orchctl" => &task.name,
        _ => &task.container,
    }
}

impl<'a> Scene<'a> {
    fn set_up(stage: &'a Stage) -> Result<Self> {
        const TICK: &str = "trap 'exit 7' USR1; while :; do echo tick; sleep 0.1; done";
        let (n1, n2, worker) = (stage.host(1)?, stage.host(2)?, stage.host(3)?);
        await_managers(stage, n2, &[n1, n2])?;
        let engine = |words| lab::docker(worker, Daemon::Engine).words(words).ok();
        engine("create --name original busybox:1.35 true")?;
        engine("commit original only-here:1")?;
        for (name, host, replicas, script) in [
            ("far", worker, 1, "seq 60000; exec sleep 1000000"),
            ("console", worker, 1, "exec sh"),
            ("ticker", worker, 2, TICK),
            ("near", n1, 1, "exec sleep 1000000"),
        ] {
            // The services are created by the API, because no flag of `service create` keeps a
            // task's standard input open.
            let is_console = name == "console";
            let spec = json!({
                "Name": name,
                "Mode": {"Replicated": {"Replicas": replicas}},
                "TaskTemplate": {
                    "ContainerSpec": {
                        "Image": if name == "far" { "only-here:1" } else { "busybox:1.35" },
                        "Command": ["sh", "-c", script],
                        "TTY": is_console,
                        "OpenStdin": is_console,
                    },
                    "RestartPolicy": {"Condition": "none"},
                    "Placement": {"Constraints": [format!("node.hostname=={}", host.name())]},
                },
            });
            let (status, answer) = stage
                .cluster
                .api()?
                .post("/services/create", &spec.to_string())?;
            ensure!(status == 201, "{name} is not created: {answer}");
        }
        let leader = leader(stage, n1)?;
        let scene = Self {
            stage,
            leader,
            asked: if leader == n1 { n2 } else { n1 },
            worker,
            far: stage.running("far", 1)?.remove(0),
            console: stage.running("console", 1)?.remove(0),
            tickers: stage.running("ticker", 2)?,
        };
        // Waits until the manager `asked` finds these tasks. It may learn a moment later than n1
        // that they run.
        for task in scene.tickers.iter().chain([&scene.console]) {
            let words = format!("top {}", task.name);
            stage.orchctl_until(scene.asked, &words, "it is found", |output| {
                contains(output, &["PID"])
            })?;
        }
        let words = "logs --tail 1 far.1";
        stage.orchctl_until(scene.asked, words, "the log is complete", |output| {
            contains(output, &["60000"])
        })?;
        Ok(scene)
    }

    /// A command that runs a shell script in which `orchctl` and `docker` use the manager `asked`.
    fn shell(&self, script: &str) -> Cmd {
        lab::shell(self.asked, script)
    }

    /// Runs a program of the folder `shells`, with the same environment as [`Self::shell`].
    fn python(&self, file: &str, arguments: &[&str]) -> Result<()> {
        let python = self.shell(r#"exec /usr/bin/python3 -B "$0" "$@""#);
        let python = python.arg(format!("{SCRIPTS}/{file}")).args(arguments);
        let done = python.limit(Duration::from_secs(120)).ok();
        self.stage.holds(&format!("{file} passes"), done.map(drop))
    }
}
