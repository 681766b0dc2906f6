//! The paths of folders and programs in the workspace, and the commands that build it with cargo.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};

use crate::cmd::Cmd;
use crate::wait::secs;

/// The workspace's root folder, which contains the main `Cargo.toml`.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .unwrap_or(Path::new("."))
}

/// Cargo's target folder.
pub fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// The path of the object file with the BPF programs, which `cargo xtask build-ebpf` makes.
pub fn bpf_object() -> PathBuf {
    target().join("bpf/orch-bpf.o")
}

/// The path of a program of the workspace. It belongs to [`Build::chosen`].
pub fn binary(name: &str) -> PathBuf {
    binaries().join(name)
}

/// The directory of [`binary`].
pub fn binaries() -> PathBuf {
    target().join(match Build::chosen() {
        Build::Debug => "debug",
        Build::Release => "release",
        Build::Package => "unpacked",
    })
}

/// Which programs the lab runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Build {
    /// Unoptimised builds of the workspace.
    #[default]
    Debug,
    /// Optimised builds of the workspace.
    Release,
    /// Those of a package that the user has named.
    Package,
}

static CHOSEN: OnceLock<Build> = OnceLock::new();

impl Build {
    /// Makes this process use these programs. The first choice counts.
    pub fn choose(self) {
        CHOSEN.get_or_init(|| self);
    }

    /// The programs that this process uses.
    pub fn chosen() -> Self {
        CHOSEN.get().copied().unwrap_or_default()
    }
}

/// The command `cargo` in the workspace's root folder. If xtask was started by `cargo run`, it has
/// inherited variables that describe xtask. They are removed here, because some would make cargo
/// build everything again.
pub fn cargo() -> Cmd {
    cargo_under(Cmd::new("env"))
}

/// [`cargo`] as an argument of a command that starts it, for example with another priority.
pub fn cargo_under(starter: Cmd) -> Cmd {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let outer = std::env::vars().map(|(name, _)| name).filter(|name| {
        name.starts_with("CARGO_PKG_")
            || matches!(
                name.as_str(),
                "CARGO"
                    | "CARGO_MANIFEST_DIR"
                    | "CARGO_MANIFEST_PATH"
                    | "CARGO_CRATE_NAME"
                    | "CARGO_BIN_NAME"
                    | "CARGO_PRIMARY_PACKAGE"
                    | "LD_LIBRARY_PATH"
            )
    });
    outer.fold(starter.hide().arg(cargo).dir(root()), |cmd, name| {
        cmd.env_remove(&name)
    })
}

/// Cargo's arguments for the programs that the lab runs.
pub const PROGRAMS: &str =
    "--bin orchd --bin orchctl --bin orchd-standin --bin orchd-wireguard --bin probe";

/// Builds the programs that the lab runs. A tiny test is built with them: cargo then gives all
/// crates the features that they have in tests, and does not build them again for the tests.
pub fn build() -> Result<()> {
    cargo()
        .words("build --workspace --test hint")
        .words(PROGRAMS)
        .limit(secs(2400))
        .through_ok()
        .context("the workspace does not build")
}

/// The command that builds the optimised programs. The package and the lab share it, because
/// another selection gives dependencies other features, and cargo would build them again.
pub fn release_build() -> Cmd {
    cargo()
        .words("build --release --workspace")
        .words(PROGRAMS)
        // Users run this on small or busy machines too, where it takes more than an hour.
        .limit(secs(6 * 3600))
}

/// Builds the workspace's programs with optimisation, as users would. The lab runs these builds
/// from then on.
pub fn build_released() -> Result<()> {
    release_build()
        .through_ok()
        .context("the workspace does not build")?;
    Build::Release.choose();
    Ok(())
}
