//! `cargo xtask`: builds, tests, measures and packages this workspace.

#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a task runner talks to its user"
)]

mod demo;
mod journal;
mod lint;
mod privileges;
mod release;
mod sim;
mod site;
mod test;
mod up;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};
use orch_lab::isolation;
use orch_lab::lab::{self, Daemon, Kind, host, power, servers};
use xtask_base::cmd::quote;
use xtask_base::engines::{self, Engine};
use xtask_base::{ebpf, interrupt, package, phase, setup, wait};

use test::Part;

/// The project's tasks.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Args {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Install missing packages and tools (with apt on Debian and Ubuntu; elsewhere print their
    /// names)
    Setup,
    /// Build the BPF programs; installs the toolchain first if it is missing
    BuildEbpf {
        /// Also save the object file in ebpf/prebuilt, for builds without the BPF toolchain
        #[arg(long)]
        save: bool,
    },
    /// Build what users install: a package for Debian and Ubuntu, and a tarball
    Package(package::Options),
    /// Build the documentation as a site in target/site, and check its links; needs micromamba
    Site,
    /// Run every test suite, then build the packages of both architectures; needs root
    Release(release::Options),
    /// Check formatting, clippy and the house rules
    Lint,
    /// Play the user's story on three hosts and check each step; needs root
    Demo(demo::Options),
    /// Run the main tests, or one part of the test suite
    Test {
        /// Part to run [default: unit tests, ten simulator seeds, packet tests and main scenarios]
        part: Option<Part>,
        /// Run only tests whose name contains this text, or one of several with commas between them
        filter: Option<String>,
        /// How long the part `search` runs
        #[arg(long, value_name = "N", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=10_000))]
        minutes: u64,
        /// Release of Docker Engine on the lab's hosts [default: the newest]
        #[arg(long)]
        engine: Option<Engine>,
    },
    /// Run simulated clusters, one for each seed: the real core of orchd with simulated hosts,
    /// disks and networks
    Sim(sim::Options),
    /// Run benchmarks and write the results to docs/benchmarks; needs root and an idle machine
    Bench(orch_bench::Options),
    /// Run a cluster of several hosts on this machine
    #[command(subcommand)]
    Lab(LabTask),
    /// Run a program in its own namespaces, as if it were alone on a machine
    #[command(name = isolation::TASK, hide = true)]
    Isolated {
        /// Name for the namespaces; programs that run at the same time need different names
        name: String,
        /// The namespaces exist already; mount the file systems that the program needs and run it
        #[arg(long)]
        inside: bool,
        /// The program and its arguments
        #[arg(last = true, required = true)]
        command: Vec<String>,
    },
}

#[derive(Subcommand)]
enum LabTask {
    /// Start hosts n1..nN and make a swarm of them
    Up(up::Options),
    /// Serve the web UI of n1 on this machine's loopback, and print a link to it
    Ui {
        /// Port to listen on
        #[arg(long, default_value_t = 9324, value_parser = clap::value_parser!(u16).range(1..))]
        port: u16,
    },
    /// Print `export` lines for a shell, so that docker and orchctl connect to a host
    Env {
        /// Name of the host: n1, n2, ...
        node: String,
    },
    /// Run a command on a host; `client` is a machine outside the cluster
    Exec {
        /// Name of the host: n1, n2, ...; or `client`, or `net` for the switch
        node: String,
        /// The command and its arguments
        #[arg(last = true, required = true)]
        command: Vec<String>,
    },
    /// Disconnect a host from the network
    Cut {
        /// Name of the host: n1, n2, ...
        node: String,
    },
    /// Connect a host to the network again
    Heal {
        /// Name of the host: n1, n2, ...
        node: String,
    },
    /// Kill a daemon of a host with SIGKILL
    Kill {
        /// Name of the host: n1, n2, ...
        node: String,
        /// Daemon to kill
        daemon: Daemon,
    },
    /// Start a daemon that was killed
    Start {
        /// Name of the host: n1, n2, ...
        node: String,
        /// Daemon to start
        daemon: Daemon,
    },
    /// Reboot a host of a lab started with `--kind full`; the host loses its network interfaces,
    /// BPF programs, maps and processes, but not its disk
    Reboot {
        /// Name of the host: n1, n2, ...
        node: String,
    },
    /// Cut the power of all hosts at once, then boot them again; needs `lab up --kind full`
    PowerCut,
    /// Stop the lab and remove everything that it created
    Down,
}

