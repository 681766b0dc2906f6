//! `cargo xtask lint`: checks formatting, the warnings of clippy, the prebuilt BPF programs,
//! and the house rules in [`tidy`] and [`circles`].

mod circles;
mod tidy;

use anyhow::{Result, bail};
use xtask_base::ebpf;
use xtask_base::phase::timed;
use xtask_base::wait::secs;
use xtask_base::workspace;

use crate::test::PRIVILEGED;

/// Runs the checks one after the other, and stops at the first one that fails.
pub fn run() -> Result<()> {
    let programs = workspace::root().join("ebpf/programs");
    println!("lint: rustfmt");
    workspace::cargo().words("fmt --all --check").through_ok()?;
    workspace::cargo()
        .words("fmt --check")
        .dir(&programs)
        .through_ok()?;
    println!("lint: house rules");
    let findings = tidy::check(workspace::root())?;
    for finding in &findings {
        println!("{finding}");
    }
    if findings.iter().any(|finding| finding.fails) {
        bail!("the code breaks house rules");
    }
    let circles = circles::check(workspace::root())?;
    if !circles.is_empty() {
        bail!("modules import each other:\n{}", circles.join("\n"));
    }
    println!("lint: prebuilt BPF programs");
    ebpf::check()?;
    timed("clippy for the BPF programs", ebpf::lint)?;
    // The workspace embeds the object file with the BPF programs. So this file must exist before
    // clippy runs.
    ebpf::object()?;
    timed("clippy", clippy)
}

fn clippy() -> Result<()> {
    let privileged = format!("--test {}", PRIVILEGED.join(" --test "));
    for targets in ["--all-targets", &privileged] {
        let clippy = workspace::cargo()
            .words("clippy --quiet --workspace")
            .words(targets);
        clippy
            .words("-- -D warnings")
            .limit(secs(1800))
            .through_ok()?;
    }
    Ok(())
}
