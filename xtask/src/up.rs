//! `cargo xtask lab up`: starts a lab and leaves it running.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use orch_lab::lab::environment::Environment;
use orch_lab::lab::{self, Kind, Lab, servers};
use xtask_base::engines::{self, Engine};
use xtask_base::{ebpf, package, setup, workspace};

use crate::demo::SUGGESTIONS;
use crate::privileges;

/// Options of `cargo xtask lab up`.
#[derive(Debug, Args)]
pub struct Options {
    /// Kind of the hosts: thin ones start quickly, full ones boot Debian with systemd
    #[arg(long, value_enum, default_value_t)]
    kind: Kind,
    /// Number of hosts
    #[arg(long, default_value_t = 3)]
    nodes: u8,
    /// Number of hosts that are managers
    #[arg(long, default_value_t = 1)]
    managers: u8,
    /// Start the daemons only, without making a swarm
    #[arg(long)]
    no_init: bool,
    /// Run only Docker Engine on the hosts, without orchd
    #[arg(long)]
    engines_only: bool,
    /// Start full hosts without orchd and Docker Engine, and give `client` the package and an
    /// ssh key, for `orchctl node add`
    #[arg(long, conflicts_with_all = ["kind", "managers", "no_init", "engines_only"])]
    empty: bool,
    /// Largest packet on the network between the hosts, in bytes
    #[arg(long, default_value_t = lab::DEFAULT_MTU)]
    mtu: u16,
    /// Keep containers running while Docker Engine restarts
    #[arg(long)]
    live_restore: bool,
    /// Memory limit of each thin host, in MiB
    #[arg(long, value_name = "MIB")]
    memory: Option<u64>,
    /// Release of Docker Engine on the hosts [default: the newest]
    #[arg(long)]
    engine: Option<Engine>,
    /// Run release builds, for measurements
    #[arg(long)]
    release: bool,
    /// Run the programs of this Debian package, instead of building orchd
    #[arg(long, value_name = "FILE", conflicts_with = "release")]
    package: Option<PathBuf>,
    #[command(flatten)]
    environment: Environment,
}

/// Starts the lab, and says how to use it.
pub fn run(options: &Options) -> Result<()> {
    privileges::require("lab up")?;
    lab::require_none()?;
    engines::choose(options.engine);
    setup::lab()?;
    if let Some(file) = &options.package {
        package::use_file(file)?;
    } else if !options.engines_only {
        ebpf::object()?;
        match options.release {
            true => workspace::build_released()?,
            false => workspace::build()?,
        }
    }
    let lab = Lab::up(lab::Options {
        kind: if options.empty {
            Kind::Full
        } else {
            options.kind
        },
        managers: options.managers,
        no_init: options.no_init,
        engines_only: options.engines_only || options.empty,
        mtu: options.mtu,
        live_restore: options.live_restore,
        memory: options.memory,
        environment: options.environment,
        ..lab::Options::swarm(options.nodes)
    })?;
    if options.empty {
        servers::set_up_laptop(lab.hosts())?;
        lab.on_all(servers::empty)?;
    }
    let names: Vec<String> = lab.hosts().iter().map(|host| host.name()).collect();
    lab.keep()?;
    println!("up: {}. Try:\n", names.join(" "));
    if options.empty {
        println!(
            "    cargo xtask lab exec client -- orchctl node add root@{}",
            names.join(" root@")
        );
    }
    println!("{SUGGESTIONS}");
    Ok(())
}
