//! `ipv4_address` and `ipv6_address`.

use std::net::TcpStream;

use anyhow::{Result, ensure};
use orch_lab::lab::place::Place;
use orch_lab::lab::projects::Project;
use orch_lab::lab::requests::{self, Server};
use orch_lab::lab::wiring::links;
use orch_lab::lab::{Host, Kind, Options};
use orch_lab::story::stage::{Stage, contains};
use xtask_base::cmd::Output;

use super::{compare, project};
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const PEER: &str = "wget -qO- 172.29.97.2/cgi-bin/peer";

#[test]
fn fixed_addresses_behave_as_under_docker_compose() -> Result<()> {
    compare(&["addresses"])
}

/// The project `addresses`, whose server moves while the rest stays on the manager.
struct Scene<'a> {
    stage: &'a Stage,
    manager: Host,
    project: Project,
}

impl Scene<'_> {
    fn typed(&self, script: &str) -> Result<String> {
        self.stage.typed(
            self.manager,
            &self.project,
            &format!("exec </dev/null; {script}"),
        )
    }

    fn await_output(&self, script: &str, wanted: &str) -> Result<()> {
        let command = || self.project.shell(&format!("exec </dev/null; {script}"));
        let check = |output: &Output| contains(&output.shown(), &[wanted]);
        self.stage.until("n1", wanted, command, check).map(drop)
    }

    fn set_availability(&self, node: &str, availability: &str) -> Result<()> {
        self.typed(&format!(
            "orchctl node update --availability {availability} {node}"
        ))
        .map(drop)
    }

    /// Waits until the server runs on this node, and both directions use its address.
    fn await_server(&self, node: &str) -> Result<()> {
        let tasks =
            "orchctl service ps -f desired-state=running --format {{.Node}}:{{.CurrentState}}";
        self.await_output(
            &format!("{tasks} addresses_server"),
            &format!("{node}:Running"),
        )?;
        let read_id = "orchctl compose exec -T server cat /www/id";
        self.await_output(&format!("{read_id} | wc -c"), "37")?;
        let id = self.typed(read_id)?;
        for address in ["172.29.97.2", "[fd00:97::53]", "server"] {
            let fetch =
                format!("orchctl compose exec -T client timeout 2 wget -qO- '{address}/id'");
            self.await_output(&fetch, id.trim())?;
        }
        self.await_source()
    }

    fn await_source(&self) -> Result<()> {
        let fetch = "orchctl compose exec -T server timeout 2 wget -qO- 172.29.97.10/cgi-bin/peer";
        self.await_output(fetch, "172.29.97.2]")
    }

    fn refusal(&self, command: &str, wanted: &str) -> Result<()> {
        let output = self.typed(&format!("! orchctl compose {command}"))?;
        self.stage.says(command, &output, &[wanted])
    }
}

#[test]
fn fixed_address_follows_its_task_through_a_drain_a_lost_node_and_sleep() -> Result<()> {
    let faults = &[Fault::MissingTasks, Fault::CutLink];
    in_lab_with(Options::swarm(3), faults, |stage| {
        let manager = stage.host(1)?;
        let project = project(manager, "addresses")?;
        let scene = Scene {
            stage,
            manager,
            project,
        };
        scene.set_availability("n2", "pause")?;
        scene.set_availability("n3", "pause")?;
        scene.typed("orchctl compose up -d client")?;
        scene.set_availability("n1", "pause")?;
        scene.set_availability("n2", "active")?;
        scene.typed("orchctl compose up -d server")?;
        scene.await_server("n2")?;

        scene.set_availability("n3", "active")?;
        scene.typed("orchctl node update --label-add orch.drain.order=start-first n2")?;
        scene.set_availability("n2", "drain")?;
        scene.await_server("n3")?;

        scene.set_availability("n2", "active")?;
        links::cut("n3")?;
        scene.await_server("n2")?;
        links::heal("n3")?;
        let on_n3 = "orchctl service ps -f node=n3 --format {{.CurrentState}} addresses_server";
        scene.await_output(on_n3, "Shutdown")?;
        scene.await_server("n2")?;

        scene.set_availability("n1", "active")?;
        conflicts_are_explained(&scene)?;
        scene.typed("orchctl compose up -d --sleep-after 1h client server")?;
        scene.typed("orchctl stack sleep addresses")?;
        let visit = format!(
            "docker run --rm --network addresses_lan --ip 172.29.97.77 busybox:1.35 {PEER}"
        );
        stage.says(
            "a client wakes it",
            &scene.typed(&visit)?,
            &["172.29.97.77"],
        )?;
        scene.await_source()
    })
}

