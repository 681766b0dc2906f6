//! `cargo xtask lab up`: starts a lab and leaves it running.

use std::path::PathBuf;

use anyhow::{Context, Result, anyhow};
use clap::{Args, ValueEnum};
use orch_lab::lab::environment::{Environment, MAX_UPLINKS};
use orch_lab::lab::{self, Kind, Lab, Nat, servers};
use xtask_base::engines::{self, Engine};
use xtask_base::{ebpf, package, setup, workspace};

use crate::demo::SUGGESTIONS;
use crate::privileges;

/// The options that do not apply to empty servers.
const NOT_FOR_EMPTY: [&str; 4] = ["kind", "managers", "no_init", "engines_only"];

/// Options of `cargo xtask lab up`.
#[derive(Debug, Args)]
#[command(mut_arg("rented", |rented| rented.conflicts_with_all(NOT_FOR_EMPTY)))]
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
    #[arg(long, conflicts_with_all = NOT_FOR_EMPTY)]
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
    /// Put a host behind NAT. KIND is no-hairpin (the default), hairpin or outbound
    #[arg(long, value_name = "NODE[=KIND]", value_parser = parse_nat)]
    nat: Vec<(u8, Nat)>,
    /// Add this many milliseconds to each round trip of a host
    #[arg(long, value_name = "NODE=MS", value_parser = parse_delay)]
    delay: Vec<(u8, u16)>,
    /// Lose this many of 1,000 frames from a host, and of those to it
    #[arg(long, value_name = "NODE=COUNT", value_parser = parse_delay)]
    loss: Vec<(u8, u16)>,
    #[command(flatten)]
    environment: Environment,
}

/// Starts the lab, and says how to use it.
pub fn run(options: &Options) -> Result<()> {
    privileges::require("lab up")?;
    lab::require_none()?;
    engines::choose(options.engine);
    setup::lab()?;
    let has_relay = !options.delay.is_empty() || !options.loss.is_empty();
    if let Some(file) = &options.package {
        if has_relay {
            ebpf::object()?;
            workspace::build()?;
        }
        package::use_file(file)?;
    } else if !options.engines_only || has_relay {
        ebpf::object()?;
        match options.release {
            true => workspace::build_released()?,
            false => workspace::build()?,
        }
    }
    let is_empty = options.empty || options.environment.rented;
    let mut wanted = lab::Options {
        kind: if is_empty { Kind::Full } else { options.kind },
        managers: options.managers,
        no_init: options.no_init,
        engines_only: options.engines_only || is_empty,
        mtu: options.mtu,
        live_restore: options.live_restore,
        memory: options.memory,
        environment: options.environment,
        ..lab::Options::swarm(options.nodes)
    };
    for &(number, nat) in &options.nat {
        wanted = wanted.behind_nat(number, nat);
    }
    for &(number, milliseconds) in &options.delay {
        wanted = wanted.delayed(number, milliseconds);
    }
    for &(number, per_mille) in &options.loss {
        wanted = wanted.lossy(number, per_mille.min(1000));
    }
    let lab = Lab::up(wanted)?;
    if is_empty {
        servers::set_up_laptop(lab.hosts())?;
        lab.on_all(servers::empty)?;
    }
    let names: Vec<String> = lab.hosts().iter().map(|host| host.name()).collect();
    lab.keep()?;
    println!("up: {}. Try:\n", names.join(" "));
    if is_empty {
        let login = format!(" {}@", servers::login());
        println!(
            "    cargo xtask lab exec client -- orchctl node add --open-firewall{login}{}",
            names.join(&login)
        );
    }
    println!("{SUGGESTIONS}");
    Ok(())
}

fn parse_nat(text: &str) -> Result<(u8, Nat)> {
    let (host, kind) = text.split_once('=').unwrap_or((text, "no-hairpin"));
    let nat = Nat::from_str(kind, false)
        .map_err(|_| anyhow!("the kind must be no-hairpin, hairpin or outbound"))?;
    Ok((parse_host(host)?, nat))
}

fn parse_delay(text: &str) -> Result<(u8, u16)> {
    const EXPECTED: &str = "expected a host and a number, such as n3=80";
    let (host, milliseconds) = text.split_once('=').context(EXPECTED)?;
    Ok((parse_host(host)?, milliseconds.parse().context(EXPECTED)?))
}

fn parse_host(name: &str) -> Result<u8> {
    let mut numbers = (1..).take(MAX_UPLINKS);
    let found = numbers.find(|number| name == format!("n{number}"));
    found.with_context(|| format!("the host must be one of n1 to n{MAX_UPLINKS}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nat_and_delay_name_one_of_the_first_hosts() {
        assert_eq!(parse_nat("n2").unwrap(), (2, Nat::NoHairpin));
        assert_eq!(parse_nat("n8=hairpin").unwrap(), (8, Nat::Hairpin));
        assert_eq!(parse_delay("n3=80").unwrap(), (3, 80));
        for wrong in ["n0", "n9", "n9=80", "2", "n1=", "n1=80ms"] {
            assert!(
                parse_nat(wrong).is_err() && parse_delay(wrong).is_err(),
                "{wrong}"
            );
        }
    }
}
