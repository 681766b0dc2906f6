//! Finds programs, and installs tools that have no Debian package: bpf-linker, nightly Rust for
//! machines where Debian's rustc cannot build for BPF, and Rust's standard library for other
//! processors.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::cmd::Cmd;
use crate::wait::secs;
use crate::{search_path, workspace};

const BPF_LINKER: &str = "0.13.0";

/// Folder where Debian's package llvm-22-dev installs LLVM.
pub const LLVM_PREFIX: &str = "/usr/lib/llvm-22";

/// The path of Debian's rustc if it can build for the BPF target, so that nightly Rust is not
/// necessary. Otherwise `None`.
pub fn debian_rustc() -> Option<&'static Path> {
    let core = Path::new("/usr/lib/rustlib/bpfel-unknown-none/lib");
    let rustc = Path::new("/usr/bin/rustc");
    (core.exists() && rustc.exists()).then_some(rustc)
}

/// Finds a program in the [`search_path`], or in the folder for programs that cargo installs.
pub fn find(program: &str) -> Option<PathBuf> {
    search_path::directories()
        .into_iter()
        .chain([cargo_home().join("bin")])
        .map(|folder| folder.join(program))
        .find(|file| file.is_file())
}

/// Installs bpf-linker with cargo, unless it is installed already.
pub fn bpf_linker() -> Result<()> {
    if find("bpf-linker").is_some() {
        return Ok(());
    }
    println!("setup: cargo install bpf-linker {BPF_LINKER} (about a minute)");
    let install = workspace::cargo().args([
        "install",
        "bpf-linker",
        "--version",
        BPF_LINKER,
        "--locked",
        "--quiet",
    ]);
    let install = if Path::new(LLVM_PREFIX).exists() {
        install
            .args(["--no-default-features", "--features", "llvm-22"])
            .env("LLVM_PREFIX", LLVM_PREFIX)
    } else {
        // Without Debian's LLVM 22, bpf-linker is built with its default features. It then needs
        // LLVM 23, which it looks for through `LLVM_PREFIX` or an `llvm-config` in `PATH`.
        install
    };
    install
        .limit(secs(1800))
        .through_ok()
        .context("cannot build bpf-linker, which links the BPF programs; it needs LLVM 22 (package llvm-22-dev) or 23")
}

/// The nightly toolchain for the BPF programs. `ORCH_NIGHTLY` pins it.
pub fn nightly() -> String {
    std::env::var("ORCH_NIGHTLY").unwrap_or_else(|_| "nightly".to_owned())
}

/// Installs nightly Rust with its source code, unless it is installed already. From this source,
/// cargo builds the `core` library for the BPF target.
pub fn nightly_with_source() -> Result<()> {
    let nightly = nightly();
    let sysroot = Cmd::new("rustc")
        .args([&format!("+{nightly}"), "--print", "sysroot"])
        .output();
    let present = sysroot.is_ok_and(|output| {
        output.success()
            && Path::new(output.stdout.trim())
                .join("lib/rustlib/src/rust/library/core")
                .exists()
    });
    if present {
        return Ok(());
    }
    println!("setup: rustup toolchain install {nightly} --component rust-src,clippy");
    Cmd::new("rustup")
        .args(["toolchain", "install", &nightly])
        .words("--profile minimal --component rust-src,clippy")
        .limit(secs(1800))
        .through_ok()
        .context("building BPF programs here needs nightly Rust with rust-src")
}

/// Installs Rust's standard library for another processor architecture, unless it is installed
/// already.
pub fn rust_target(triple: &str) -> Result<()> {
    let rustc = Cmd::new("rustc").args(["--print", "target-libdir", "--target", triple]);
    if Path::new(rustc.ok()?.trim()).exists() {
        return Ok(());
    }
    println!("setup: rustup target add {triple}");
    Cmd::new("rustup")
        .args(["target", "add", triple])
        .limit(secs(1800))
        .through_ok()
        .context("building for other processors needs Rust's standard library for them")
}

/// The folder where cargo keeps everything that it has installed and downloaded.
pub fn cargo_home() -> PathBuf {
    std::env::var_os("CARGO_HOME")
        .map(PathBuf::from)
        .or_else(|| std::env::home_dir().map(|home| home.join(".cargo")))
        .unwrap_or_default()
}
