//! `cargo xtask demo`: starts a new lab with three hosts and plays the user's story on it. The
//! story is a series of steps, from making a swarm to removing everything.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Args;
use orch_lab::lab::{self, Kind, Lab};
use orch_lab::story::{self, STEPS};
use xtask_base::cmd::quote;
use xtask_base::engines::{self, Engine};
use xtask_base::phase::{self, timed};
use xtask_base::{ebpf, package, setup, workspace};

use crate::privileges;

/// What a user can do with a running lab.
pub const SUGGESTIONS: &str = r#"    eval "$(cargo xtask lab env n1)"    # docker and orchctl now talk to n1
    orchctl service create --name cache --replicas 3 --no-resolve-image redis:7
    cargo xtask lab ui                  # prints a link to the web UI
    cargo xtask lab down                # removes the cluster

The hosts cannot reach the Internet. They have the images redis:7 and busybox:1.35."#;

/// Options of `cargo xtask demo`.
#[derive(Debug, Args)]
pub struct Options {
    /// Print every command and check
    #[arg(long, short)]
    verbose: bool,
    /// Run the programs of this Debian package, instead of building orchd
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    /// Leave out the last step, and keep the lab running, even after a failed step
    #[arg(long)]
    keep: bool,
    /// Kind of the hosts: thin ones start quickly, full ones boot Debian with systemd
    #[arg(long, value_enum, default_value_t)]
    kind: Kind,
    /// Release of Docker Engine on the hosts [default: the newest]
    #[arg(long)]
    engine: Option<Engine>,
}

/// Plays the steps of the user's story in a new lab, and then ends the lab. Fails if a step fails
/// or if anything of the lab is left behind.
pub fn run(options: &Options) -> Result<()> {
    engines::choose(options.engine);
    privileges::require("demo")?;
    lab::require_none()?;
    prepare(options)?;
    let hosts = lab::Options {
        kind: options.kind,
        ..lab::Options::daemons(3)
    };
    let lab = timed("start three hosts", || Lab::up(hosts))?;
    match options.verbose {
        true => phase::print_summary(),
        false => phase::discard_summary(),
    }
    println!();
    let count = STEPS.len() - usize::from(options.keep);
    let played = match options.verbose {
        true => story::play(lab.hosts(), 0..count),
        false => story::play_quietly(lab.hosts(), 0..count),
    };
    if options.keep {
        lab.keep()?;
        println!("\nThe cluster keeps running. To play with it:\n\n{SUGGESTIONS}");
        return played;
    }
    println!("\nStopping the hosts.");
    let ended = phase::with_heartbeat("stopping", || lab.down());
    if played.is_err() || ended.is_err() {
        println!("Their logs are in {}.", lab::kept_logs().display());
    }
    played.and(ended)?;
    let left = lab::leftovers()?;
    ensure!(left.is_empty(), "left behind: {}", left.join(", "));
    println!("✓ all {count} steps hold, and the lab has left nothing behind");
    let package = options.package.as_ref().map(|file| file.to_string_lossy());
    let flag = package.map(|file| format!(" --package {}", quote(&file)));
    println!("\nFor a cluster to play with:\n");
    println!(
        "    cargo xtask lab up{}\n{SUGGESTIONS}",
        flag.unwrap_or_default()
    );
    Ok(())
}

/// Says what will happen, and gets the programs that the hosts run.
fn prepare(options: &Options) -> Result<()> {
    println!("The demo runs a cluster of three hosts in namespaces of this machine.");
    match &options.package {
        Some(file) => {
            package::use_file(file)?;
            println!("It takes about 3 minutes.");
        }
        None => {
            println!("On two CPUs, it takes about 10 minutes for the first build, and 2 to run.")
        }
    }
    println!("{}", setup::ANNOUNCEMENT);
    if options.kind == Kind::Full {
        println!("For full hosts, it installs mmdebstrap, and takes minutes to make their Debian.");
    }
    println!();
    timed("set-up", setup::lab)?;
    if options.package.is_none() {
        timed("build", || ebpf::object().and_then(|_| workspace::build()))?;
    }
    Ok(())
}
