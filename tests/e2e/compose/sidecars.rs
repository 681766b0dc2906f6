//! Services that share the namespaces of another service, or of their node.

use anyhow::{Result, ensure};
use orch_lab::lab::projects::Project;
use orch_lab::lab::wiring::nebula::NEBULA;
use orch_lab::lab::{self, Daemon, Host, Options};
use orch_lab::story::stage::{Stage, contains};
use xtask_base::cmd::Output;

use super::{compare, project};
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const PRELUDE: &str = "exec </dev/null; export COMPOSE_FILE=tunnel.yaml";
const APP: &str = "orchctl compose exec -T app";

#[test]
fn sidecars_behave_as_under_docker_compose() -> Result<()> {
    compare(&["sidecars"])
}

/// The project `tunnel`. The office stays on the manager, and the VPN's client begins on n2.
struct Scene<'a> {
    stage: &'a Stage,
    manager: Host,
    worker: Host,
    project: Project,
}

#[test]
fn sidecar_stays_behind_its_vpn_through_crashes_and_a_drain() -> Result<()> {
    NEBULA.prepare()?;
    let faults = &[Fault::MissingTasks, Fault::PolicyDenials];
    in_lab_with(Options::swarm(2), faults, |stage| {
        let (manager, worker) = (stage.host(1)?, stage.host(2)?);
        let scene = Scene {
            stage,
            manager,
            worker,
            project: project(manager, "tunnel")?,
        };
        scene.deploy()?;
        scene.policy_of_the_owner_applies()?;
        scene.crash_without_a_manager()?;
        scene.restart_engine()?;
        scene.drain()?;
        scene.stop_and_start_the_owner()?;
        scene.typed(". ./monitor.sh").map(drop)
    })
}

fn allow_privileges(host: Host) -> Result<()> {
    lab::start_with(host, &["--allow-privileges".to_owned()])
}

impl Scene<'_> {
    fn typed(&self, script: &str) -> Result<String> {
        self.stage
            .typed(self.manager, &self.project, &format!("{PRELUDE}; {script}"))
    }

    fn await_output(&self, script: &str, wanted: &str) -> Result<()> {
        let command = || self.project.shell(&format!("{PRELUDE}; {script}"));
        let check = |output: &Output| contains(&output.shown(), &[wanted]);
        self.stage.until("n1", wanted, command, check).map(drop)
    }

    /// Waits until the sidecar runs on this node, sends through the tunnel, and answers on its
    /// owner's published port from its owner's namespace.
    fn await_tunnel(&self, node: &str) -> Result<()> {
        let tasks =
            "orchctl service ps -f desired-state=running --format {{.Node}}:{{.CurrentState}}";
        self.await_output(&format!("{tasks} tunnel_app"), &format!("{node}:Running"))?;
        let fetch = format!("{APP} timeout 2 wget -qO- 100.96.0.1/cgi-bin/peer");
        self.await_output(&fetch, "from 100.96.0.2")?;
        let own = self.typed("orchctl compose exec -T vpn readlink /proc/self/ns/net")?;
        self.await_output("curl -sS -m 2 127.0.0.1:8162/net", own.trim())
    }

    fn deploy(&self) -> Result<()> {
        for host in [self.worker, self.manager] {
            NEBULA.import_into(host)?;
            host.end(Daemon::Orchd, "TERM")?;
            allow_privileges(host)?;
        }
        self.await_output("orchctl node ls | grep -c Ready", "2")?;
        self.typed(
            ". ./keys.sh
            orchctl node update --availability pause n2
            orchctl compose up -d intranet stranger
            orchctl node update --availability active n2
            orchctl node update --availability pause n1
            orchctl compose up -d app
            orchctl node update --availability active n1",
        )?;
        self.await_tunnel("n2")?;
        self.typed(&format!("{APP} sh -c 'echo kept >/data/note'"))
            .map(drop)
    }

    fn policy_of_the_owner_applies(&self) -> Result<()> {
        let fetch = "timeout 5 wget -qO- stranger/cgi-bin/peer";
        self.await_output(
            &format!("orchctl compose exec -T intranet {fetch}"),
            "from ",
        )?;
        let check = self.typed("! orchctl policy check tunnel_app stranger:80")?;
        contains(&check, &["orch.policy.to", "tunnel_vpn"])?;
        for source in ["tunnel_app", "tunnel_app.1"] {
            let trace = self.typed(&format!("orchctl net trace {source} stranger:80 || true"))?;
            contains(&trace, &["orch.policy.to", "tunnel_vpn"])?;
        }
        let denied = self.typed(&format!("! {APP} {fetch}"))?;
        self.stage
            .says("the sidecar is refused", &denied, &["can't connect"])
    }

    fn containers(&self, service: &str) -> Result<String> {
        let filter = format!("label=com.docker.swarm.service.name=tunnel_{service}");
        let listed = self
            .stage
            .engine(self.worker, &["ps", "-q", "-f", &filter])?;
        ensure!(listed.success(), "{}", listed.shown());
        Ok(listed.stdout.trim().to_owned())
    }

    fn crash_without_a_manager(&self) -> Result<()> {
        let (owner, sidecar) = (self.containers("vpn")?, self.containers("app")?);
        // By this, the node knows which owners must keep their packet rules.
        let mode = ["inspect", "-f", "{{.HostConfig.NetworkMode}}", &sidecar];
        contains(
            &self.stage.engine(self.worker, &mode)?.stdout,
            &[&format!("container:{owner}")],
        )?;
        self.manager.end(Daemon::Orchd, "TERM")?;
        self.stage.engine(self.worker, &["kill", &owner])?;
        let inspect = || {
            let docker = lab::docker(self.worker, Daemon::Engine);
            Ok(docker.words("inspect -f {{.State.Status}}").arg(&sidecar))
        };
        self.stage
            .until("n2", "the node stops the sidecar", inspect, |output| {
                contains(&output.stdout, &["exited"])
            })?;
        allow_privileges(self.manager)?;
        self.await_tunnel("n2")
    }

    fn restart_engine(&self) -> Result<()> {
        let old = self.containers("app")?;
        self.worker.end(Daemon::Engine, "TERM")?;
        lab::start(self.worker, Daemon::Engine)?;
        self.await_tunnel("n2")?;
        ensure!(
            self.containers("app")? == old,
            "the sidecar has lost its container"
        );
        Ok(())
    }

    fn drain(&self) -> Result<()> {
        self.typed("orchctl node update --availability drain n2")?;
        self.await_tunnel("n1")?;
        self.await_output(&format!("{APP} cat /data/note"), "kept")
    }

    fn stop_and_start_the_owner(&self) -> Result<()> {
        self.typed("orchctl compose stop vpn")?;
        self.await_output("orchctl why tunnel_app", "waiting for a task of tunnel_vpn")?;
        self.typed("orchctl compose start vpn")?;
        self.await_tunnel("n1")
    }
}
