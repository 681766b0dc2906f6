//! Loaded programs and their maps, which hosts use one after the other. Loading them takes longer
//! than most tests. A host that restarts loads its own, as a daemon does.

use std::collections::VecDeque;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use aya::Ebpf;
use orch_ebpf_common::LAYOUT_VERSION;

use crate::clear::clear;
use crate::detach::detach;

static IDLE: Mutex<VecDeque<Idle>> = Mutex::new(VecDeque::new());

/// Programs that are attached nowhere.
struct Idle {
    programs: Ebpf,
    /// The maps that the loader had pinned.
    pinned: Vec<String>,
}

/// The programs of an earlier host, with empty maps that are pinned below `bpf_dir`.
pub fn take(bpf_dir: &Path) -> Option<Ebpf> {
    let mut idle = IDLE.lock().unwrap().pop_front()?;
    let directory = maps(bpf_dir);
    fs::create_dir_all(&directory).unwrap();
    for (name, map) in idle.programs.maps_mut() {
        if !name.starts_with(".rodata") {
            clear(map);
        }
        if idle.pinned.iter().any(|pinned| pinned == name) {
            map.pin(directory.join(name)).unwrap();
        }
    }
    Some(idle.programs)
}

/// Keeps a host's programs for a later one, unless they could still get this host's packets. That
/// is so before Linux 6.6, where devices have filters instead of links.
pub fn give_back(programs: Ebpf, bpf_dir: &Path) {
    if detach_all(bpf_dir).is_ok() {
        let names = programs.maps().map(|(name, _)| name.to_owned());
        let pinned = Vec::from_iter(names.filter(|name| maps(bpf_dir).join(name).exists()));
        IDLE.lock().unwrap().push_back(Idle { programs, pinned });
    }
}

fn detach_all(bpf_dir: &Path) -> io::Result<()> {
    for layout in fs::read_dir(bpf_dir)? {
        for link in fs::read_dir(layout?.path().join("links"))? {
            detach(&link?.path())?;
        }
    }
    Ok(())
}

fn maps(bpf_dir: &Path) -> PathBuf {
    bpf_dir.join(format!("v{LAYOUT_VERSION}/maps"))
}
