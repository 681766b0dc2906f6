//! `cargo xtask lint`: checks formatting, clippy's warnings, the prebuilt BPF programs, and the
//! house rules in [`tidy`] and [`circles`].

mod circles;
mod tidy;

use anyhow::{Result, bail};
use xtask_base::ebpf;
use xtask_base::wait::secs;
use xtask_base::workspace;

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
    println!("lint: clippy for the BPF programs");
    ebpf::lint()?;
    println!("lint: clippy");
    // The workspace embeds the object file with the BPF programs. So this file must exist before
    // clippy runs.
    ebpf::object()?;
    workspace::cargo()
        .words("clippy --quiet --workspace --all-targets -- -D warnings")
        .limit(secs(1800))
        .through_ok()
}