fn main() -> ExitCode {
    let result = interrupt::install().and_then(|()| run(Args::parse().task));
    phase::print_summary();
    match result {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::from(if interrupt::raised() { 130 } else { 1 })
        }
    }
}

/// Runs a task of `cargo xtask` and returns the exit status.
fn run(task: Task) -> Result<u8> {
    match task {
        Task::Setup => setup::run()?,
        Task::BuildEbpf { save } => {
            let object = if save { ebpf::save() } else { ebpf::build() };
            println!("{}", object?.display());
        }
        Task::Package(options) => package::run(&options)?,
        Task::Site => site::run()?,
        Task::Release(options) => release::run(&options)?,
        Task::Lint => lint::run()?,
        Task::Demo(options) => demo::run(&options)?,
        Task::Test {
            part: Some(Part::Search),
            minutes,
            ..
        } => test::search(minutes)?,
        Task::Test {
            part,
            filter,
            engine,
            minutes: _,
        } => {
            engines::choose(engine);
            test::run(part, filter.as_deref())?;
        }
        Task::Sim(options) => sim::run(options)?,
        Task::Bench(options) => orch_bench::run(&options)?,
        Task::Lab(task) => return run_lab(task),
        Task::Isolated {
            name,
            inside: false,
            command,
        } => match isolation::enter(&name, &command)? {},
        Task::Isolated { name, command, .. } => match isolation::arrange(&name, &command)? {},
    }
    Ok(0)
}

fn run_lab(task: LabTask) -> Result<u8> {
    if !matches!(task, LabTask::Up(_)) {
        lab::use_its_build();
    }
    match task {
        LabTask::Up(options) => up::run(&options)?,
        LabTask::Ui { port } => lab::ui::serve(port)?,
        LabTask::Env { node } => {
            for (name, value) in lab::variables(host::find(&node)?) {
                println!("export {name}={}", quote(&value));
            }
            println!("export DOCKER_CONFIG={}", lab::projects::docker_config()?);
        }
        LabTask::Exec { node, command } => return exec(&node, &command),
        LabTask::Cut { node } => host::set_link(host::find(&node)?, false)?,
        LabTask::Heal { node } => host::set_link(host::find(&node)?, true)?,
        LabTask::Kill { node, daemon } => host::find(&node)?.kill(daemon)?,
        LabTask::Start { node, daemon } => lab::start(host::find(&node)?, daemon)?,
        LabTask::Reboot { node } => power::reboot(host::find(&node)?)?,
        LabTask::PowerCut => {
            let hosts = lab::hosts()?;
            power::cut(&hosts)?;
            power::restore(&hosts)?;
        }
        LabTask::Down => lab::down()?,
    }
    Ok(0)
}

/// Runs a command on a host, on `client` or on the switch, and returns its exit status. On a thin
/// host, the command gets the variables that `lab env` prints. Its `PATH` is that of n1 everywhere
/// but on a full host, which needs no variables: its programs and sockets are at the usual paths.
fn exec(node: &str, command: &[String]) -> Result<u8> {
    let Some((program, args)) = command.split_first() else {
        return Ok(0);
    };
    let cmd = host::cmd_on(node, program)?.args(args);
    let host = host::find(node).ok();
    let cmd = if node == lab::CLIENT && servers::has_laptop() {
        servers::on_laptop(program).args(args)
    } else if host.is_some_and(|host| host.kind() == Kind::Full) {
        cmd
    } else {
        let variables = host.map(lab::variables).unwrap_or_default();
        variables
            .iter()
            .fold(cmd, |cmd, (name, value)| cmd.env(name, value))
            .env("PATH", host::daemon_path())
    };
    let code = cmd.limit(wait::secs(24 * 3600)).through()?;
    Ok(u8::try_from(code).unwrap_or(1))
}
