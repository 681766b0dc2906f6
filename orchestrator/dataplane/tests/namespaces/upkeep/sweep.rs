//! Removes what labs leave on the machine.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;
use std::thread;

use nix::mount::{MntFlags, MsFlags, mount, umount2};

/// Prefix of the names of all namespaces.
pub const PREFIX: &str = "orchdp-";
/// The folder of the namespaces' files.
pub const NETNS_DIR: &str = "/run/netns";

/// The BPF file system of one lab. Its pins disappear with it.
pub struct BpfFs {
    pub path: PathBuf,
}

impl BpfFs {
    /// Mounts a new one.
    pub fn mount(number: u32) -> Self {
        let path = PathBuf::from(format!("/run/{PREFIX}{number}"));
        fs::create_dir_all(&path).unwrap();
        mount(
            Some("bpf"),
            &path,
            Some("bpf"),
            MsFlags::empty(),
            None::<&str>,
        )
        .unwrap();
        Self { path }
    }
}

impl Drop for BpfFs {
    fn drop(&mut self) {
        unmount(&self.path);
    }
}

/// Waits until no other process has a lab, and removes what killed ones left. Runs once per
/// process.
pub fn prepare() {
    static LOCK: OnceLock<File> = OnceLock::new();
    LOCK.get_or_init(|| {
        assert!(
            nix::unistd::geteuid().is_root(),
            "these tests make namespaces: run them as root"
        );
        let lock = File::create("/run/orchdp.lock").unwrap();
        lock.lock().unwrap();
        for name in names_in(NETNS_DIR) {
            remove_namespace(&name);
        }
        for name in names_in("/run") {
            unmount(&PathBuf::from("/run").join(name));
        }
        lock
    });
}

fn names_in(dir: &str) -> Vec<String> {
    match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        entries => entries
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap_or_default())
            .filter(|name| name.starts_with(PREFIX))
            .collect(),
    }
}

/// Removes a network namespace.
pub fn remove_namespace(name: &str) {
    let done = Command::new("ip").args(["netns", "del", name]).status();
    assert!(
        done.is_ok_and(|status| status.success()) || thread::panicking(),
        "{name} stays"
    );
}

fn unmount(path: &PathBuf) {
    let done = umount2(path, MntFlags::MNT_DETACH).is_ok() && fs::remove_dir(path).is_ok();
    assert!(
        done || thread::panicking() || fs::remove_dir(path).is_ok(),
        "{path:?} stays"
    );
}
