//! Runs the commands of the user's story. Prints each command, its output, and whether the claims
//! about the result are true.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use xtask_base::cmd::{Cmd, Output};
use xtask_base::wait;

use super::cluster::{Cluster, Task};
use crate::lab::projects::Project;
use crate::lab::{self, Daemon, Host, host};

/// Time limit for the cluster to reach a desired state.
pub const SOON: Duration = Duration::from_secs(60);
/// Only this number of lines at the beginning of a command's output are printed.
const SHOWN_LINES: usize = 40;
/// If `contains` does not find a wanted word in a text, its error quotes the whole text only if the
/// text has at most this number of lines.
const SHORT_LINES: usize = 3;

/// Runs commands on a lab's hosts and prints their results.
#[derive(Debug)]
pub struct Stage {
    /// The lab's hosts and the state of their cluster.
    pub cluster: Cluster,
    /// The commands and checks that a [quiet](Self::quiet) stage has not printed.
    withheld: Option<Mutex<Vec<String>>>,
}

impl Stage {
    /// Makes a `Stage`, which runs the story's commands on these hosts and prints their results.
    /// The first host must be a manager, because the cluster's state is read from it.
    pub fn new(hosts: &[Host]) -> Self {
        Self {
            cluster: Cluster::new(hosts),
            withheld: None,
        }
    }

    /// A stage that keeps its commands and checks for [`Self::print_withheld`].
    pub fn quiet(hosts: &[Host]) -> Self {
        Self {
            withheld: Some(Mutex::default()),
            ..Self::new(hosts)
        }
    }

    /// Prints what a quiet stage has done, to explain a failure.
    pub fn print_withheld(self) {
        let lines = self.withheld.unwrap_or_default().into_inner();
        for line in lines.unwrap_or_else(PoisonError::into_inner) {
            println!("{line}");
        }
    }

    /// Prints a sentence of the story, also on a quiet stage.
    pub fn tell(&self, sentence: &str) {
        println!("    {sentence}");
    }

    /// Prints a line about a command or a check, unless the stage is quiet.
    pub fn detail(&self, line: String) {
        match &self.withheld {
            Some(lines) => lines
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .push(line),
            None => println!("{line}"),
        }
    }

    /// The host with this number, counted from 1: `host(1)` is n1. Fails if there are fewer hosts.
    pub fn host(&self, number: usize) -> Result<Host> {
        let host = self.cluster.hosts().get(number - 1).copied();
        host.with_context(|| format!("the story needs a host n{number}"))
    }

    /// Runs `orchctl`, connected to a host's orchd, and returns its standard output. Fails if the
    /// command fails.
    pub fn orchctl(&self, host: Host, words: &str) -> Result<String> {
        let output = self.show(&host.name(), lab::orchctl(host).words(words))?;
        if !output.success() {
            bail!("`orchctl {words}` failed: {}", output.shown());
        }
        Ok(output.stdout)
    }

    /// Runs an `orchctl` command that must be refused, and returns all of its output. Fails if the
    /// command succeeds.
    pub fn refused(&self, host: Host, words: &str) -> Result<String> {
        let output = self.show(&host.name(), lab::orchctl(host).words(words))?;
        if output.success() {
            bail!("`orchctl {words}` should have been refused");
        }
        Ok(output.shown())
    }

    /// Runs a command on a host or on the machine `client`. Prints and returns its output, whatever
    /// the exit status is.
    pub fn on(&self, place: &str, words: &str) -> Result<Output> {
        let (program, args) = words.split_once(' ').unwrap_or((words, ""));
        self.show(place, host::cmd_on(place, program)?.words(args))
    }

    /// Runs a shell script in a project's directory, and returns all of its output. Fails if the
    /// script fails.
    pub fn typed(&self, host: Host, project: &Project, script: &str) -> Result<String> {
        let output = project.shell(script)?.output()?;
        self.shown(&host.name(), script, &output);
        ensure(
            output.success(),
            format!("`{script}` failed: {}", output.shown()),
        )?;
        Ok(output.shown())
    }

    /// Runs a shell script on the [laptop](lab::servers), and returns all of its output. Fails if a
    /// command fails, or if the output lacks one of `wanted`.
    pub fn on_laptop(&self, script: &str, wanted: &[&str]) -> Result<String> {
        let output = lab::servers::on_laptop("sh")
            .args(["-ec", script])
            .output()?;
        self.shown(lab::CLIENT, script, &output);
        let text = output.shown();
        ensure(output.success(), format!("`{script}` failed: {text}"))?;
        contains(&text, wanted).map(|()| text)
    }

    /// Runs a command in a task's container. Prints and returns its output, whatever the exit
    /// status is.
    pub fn inside(&self, task: &Task, words: &str) -> Result<Output> {
        self.show(&task.name, self.exec(task)?.words(words))
    }

    /// Runs a shell script in a task's container without printing anything. Any exit status is
    /// accepted.
    pub fn script(&self, task: &Task, script: &str) -> Result<Output> {
        self.exec(task)?.args(["sh", "-c", script]).output()
    }

