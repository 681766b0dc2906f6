//! Compares `orchctl compose` and image transfers with what Docker does on one host.
//!
//! n1 to n3 are a cluster with one manager. n4 has only its engine.

mod commands;

use std::time::Instant;

use anyhow::Result;
use orch_lab::lab::projects::Project;
use orch_lab::lab::{Daemon, Host, Lab, Options};

use super::report::results::Results;
use super::report::samples::{Aim, Metric, ORCHD, Samples, in_turn, metric};
use super::report::table::Limit;
use super::run::Run;

const TITLE: &str = "Compose projects and images";
const PROJECT: &str = "xtask/lab/example/counter";
const IMAGE_MEGABYTES: u32 = 300;
const DOCKER: &str = "Docker";
const UPDATE: Metric =
    metric("`up -d --build` after a small change", "s").aim(Aim::Ratio(DOCKER, Limit::AtMost(2.0)));
const TRANSFER_AIM: Aim = Aim::Ratio(DOCKER, Limit::AtMost(1.3));
const TRANSFER: Metric = metric("transfer a 300 MB image to a node", "s").aim(TRANSFER_AIM);
const WITH_PUSH: Metric = metric("push, replicate and transfer it", "s").aim(TRANSFER_AIM);

pub fn run(run: &mut Run) -> Result<Results> {
    let lab = Lab::up(Options {
        bystanders: 1,
        ..Options::swarm(4)
    })?;
    let (mut daily, mut waking) = (Samples::of(ORCHD), Samples::of(commands::WAKING));
    let scene = Scene::new(lab.hosts(), commands::PROJECT)?;
    // Warms up.
    commands::measure(&scene, 0, &mut Samples::of(ORCHD))?;
    for round in run.each_round() {
        commands::measure(&scene, round, &mut daily)?;
        commands::wake(&scene, lab.hosts(), &mut waking)?;
    }
    let results = if run.only.is_some() {
        let ratio = waking.ratio(commands::RESPONSE, commands::UP);
        Results::new(
            TITLE,
            format!("waking takes {ratio:.2} times as long as `up`"),
        )
    } else {
        measure_images(run, &Scene::new(lab.hosts(), PROJECT)?)?
    };
    run.end(lab)?;
    Ok(results
        .table("Commands for eight services", daily.table())
        .table("Waking", waking.table()))
}

fn measure_images(run: &Run, scene: &Scene) -> Result<Results> {
    // Warms up.
    scene.update(0, &mut Samples::of(ORCHD))?;
    let mut samples = Samples::of(ORCHD);
    for round in run.each_round() {
        scene.transfer(round, &mut samples)?;
        scene.update(round, &mut samples)?;
    }
    let [update, transfer] = [UPDATE, TRANSFER].map(|metric| samples.ratio(metric, DOCKER));
    let headline = format!(
        "`up --build` on three nodes takes {update:.2} times as long as Docker Compose on one; an \
         image reaches a node in {transfer:.2} times the time of `docker save` and `load`"
    );
    Ok(Results::new(TITLE, headline).table("", samples.table()))
}

struct Scene {
    cluster: Project,
    single: Project,
    /// The command for n4's engine.
    docker: String,
}

impl Scene {
    fn new(hosts: &[Host], project: &str) -> Result<Self> {
        let (manager, single) = (hosts[0], hosts[3]);
        Ok(Self {
            cluster: Project::copy(manager, project)?,
            single: Project::copy(single, project)?,
            docker: format!(
                "docker -H unix://{}",
                single.socket(Daemon::Engine).display()
            ),
        })
    }

    fn update(&self, round: u32, samples: &mut Samples) -> Result<()> {
        let change = format!("echo '# {round}' >>web/count");
        // On one host, three replicas cannot publish the same port.
        let without_ports = "sed -i /ports/d compose.yaml";
        let sides = [
            (DOCKER, &self.single, self.docker.as_str()),
            (ORCHD, &self.cluster, "orchctl"),
        ];
        for (side, project, command) in in_turn(round, sides) {
            seconds(project, &format!("{without_ports}; {change}"))?;
            let up = format!("{command} compose up -d --build");
            samples.add(UPDATE, side, seconds(project, &up)?);
        }
        Ok(())
    }

    /// Both sides end when the command that starts a container on the receiver returns.
    fn transfer(&self, round: u32, samples: &mut Samples) -> Result<()> {
        let (docker, image) = (&self.docker, format!("bulk:{round}"));
        let busybox = xtask_base::busybox::program().display().to_string();
        let run = |script: &str| seconds(&self.cluster, script);
        run(&format!(
            "head -c {IMAGE_MEGABYTES}000000 /dev/urandom >bulk
             cp {busybox} busybox; tar -c bulk busybox | docker import - {image}
             rm bulk busybox; sync"
        ))?;
        let command = format!("--stop-signal KILL {image} /busybox sleep 1000");
        let baseline = run(&format!(
            "docker -H $ENGINE_HOST save {image} | {docker} load; {docker} run -d --name bulk {command}"
        ))?;
        run(&format!("{docker} rm -f bulk; {docker} rmi {image}; sync"))?;
        let push = run(&format!("orchctl image push {image}"))?;
        let copies = self
            .cluster
            .shell("orchctl image ls --format '{{.Name}} {{.Copies}}'")?
            .ok()?;
        let has_copy = copies
            .lines()
            .any(|line| line.starts_with(&image) && line.contains("n3"));
        let receiver = if has_copy { "n2" } else { "n3" };
        let transfer = run(&format!(
            "orchctl service create -q --update-monitor 1ms --name bulk \
             --constraint node.hostname=={receiver} {command}"
        ))?;
        run(&format!(
            "orchctl service rm bulk; orchctl image rm {image}; docker rmi {image}; sync"
        ))?;
        for (metric, measured) in [(TRANSFER, transfer), (WITH_PUSH, push + transfer)] {
            samples.add(metric, DOCKER, baseline);
            samples.add(metric, ORCHD, measured);
        }
        Ok(())
    }
}

fn seconds(project: &Project, script: &str) -> Result<f64> {
    let began = Instant::now();
    project.shell(script)?.ok()?;
    Ok(began.elapsed().as_secs_f64())
}
