//! The real Traefik and the real HAProxy in front of services.
//!
//! `cargo xtask test proxies` makes images of both programs, and runs these scenarios as root.

mod addresses;
#[path = "../e2e/encryption/capture.rs"]
mod capture;
mod changes;
mod http;
mod https;
mod load;
#[path = "../e2e/guide/page.rs"]
mod page;

use anyhow::Result;
use orch_lab::lab::{Lab, Options};
use orch_lab::story::stage::Stage;

/// Runs a scenario in a swarm of `count` hosts with one manager, and removes the lab.
fn in_swarm(count: u8, play: impl FnOnce(&Stage) -> Result<()>) -> Result<()> {
    let lab = Lab::up(Options::swarm(count))?;
    let played = play(&Stage::new(lab.hosts()));
    let ended = lab.down();
    played.and(ended)
}