    /// Runs `docker`, connected to a host's own Docker Engine and not to orchd. Prints and returns
    /// its output, whatever the exit status is.
    pub fn engine(&self, host: Host, args: &[&str]) -> Result<Output> {
        self.show(&host.name(), lab::docker(host, Daemon::Engine).args(args))
    }

    /// Repeats a command until `check` accepts its output, and returns that output. Fails after
    /// [`SOON`]. In both cases, prints the last output and whether `claim` has become true. `place`
    /// is only the label that is printed before the command.
    pub fn until(
        &self,
        place: &str,
        claim: &str,
        command: impl Fn() -> Result<Cmd>,
        check: impl Fn(&Output) -> Result<()>,
    ) -> Result<Output> {
        let mut last = None;
        let line = command()?.line().to_owned();
        let held = wait::until("it", SOON, || {
            let output = command()?.output()?;
            let verdict = check(&output);
            last = Some(output);
            verdict
        });
        if let Some(output) = &last {
            self.shown(place, &line, output);
        }
        self.holds(claim, held)?;
        last.context("the command ran")
    }

    /// Repeats an `orchctl` command on a host until `check` accepts its standard output and
    /// standard error, joined as one text. Returns that output, or fails after the time limit
    /// [`SOON`]. In both cases, prints the last output and whether `claim` has become true.
    pub fn orchctl_until(
        &self,
        host: Host,
        words: &str,
        claim: &str,
        check: impl Fn(&str) -> Result<()>,
    ) -> Result<Output> {
        let command = || Ok(lab::orchctl(host).words(words));
        self.until(&host.name(), claim, command, |output| {
            check(&output.shown())
        })
    }

    /// Repeats a command in a task's container until `check` accepts its output. Returns that
    /// output, or fails after the time limit [`SOON`]. In both cases, prints the last output and
    /// whether `claim` has become true.
    pub fn inside_until(
        &self,
        task: &Task,
        words: &str,
        claim: &str,
        check: impl Fn(&Output) -> Result<()>,
    ) -> Result<Output> {
        self.until(
            &task.name,
            claim,
            || Ok(self.exec(task)?.words(words)),
            check,
        )
    }

    /// Prints `claim` and whether it is true. If `truth` is an error, the claim is false, and the
    /// error is returned.
    pub fn holds<T>(&self, claim: &str, truth: Result<T>) -> Result<T> {
        match &truth {
            Ok(_) => self.detail(format!("  ✓ {claim}")),
            Err(error) => self.detail(format!("  ✗ {claim}: {error:#}")),
        }
        truth.with_context(|| claim.to_owned())
    }

    /// Prints `claim` and whether it is true. It is true if `output` contains all texts in
    /// `wanted`. Fails if it is false.
    pub fn says(&self, claim: &str, output: &str, wanted: &[&str]) -> Result<()> {
        self.holds(claim, contains(output, wanted))
    }

    /// Waits until a service has exactly `count` running tasks, and returns them. Fails after
    /// [`SOON`].
    pub fn running(&self, service: &str, count: usize) -> Result<Vec<Task>> {
        let plural = if count == 1 { "" } else { "s" };
        let claim = format!("{service} has {count} running task{plural}");
        let tasks = wait::until("it", SOON, || {
            let running = self.cluster.running(service)?;
            if running.len() == count {
                return Ok(running);
            }
            let all: Vec<String> = self
                .cluster
                .tasks(service)?
                .iter()
                .map(Task::summary)
                .collect();
            bail!("its tasks: {}", all.join("; "))
        });
        self.holds(&claim, tasks)
    }

    fn show(&self, place: &str, cmd: Cmd) -> Result<Output> {
        let line = cmd.line().to_owned();
        let output = cmd.output()?;
        self.shown(place, &line, &output);
        Ok(output)
    }

    fn shown(&self, place: &str, line: &str, output: &Output) {
        self.detail(format!("  {place}$ {line}"));
        let text = output.shown();
        let lines: Vec<&str> = text.lines().collect();
        for line in lines.iter().take(SHOWN_LINES) {
            self.detail(format!("    {line}"));
        }
        if lines.len() > SHOWN_LINES {
            self.detail(format!(
                "    ... ({} more lines)",
                lines.len() - SHOWN_LINES
            ));
        }
    }

    fn exec(&self, task: &Task) -> Result<Cmd> {
        let host = self.cluster.host_of(task)?;
        let docker = lab::docker(host, Daemon::Engine).args(["exec", &task.container]);
        Ok(docker.hide())
    }
}

/// Fails if one of the texts in `wanted` is not in `text`. The error names the first one that is
/// missing.
pub fn contains(text: &str, wanted: &[&str]) -> Result<()> {
    match wanted.iter().find(|word| !text.contains(**word)) {
        None => Ok(()),
        Some(word) if text.lines().count() > SHORT_LINES => bail!("{word:?} is not in it"),
        Some(word) => bail!("{word:?} is not in {:?}", text.trim()),
    }
}

/// Fails with `message` unless `condition` is true.
pub fn ensure(condition: bool, message: impl Into<String>) -> Result<()> {
    if condition {
        Ok(())
    } else {
        bail!(message.into())
    }
}
