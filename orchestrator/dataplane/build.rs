//! Finds the compiled BPF programs that the crate embeds.

#[path = "../../ebpf/sources.rs"]
mod sources;

use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// Names a prebuilt object instead of the ones that `cargo xtask build-ebpf` makes.
const OVERRIDE: &str = "ORCH_BPF_OBJECT";
const TARGET: &str = "CARGO_TARGET_DIR";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-env-changed={OVERRIDE}");
    println!("cargo::rerun-if-env-changed={TARGET}");
    let object = env::var_os(OVERRIDE).map_or_else(find, PathBuf::from);
    if object.is_file() {
        watch(&object);
        let embedded = PathBuf::from(env::var_os("OUT_DIR").unwrap_or_default()).join("orch-bpf.o");
        fs::write(&embedded, without_line_info(fs::read(&object)?))?;
        println!("cargo::rustc-env={OVERRIDE}={}", embedded.display());
    } else {
        println!(
            "cargo::error=there are no BPF programs at {}: run `cargo xtask build-ebpf`, or set \
             {OVERRIDE} to a prebuilt object",
            object.display()
        );
    }
    Ok(())
}

/// aya copies all line information for each function, which takes tens of megabytes. It only adds
/// source lines to the verifier's log, and `cargo xtask test bpf` loads the original object.
fn without_line_info(mut object: Vec<u8>) -> Vec<u8> {
    // Magic, version, flags and length of `btf_ext_header`, and the place of its `line_info_len`.
    // See Documentation/bpf/btf.rst of Linux.
    const HEADER: [u8; 8] = [0x9f, 0xeb, 1, 0, 32, 0, 0, 0];
    const LINE_INFO_LEN: std::ops::Range<usize> = 20..24;
    let mut windows = object.windows(HEADER.len());
    if let Some(start) = windows.position(|bytes| bytes == HEADER) {
        object[start..][LINE_INFO_LEN].fill(0);
    }
    object
}

/// The object that was built here, or the prebuilt one: the one that matches the current sources.
fn find() -> PathBuf {
    let root = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default()).join("../..");
    let target = env::var_os(TARGET).map_or_else(|| root.join("target"), PathBuf::from);
    let ebpf = root.join("ebpf");
    sources::SOURCES
        .iter()
        .for_each(|source| watch(&ebpf.join(source)));
    let digest = sources::digest(&ebpf).unwrap_or_default();
    let built = target.join("bpf/orch-bpf.o");
    let prebuilt = ebpf.join("prebuilt/orch-bpf.o");
    for object in [&built, &prebuilt] {
        if sources::is_current(object, &digest) {
            return object.clone();
        }
    }
    if built.is_file() {
        watch(&sources::digest_file(&built));
        println!(
            "cargo::warning=the BPF programs have changed since they were built: run `cargo xtask \
             build-ebpf`"
        );
    }
    built
}

fn watch(file: &Path) {
    println!("cargo::rerun-if-changed={}", file.display());
}
