//! The paths of folders and programs in the workspace, and the commands that build it with cargo.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, Result};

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

/// The path of a program of the workspace. It is a debug build, unless [`use_released`] was called.
pub fn binary(name: &str) -> PathBuf {
    binaries().join(name)
}

/// The directory of [`binary`].
pub fn binaries() -> PathBuf {
    let profile = if RELEASED.load(Ordering::Relaxed) {
        "release"
    } else {
        "debug"
    };
    target().join(profile)
}

/// Whether the lab runs release builds and not debug builds.
static RELEASED: AtomicBool = AtomicBool::new(false);

/// Makes [`binary`] return the paths of release builds from now on.
pub fn use_released() {
    RELEASED.store(true, Ordering::Relaxed);
}

/// The command `cargo` in the workspace's root folder. If xtask was started by `cargo run`, it has
/// inherited variables that describe xtask. They are removed here, because some would make cargo
/// build everything again.
pub fn cargo() -> Cmd {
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
    outer.fold(Cmd::new(cargo).dir(root()), |cmd, name| {
        cmd.env_remove(&name)
    })
}

/// Builds the programs that the lab runs. One test is built with them: cargo then gives all crates
/// the features that they have in tests, and does not build them a second time for the tests.
pub fn build() -> Result<()> {
    cargo()
        .words("build --quiet --workspace --bins --test e2e")
        .limit(secs(2400))
        .through_ok()
        .context("the workspace does not build")
}

/// The command that builds the optimised programs. The package and the lab share it, because
/// another selection gives dependencies other features, and cargo would build them again.
pub fn release_build() -> Cmd {
    cargo()
        .words("build --release --workspace --bin orchd --bin orchctl --bin orchd-standin")
        .words("--bin orchd-wireguard --bin probe")
        // Users run this on small or busy machines too, where it takes more than an hour.
        .limit(secs(6 * 3600))
}

/// Builds the workspace's programs with optimisation, as users would. The lab runs these builds
/// from then on.
pub fn build_released() -> Result<()> {
    release_build()
        .through_ok()
        .context("the workspace does not build")?;
    use_released();
    Ok(())
}