#[test]
fn fixed_address_serves_as_dns_server_under_a_policy_and_is_free_when_its_task_has_ended()
-> Result<()> {
    // Only there does the stand-in answer the engine while orchd is stopped.
    let options = Options {
        kind: Kind::Full,
        ..Options::swarm(1)
    };
    in_lab_with(options, &[Fault::MissingTasks], |stage| {
        let manager = stage.host(1)?;
        let project = project(manager, "addresses")?;
        let scene = Scene {
            stage,
            manager,
            project,
        };
        scene.typed(
            "echo 'services: {server: {restart: always}, client: {deploy: {labels:
                {orch.policy.to: \"dns:*.example.com 25\"}}}}' >compose.override.yaml
            orchctl compose up -d",
        )?;
        let lookup = "orchctl compose exec -T client nslookup -type=a mail.example.com.";
        scene.await_output(lookup, "Address: 172.29.97.")?;

        let container = scene.typed("docker ps -qf name=addresses_server")?;
        scene.typed("systemctl stop orchd")?;
        stage.engine(manager, &["kill", container.trim()])?;
        scene.typed("systemctl start orchd")?;
        scene.await_output(
            "orchctl compose exec -T server echo serves again",
            "serves again",
        )?;
        let history = scene.typed("orchctl service ps --no-trunc addresses_server")?;
        ensure!(!history.contains("already in use"), "{history}");
        Ok(())
    })
}

#[test]
fn connection_from_before_keeps_a_fixed_address_awake_and_the_gateway_is_the_node() -> Result<()> {
    in_lab_with(Options::swarm(1), &[Fault::MissingTasks], |stage| {
        let manager = stage.host(1)?;
        let scene = Scene {
            stage,
            manager,
            project: project(manager, "addresses")?,
        };
        scene.typed("orchctl compose up -d server")?;
        let _of_node = Server::start(&Place::Host(manager), 2525)?;
        let task = Place::container(manager, &stage.cluster.only("addresses_server")?.container)?;
        let reached = task.within(|| Ok(requests::request("172.29.97.100:2525".parse()?, 0)?));
        stage.holds("the gateway reaches a process of the node", reached)?;

        let _of_task = Server::start(&task, 7000)?;
        scene.typed(
            "docker run -d --init --name guest --network addresses_lan busybox:1.35 sleep 1d",
        )?;
        let guest = Place::container(manager, "guest")?;
        let stream = guest.within(|| Ok(TcpStream::connect("172.29.97.2:7000")?))?;
        scene.typed("orchctl compose up -d --sleep-after 1h server")?;
        let refusal = scene.typed("! orchctl stack sleep addresses")?;
        let client = stream.local_addr()?.ip().to_string();
        stage.says("the connection keeps it awake", &refusal, &[&client])?;
        drop(stream);
        scene.await_output("orchctl stack sleep addresses", "is asleep")
    })
}

fn conflicts_are_explained(scene: &Scene<'_>) -> Result<()> {
    scene.refusal(
        "-p copy up -d",
        "overlaps 172.29.97.0/24 of network addresses_lan of project addresses",
    )?;
    scene.refusal("up -d --scale server=2 server", "more than one replica")?;
    let output = scene.typed(&format!(
        "orchctl compose run --rm -T --no-deps server {PEER}"
    ))?;
    contains(&output, &["172.29.97.2 belongs to the service", "from "])?;
    ensure!(!output.contains("172.29.97.2]"), "{output}");
    // Its profile was inactive when the other services got their addresses.
    scene
        .typed("orchctl compose up -d late && orchctl compose --profile late rm -sf late")
        .map(drop)
}
