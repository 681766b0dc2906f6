//! Finds the object file with the BPF programs, or builds it.
//!
//! The programs are built for the BPF target with a toolchain of their own. That is not necessary
//! if there is already an object file that was built from the same sources.
//!
//! This module decides where the object files are. It must not depend on the programs in them.

#[path = "../../../ebpf/sources.rs"]
mod sources;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use crate::cmd::Cmd;
use crate::setup;
use crate::wait::secs;
use crate::workspace;

const TARGET: &str = "bpfel-unknown-none";
/// Advice for the developer if the prebuilt object file does not match its sources.
const SAVE: &str = "run `cargo xtask build-ebpf --save` and commit it";

/// Returns the path of the object file with the BPF programs. If the variable `ORCH_BPF_OBJECT` is
/// set, it must name a file, and this file is used. Otherwise, the last build is used, or else a
/// copy of the file in ebpf/prebuilt, if it belongs to the current sources. If neither does, the
/// programs are built. The BPF toolchain is installed only in this last case.
pub fn object() -> Result<PathBuf> {
    if let Some(named) = std::env::var_os("ORCH_BPF_OBJECT") {
        let named = PathBuf::from(named);
        if !named.is_file() {
            bail!(
                "ORCH_BPF_OBJECT names {}, which is not a file",
                named.display()
            );
        }
        return Ok(named);
    }
    let (digest, object, prebuilt) = (digest()?, workspace::bpf_object(), prebuilt());
    if sources::is_current(&object, &digest) {
        return Ok(object);
    }
    if sources::is_current(&prebuilt, &digest) {
        put(&fs::read(&prebuilt)?, &object, &digest)?;
        return Ok(object);
    }
    build()
}

/// Builds the BPF programs and returns the path of the object file.
pub fn build() -> Result<PathBuf> {
    setup::bpf()?;
    let digest = digest()?;
    let object = workspace::bpf_object();
    put(&compile()?, &object, &digest)?;
    Ok(object)
}

/// Builds the BPF programs, saves the object file in ebpf/prebuilt, and returns its path there.
/// Machines without the BPF toolchain use that file.
pub fn save() -> Result<PathBuf> {
    let object = build()?;
    let prebuilt = prebuilt();
    put(&fs::read(object)?, &prebuilt, &digest()?)?;
    Ok(prebuilt)
}

/// Builds a file of ebpf/programs/examples, and returns the path of its object file.
pub fn example(name: &str) -> Result<PathBuf> {
    setup::bpf()?;
    cargo("build")
        .args(["--release", "--quiet", "--example", name])
        .limit(secs(900))
        .through_ok()
        .with_context(|| format!("the BPF example {name} does not build"))?;
    Ok(output_folder().join("examples").join(name))
}

/// Checks that the object file in ebpf/prebuilt belongs to the current sources. If this machine has
/// bpf-linker and the same compiler that made the file, also builds the programs again and compares
/// the result.
pub fn check() -> Result<()> {
    let (prebuilt, digest) = (prebuilt(), digest()?);
    ensure!(
        sources::is_current(&prebuilt, &digest),
        "{} is older than its sources: {SAVE}",
        prebuilt.display()
    );
    let made = fs::read_to_string(sources::digest_file(&prebuilt))?;
    if made == record(&digest)? && setup::find("bpf-linker").is_some() {
        ensure!(
            compile()? == fs::read(&prebuilt)?,
            "{} differs from what its sources give: {SAVE}",
            prebuilt.display()
        );
    }
    Ok(())
}

/// Runs clippy on the BPF programs, which do not belong to the cargo workspace. Fails on any
/// warning. Clippy must have the same version as the compiler of these programs.
pub fn lint() -> Result<()> {
    setup::bpf_lints()?;
    let clippy = match setup::debian_rustc() {
        // Does what `cargo clippy` does, but with Debian's clippy. `cargo clippy` would run
        // rustup's.
        Some(_) => cargo("check")
            .env("RUSTC_WORKSPACE_WRAPPER", setup::DEBIAN_CLIPPY)
            .env(
                "CLIPPY_ARGS",
                "-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__",
            ),
        None => cargo("clippy"),
    };
    let strict = setup::debian_rustc().is_none();
    let strict = strict.then_some(["--", "-D", "warnings"]);
    clippy
        .args(["--quiet", "--bins", "--examples"])
        .args(strict.into_iter().flatten())
        .limit(secs(900))
        .through_ok()
        .context("clippy objects to the BPF programs")
}

