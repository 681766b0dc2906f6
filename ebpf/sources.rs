//! Computes a digest of the BPF object's sources, which shows whether an object is still current.
//!
//! Used by xtask, which builds the object, and by the data plane's build script, which embeds it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The sources: files and folders, relative to the folder `ebpf`.
pub const SOURCES: [&str; 7] = [
    "Cargo.lock",
    "Cargo.toml",
    "common/Cargo.toml",
    "common/src",
    "programs/.cargo/config.toml",
    "programs/Cargo.toml",
    "programs/src",
];

/// The digest of the names and contents of all sources. `ebpf` is the folder's path.
pub fn digest(ebpf: &Path) -> io::Result<String> {
    let mut files = Vec::new();
    for source in SOURCES {
        collect(&ebpf.join(source), &mut files)?;
    }
    files.sort();
    // FNV-1a, which finds changes and needs no library. It need not resist forgery.
    let mut digest: u64 = 0xcbf2_9ce4_8422_2325;
    let mut add = |bytes: &[u8]| {
        for byte in bytes.iter().chain(&[0]) {
            digest = (digest ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    };
    for file in files {
        let name = file.strip_prefix(ebpf).unwrap_or(&file);
        add(name.to_string_lossy().as_bytes());
        add(&fs::read(&file)?);
    }
    Ok(format!("{digest:016x}"))
}

fn collect(path: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    if !path.is_dir() {
        files.push(path.to_path_buf());
        return Ok(());
    }
    for entry in fs::read_dir(path)? {
        collect(&entry?.path(), files)?;
    }
    Ok(())
}

/// Whether an object was built from the sources with this digest.
pub fn is_current(object: &Path, digest: &str) -> bool {
    let record = fs::read_to_string(digest_file(object)).unwrap_or_default();
    object.is_file() && record.split_whitespace().next() == Some(digest)
}

/// The file beside an object. It begins with the digest of the object's sources.
pub fn digest_file(object: &Path) -> PathBuf {
    object.with_extension("sources")
}
