//! Loaded programs and their maps, which tests use one after the other. The verifier takes far
//! longer than most tests, so a test gets the programs of an earlier one, with all maps emptied.

use std::ops::{Deref, DerefMut};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::path::Path;
use std::sync::Mutex;

use aya::maps::{Map, MapData, MapType, RingBuf};
use aya::{Ebpf, EbpfLoader};
use aya_obj::generated::bpf_cmd;
use nix::errno::Errno;
use nix::libc;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use tempfile::TempDir;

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

/// Gives a map the content of a new one.
fn clear(map: &mut Map) {
    if let Map::Array(data)
    | Map::PerCpuArray(data)
    | Map::HashMap(data)
    | Map::LruHashMap(data)
    | Map::LpmTrie(data) = map
    {
        return clear_entries(data);
    }
    let mut ring = RingBuf::try_from(map).unwrap();
    while ring.next().is_some() {}
}

#[expect(
    unsafe_code,
    reason = "aya has no access to a map without its key and value types"
)]
fn clear_entries(map: &MapData) {
    let info = map.info().unwrap();
    let fd = u64::try_from(map.fd().as_fd().as_raw_fd()).unwrap();
    let call = |command: bpf_cmd, attribute: &mut [u64]| {
        // SAFETY: on little-endian CPUs, the words are `union bpf_attr` for the command. The
        // buffers below have the sizes that the kernel reports for this map.
        Errno::result(unsafe {
            libc::syscall(
                libc::SYS_bpf,
                command as u32,
                attribute.as_mut_ptr(),
                size_of_val(attribute),
            )
        })
    };
    if let MapType::Array | MapType::PerCpuArray = info.map_type().unwrap() {
        let cpus = aya::util::nr_cpus().unwrap();
        let indices: Vec<u32> = (0..info.max_entries()).collect();
        let zeros =
            vec![0_u8; info.value_size().next_multiple_of(8) as usize * cpus * indices.len()];
        let (keys, values) = (indices.as_ptr() as u64, zeros.as_ptr() as u64);
        let mut batch = [0, 0, keys, values, fd << 32 | indices.len() as u64];
        call(bpf_cmd::BPF_MAP_UPDATE_BATCH, &mut batch).unwrap();
        return;
    }
    let mut keys: Vec<Vec<u8>> = Vec::new();
    loop {
        let last = keys.last().map_or(std::ptr::null(), Vec::as_ptr);
        let mut key = vec![0; info.key_size() as usize];
        match call(
            bpf_cmd::BPF_MAP_GET_NEXT_KEY,
            &mut [fd, last as u64, key.as_mut_ptr() as u64],
        ) {
            Err(Errno::ENOENT) => break,
            found => found.map(|_| keys.push(key)).unwrap(),
        }
    }
    for key in keys {
        call(bpf_cmd::BPF_MAP_DELETE_ELEM, &mut [fd, key.as_ptr() as u64]).unwrap();
    }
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
