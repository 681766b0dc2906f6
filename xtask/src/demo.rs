//! `cargo xtask demo`: starts a new lab with three hosts and plays the user's story on it. The
//! story is a series of steps, from making a swarm to removing everything.

use anyhow::{Context, Result, bail};
use orch_lab::lab::{self, Kind, Lab, Options};
use orch_lab::story::{self, STEPS};
use xtask_base::ebpf;
use xtask_base::engines::Engine;
use xtask_base::phase::timed;
use xtask_base::setup;
use xtask_base::workspace;

/// Plays the steps of the user's story in a new lab, and then ends the lab. Fails if a step fails
/// or if anything of the lab is left behind. With `keep`, leaves out the last step, which dissolves
/// the swarm, and keeps the lab for the user to look around, even after a failed step.
pub fn run(keep: bool) -> Result<()> {
    timed("set-up", setup::lab)?;
    println!("demo: building");
    ebpf::object()?;
    // Full hosts are preferred, because they are like users' machines. But they can run only the
    // newest engine, so an older engine gets thin hosts.
    let kind = match Engine::chosen()?.is_newest() {
        true => Kind::Full,
        false => Kind::Thin,
    };
    timed("build", || match kind {
        Kind::Full => lab::debian::prepare_beside(workspace::build),
        Kind::Thin => workspace::build(),
    })?;
    println!("demo: booting three hosts with Docker Engine and orchd");
    let options = Options {
        kind,
        ..Options::daemons(3)
    };
    let lab = timed("boot", || Lab::up(options))?;
    let count = if keep { STEPS.len() - 1 } else { STEPS.len() };
    let played = timed("steps", || story::play(lab.hosts(), 0..count));
    if keep {
        lab.keep()?;
        println!("\nThe lab is up. Look around, for example:");
        println!("  eval \"$(cargo xtask lab env n1)\"");
        println!("  docker service ls");
        println!("  cargo xtask lab exec n2 -- orchctl node ls");
        println!("  cargo xtask lab down        ends it");
        return played;
    }
    let ended = lab.down().and_then(|()| {
        let left = lab::leftovers()?;
        if left.is_empty() {
            Ok(())
        } else {
            bail!("left behind: {}", left.join(", "))
        }
    });
    played.with_context(|| format!("logs are in {}", lab::kept_logs().display()))?;
    ended?;
    println!("\n✓ all {count} steps hold, and the lab has left nothing behind");
    Ok(())
}