/// The text of the file that is saved beside an object file: the digest of the object's sources,
/// and the version of the compiler.
fn record(digest: &str) -> Result<String> {
    let rustc = setup::debian_rustc().unwrap_or(Path::new("rustc"));
    let compiler = Cmd::new(rustc).arg("--version").ok()?;
    Ok(format!("{digest} {compiler}"))
}

fn prebuilt() -> PathBuf {
    workspace::root().join("ebpf/prebuilt/orch-bpf.o")
}

fn digest() -> Result<String> {
    sources::digest(&workspace::root().join("ebpf")).context("cannot read the BPF programs")
}

/// Writes an object file, unless the same content is there already, and the [`record`] beside it.
/// An unchanged object file keeps its time of modification, so cargo does not rebuild the programs
/// that embed it.
fn put(object: &[u8], to: &Path, digest: &str) -> Result<()> {
    let digest_file = sources::digest_file(to);
    let record = record(digest)?;
    if fs::read(to).is_ok_and(|old| old == object) {
        return Ok(fs::write(digest_file, record)?);
    }
    fs::create_dir_all(to.parent().context("an object is in a folder")?)?;
    // The old digest is removed first. If writing the object file is interrupted, the missing
    // digest shows that the file is not usable.
    if digest_file.exists() {
        fs::remove_file(&digest_file)?;
    }
    fs::write(to, object).with_context(|| format!("cannot write {}", to.display()))?;
    Ok(fs::write(digest_file, record)?)
}

/// Builds the object file and returns its content. If `llvm-objcopy` is installed, also removes the
/// debug information.
fn compile() -> Result<Vec<u8>> {
    cargo("build")
        .args(["--release", "--quiet"])
        .limit(secs(900))
        .through_ok()
        .context("the BPF programs do not build")?;
    let folder = output_folder();
    let (built, stripped) = (folder.join("orch-bpf"), folder.join("orch-bpf.stripped"));
    let objcopy = Path::new(setup::LLVM_PREFIX).join("bin/llvm-objcopy");
    if !objcopy.exists() {
        return Ok(fs::read(built)?);
    }
    Cmd::new(objcopy)
        .arg("--strip-debug")
        .args([&built, &stripped])
        .ok()?;
    Ok(fs::read(stripped)?)
}

/// The folder in which cargo puts the object files that it builds.
fn output_folder() -> PathBuf {
    workspace::target().join("bpf").join(TARGET).join("release")
}

/// The command `cargo VERB` for the BPF target, in the folder of the BPF programs.
fn cargo(verb: &str) -> Cmd {
    let programs = workspace::root().join("ebpf/programs");
    let target_dir = workspace::target().join("bpf");
    // If Debian's compiler has a `core` library for the BPF target, cargo uses that compiler. cargo
    // itself may come from rustup.
    let cargo = match setup::debian_rustc() {
        Some(rustc) => workspace::cargo()
            .arg(verb)
            .env("RUSTC", rustc)
            .env("RUSTC_BOOTSTRAP", "1"),
        None => Cmd::new("rustup")
            .args(["run", &setup::nightly(), "cargo", verb])
            .args(["-Z", "build-std=core"])
            .env_remove("RUSTUP_TOOLCHAIN")
            .env_remove("CARGO"),
    };
    // Removes variables such as `RUSTFLAGS`, which are meant for programs of this machine. The
    // compiler may not accept their flags for the BPF target.
    cargo
        .dir(programs)
        .env_remove("RUSTFLAGS")
        .env_remove("CARGO_ENCODED_RUSTFLAGS")
        .env_remove("RUSTC_WRAPPER")
        .env("PATH", path_with_linker())
        .args(["--target", TARGET, "--config"])
        .arg(same_everywhere())
        .arg("--target-dir")
        .arg(target_dir)
}

/// A setting of cargo for the paths of source files in the object file. It replaces the folders of
/// this machine by fixed names, so that every machine builds the same object file.
fn same_everywhere() -> String {
    let remap = |from: &Path, to| format!("'--remap-path-prefix={}={to}'", from.display());
    let workspace = remap(workspace::root(), "orchd");
    let crates = remap(&setup::cargo_home(), "cargo");
    format!("target.{TARGET}.rustflags=[{workspace},{crates}]")
}

fn path_with_linker() -> std::ffi::OsString {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let linker = setup::find("bpf-linker").and_then(|file| file.parent().map(Path::to_path_buf));
    let folders = std::env::split_paths(&path).chain(linker);
    std::env::join_paths(folders).unwrap_or(path)
}
