//! Compares `orchctl compose` and image transfers with what Docker does on one host.
//!
//! n1 to n3 are a cluster with one manager. n4 has only its engine.

use std::fmt::Write as _;
use std::time::Instant;

use anyhow::{Context, Result};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{Daemon, Lab, Options};

use super::machine::Machine;
use super::results::Results;
use super::statistics::{Comparison, Figures};

const PROJECT: &str = "xtask/lab/example/counter";
const IMAGE_MEGABYTES: u32 = 300;
/// What is measured, its baseline, and the largest ratio that meets the aim.
const ROWS: [(&str, &str, f64); 3] = [
    (
        "`up -d --build` after a small change",
        "Docker Compose on one host",
        2.0,
    ),
    (
        "first transfer of a pushed image",
        "`docker save` into `docker load`",
        1.3,
    ),
    (
        "the same, including the push and its second copy",
        "`docker save` into `docker load`",
        1.3,
    ),
];

/// Measures each row `rounds` times.
pub fn run(rounds: u32) -> Result<Results> {
    let machine = Machine::look(&["dockerd"])?;
    let lab = Lab::up(Options {
        bystanders: 1,
        ..Options::swarm(4)
    })?;
    let (manager, single) = (lab.hosts()[0], lab.hosts()[3]);
    let scene = Scene {
        cluster: Project::copy(manager, PROJECT)?,
        single: Project::copy(single, PROJECT)?,
        docker: format!(
            "docker -H unix://{}",
            single.socket(Daemon::Engine).display()
        ),
    };
    scene.update(0)?;
    let mut samples = Vec::new();
    for round in 1..=rounds {
        println!("bench: round {round} of {rounds}");
        let [transfer, with_push] = scene.transfer(round)?;
        samples.push([scene.update(round)?, transfer, with_push]);
    }
    lab.down()?;
    let row = |index: usize| {
        Comparison::of(samples.iter().map(|round| round[index])).context("there are rounds")
    };
    let rows = [row(0)?, row(1)?, row(2)?];
    let [update, transfer, _] = rows.map(|row| row.ratio.median);
    Ok(Results {
        subject: "compose",
        machine: machine.short(),
        headline: Ok(format!(
            "`up --build` on three nodes takes {update:.2} times as long as Docker Compose on \
             one; an image reaches a node in {transfer:.2} times the time of `docker save` and `load`"
        )),
        page: markdown(&machine, &rows)?,
        others: Vec::new(),
    })
}

struct Scene {
    cluster: Project,
    single: Project,
    /// The command for n4's engine.
    docker: String,
}

impl Scene {
    fn update(&self, round: u32) -> Result<Figures> {
        let change = format!("echo '# {round}' >>web/count");
        // On one host, three replicas cannot publish the same port.
        let without_ports = "sed -i /ports/d compose.yaml";
        let up = |project: &Project, command: &str| {
            seconds(project, &format!("{without_ports}; {change}"))?;
            seconds(project, &format!("{command} compose up -d --build"))
        };
        Ok((
            up(&self.single, &self.docker)?,
            up(&self.cluster, "orchctl")?,
        )
            .into())
    }

    /// Both sides end when the command that starts a container on the receiver returns.
    fn transfer(&self, round: u32) -> Result<[Figures; 2]> {
        let (docker, image) = (&self.docker, format!("bulk:{round}"));
        let run = |script: &str| seconds(&self.cluster, script);
        run(&format!(
            "head -c {IMAGE_MEGABYTES}000000 /dev/urandom >bulk
             tar -c bulk -C /bin busybox | docker import - {image}
             rm bulk; sync"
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
        Ok([transfer, push + transfer].map(|measured| (baseline, measured).into()))
    }
}

fn seconds(project: &Project, script: &str) -> Result<f64> {
    let began = Instant::now();
    project.shell(script)?.ok()?;
    Ok(began.elapsed().as_secs_f64())
}

fn markdown(machine: &Machine, rows: &[Comparison]) -> Result<String> {
    let mut text = format!(
        "# Compose projects and images\n\n{}\nMedians in seconds. The image is {IMAGE_MEGABYTES} \
         MB.\n\n\
         | step | orchd | baseline | | ratio | aim |\n|---|---|---|---|---|---|\n",
        machine.markdown()
    );
    for ((step, name, aim), row) in ROWS.iter().zip(rows) {
        let (orchd, baseline, ratio) = (row.measured.median, row.baseline.median, row.ratio);
        let missed = if ratio.median > *aim {
            ", **missed**"
        } else {
            ""
        };
        writeln!(
            text,
            "| {step} | {orchd:.1} | {baseline:.1} | {name} | {:.2} ({:.2} to {:.2}) | {aim}{missed} |",
            ratio.median, ratio.min, ratio.max
        )?;
    }
    Ok(text)
}
