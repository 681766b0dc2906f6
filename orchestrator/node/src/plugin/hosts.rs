//! Corrects a task's `/etc/hosts` before its process starts.
//!
//! Engine 28 writes the addresses of an IPAM plugin as IPv4-mapped ones (`getEtcHostsAddrs` in
//! libnetwork), such as `::ffff:10.0.0.3`, and omits them if the container has IPv6 disabled. After
//! each join, it calls `EndpointOperInfo` and waits for the answer. Nothing else uses the file at
//! that moment.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::Context as _;
use orch_core::base::ids::NetworkId;
use orch_core::objects::Task;

use crate::engine::{Engine, own_hosts};

/// The hosts files of the tasks that are starting. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct HostsFiles(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The engine's data directory. Cached, because `/info` runs several programs.
    data_root: Option<PathBuf>,
    starting: BTreeMap<(NetworkId, IpAddr), HostsFile>,
}

#[derive(Debug, Clone)]
struct HostsFile {
    path: PathBuf,
    /// The task's own names as `NAME:ADDRESS`, if its container was created with another address.
    own_hosts: Vec<String>,
}

/// Keeps a hosts file registered until it is dropped.
pub(crate) struct Registration<'a>(&'a HostsFiles, PathBuf);

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let Self(files, own) = self;
        files.state().starting.retain(|_, file| file.path != *own);
    }
}

impl HostsFiles {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Announces the start of a task's container. The engine's calls do not name the container, and
    /// it cannot be inspected while it starts. `None` if its file cannot be found, which must not
    /// keep the task from starting.
    pub(crate) async fn register(
        &self,
        engine: &Engine,
        task: &Task,
        container: &str,
    ) -> Option<Registration<'_>> {
        let path = match self.container_directory(engine, container).await {
            Ok(directory) => directory.join("hosts"),
            Err(error) => {
                tracing::warn!(task = %task.id, %error, "cannot find a task's hosts file");
                return None;
            }
        };
        let mut file = HostsFile {
            path: path.clone(),
            own_hosts: Vec::new(),
        };
        if task.container_origin.is_some() {
            file.own_hosts = own_hosts(task);
        }
        let mut state = self.state();
        for attachment in &task.attachments {
            for address in task.addresses_of(attachment) {
                let endpoint = (attachment.network.clone(), address);
                state.starting.insert(endpoint, file.clone());
            }
        }
        Some(Registration(self, path))
    }

    /// Where the engine keeps a container's files.
    async fn container_directory(&self, engine: &Engine, id: &str) -> anyhow::Result<PathBuf> {
        let below = |root: &Path| root.join("containers").join(id);
        let cached = self.state().data_root.as_deref().map(below);
        if let Some(directory) = cached
            && tokio::fs::metadata(&directory).await.is_ok()
        {
            return Ok(directory);
        }
        let root = engine.data_root().await?;
        let root = root.context("the engine does not report its data directory")?;
        Ok(below(self.state().data_root.insert(root)))
    }

    /// Corrects the entry for this address, if its task is starting. After a failure the task still
    /// starts: most programs accept either form.
    pub(super) async fn correct(&self, network: NetworkId, address: IpAddr) {
        let file = self.state().starting.get(&(network, address)).cloned();
        let (Some(HostsFile { path, own_hosts }), IpAddr::V4(address)) = (file, address) else {
            return;
        };
        let correcting = tokio::task::spawn_blocking(move || {
            if let Err(error) = correct_entry(&path, address, &own_hosts) {
                tracing::warn!(path = %path.display(), %error, "cannot correct a task's hosts file");
            }
        });
        drop(correcting.await);
    }
}

/// Writes in place, because the file is already bind-mounted in the container.
fn correct_entry(path: &Path, address: Ipv4Addr, own_hosts: &[String]) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let text = io::read_to_string(&file)?;
    let mut corrected = text.replace(&format!("\n::ffff:{address}\t"), &format!("\n{address}\t"));
    for (name, address) in own_hosts.iter().filter_map(|entry| entry.split_once(':')) {
        // The engine writes these entries before those of the container's networks.
        let is_entry = |line: &&str| line.split_once('\t').is_some_and(|(_, rest)| rest == name);
        if let Some(former) = text.lines().find(is_entry) {
            corrected =
                corrected.replace(&format!("\n{former}\n"), &format!("\n{address}\t{name}\n"));
        }
    }
    // Engines before 28 omit no entry, and write this file after joining (`initializeNetworking`).
    if let Ok(hostname) = std::fs::read_to_string(path.with_file_name("hostname")) {
        let entry = entry(address, hostname.trim());
        if !corrected.lines().any(|line| line == entry) {
            corrected = format!("{corrected}{entry}\n");
        }
    }
    if corrected == text {
        return Ok(());
    }
    file.write_all_at(corrected.as_bytes(), 0)?;
    file.set_len(corrected.len() as u64)
}

/// A container's own line, as the engine formats it.
fn entry(address: Ipv4Addr, hostname: &str) -> String {
    match hostname.split_once('.') {
        Some((short, _)) => format!("{address}\t{hostname} {short}"),
        None => format!("{address}\t{hostname}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_own_address_is_unmapped_and_the_file_keeps_its_inode() -> io::Result<()> {
        let others = "::1\tlocalhost\n::ffff:10.0.0.30\textra\n";
        let directory = tempfile::tempdir()?;
        let mounted = tempfile::NamedTempFile::new_in(&directory)?;
        std::fs::write(&mounted, format!("{others}::ffff:10.0.0.3\tweb\n"))?;
        correct_entry(mounted.path(), Ipv4Addr::new(10, 0, 0, 3), &[])?;
        let text = io::read_to_string(mounted)?;
        assert_eq!(text, format!("{others}10.0.0.3\tweb\n"));
        Ok(())
    }

    #[test]
    fn own_name_of_an_inherited_container_gets_the_new_address() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let hosts = directory.path().join("hosts");
        std::fs::write(&hosts, "::1\tlocalhost\n10.0.0.2\tdb\n10.0.0.2\tother\n")?;
        let own = ["db:10.0.0.3".to_owned()];
        correct_entry(&hosts, Ipv4Addr::new(10, 0, 0, 3), &own)?;
        let expected = "::1\tlocalhost\n10.0.0.3\tdb\n10.0.0.2\tother\n";
        assert_eq!(std::fs::read_to_string(&hosts)?, expected);
        Ok(())
    }

    #[test]
    fn missing_entry_is_added_once_with_the_full_and_the_short_name() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let hosts = directory.path().join("hosts");
        std::fs::write(&hosts, "127.0.0.1\tlocalhost\n")?;
        std::fs::write(directory.path().join("hostname"), "app.example.com\n")?;
        for _ in 0..2 {
            correct_entry(&hosts, Ipv4Addr::new(10, 0, 0, 3), &[])?;
            let expected = "127.0.0.1\tlocalhost\n10.0.0.3\tapp.example.com app\n";
            assert_eq!(std::fs::read_to_string(&hosts)?, expected);
        }
        Ok(())
    }
}
