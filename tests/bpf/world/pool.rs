//! Loaded programs and their maps, which tests use one after the other. The verifier takes far
//! longer than most tests, so a test gets the programs of an earlier one, with all maps emptied.

use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::sync::Mutex;

use aya::{Ebpf, EbpfLoader};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use tempfile::TempDir;

use super::clear::clear;
use super::object;

static IDLE: Mutex<Vec<Ebpf>> = Mutex::new(Vec::new());

/// Programs and maps that belong to one test until it ends.
pub struct Lease {
    ebpf: Option<Ebpf>,
    pins: PinDirectory,
    returns: bool,
}

impl Lease {
    /// Programs with empty maps. If some maps have other `sizes` than usual, nothing is reused.
    pub fn new(sizes: &[(&'static str, u32)]) -> Self {
        let (pins, returns) = (PinDirectory::new(), sizes.is_empty());
        let idle = IDLE.lock().unwrap().pop_if(|_| returns);
        let ebpf = match idle {
            Some(mut ebpf) => {
                for (name, map) in ebpf.maps_mut().filter(|(name, _)| !name.starts_with('.')) {
                    clear(map);
                    map.pin(pins.0.path().join(name)).unwrap();
                }
                ebpf
            }
            None => load(sizes, pins.0.path()),
        };
        Self {
            ebpf: Some(ebpf),
            pins,
            returns,
        }
    }

    /// The directory in which the maps are pinned.
    pub fn pins(&self) -> &Path {
        self.pins.0.path()
    }

    /// Keeps later tests from getting these programs, because one is attached to a device.
    pub fn never_return(&mut self) {
        self.returns = false;
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if self.returns {
            IDLE.lock().unwrap().extend(self.ebpf.take());
        }
    }
}

impl Deref for Lease {
    type Target = Ebpf;

    fn deref(&self) -> &Ebpf {
        self.ebpf.as_ref().unwrap()
    }
}

impl DerefMut for Lease {
    fn deref_mut(&mut self) -> &mut Ebpf {
        self.ebpf.as_mut().unwrap()
    }
}

fn load(sizes: &[(&'static str, u32)], pins: &Path) -> Ebpf {
    let (object, mut loader) = (object(), EbpfLoader::new());
    for (map, entries) in sizes {
        loader.map_max_entries(map, *entries);
    }
    let loaded = loader.default_map_pin_directory(pins).load_file(&object);
    loaded.unwrap_or_else(|error| panic!("{}: {error:?}", object.display()))
}

/// A BPF file system of this test alone, in which the maps are pinned.
struct PinDirectory(TempDir);

impl PinDirectory {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        mount(
            Some("bpf"),
            dir.path(),
            Some("bpf"),
            MsFlags::empty(),
            None::<&str>,
        )
        .expect("mounting a BPF file system needs root");
        Self(dir)
    }
}

impl Drop for PinDirectory {
    fn drop(&mut self) {
        if let Err(error) = umount2(self.0.path(), MntFlags::MNT_DETACH) {
            eprintln!("cannot unmount {}: {error}", self.0.path().display());
        }
    }
}
