//! The state folder: everything of orchd that survives a restart.
//!
//! ```text
//! <state-dir>/
//!   lock              held by the running daemon; contains its process id
//!   membership.json   this host's membership; a host without it is in no cluster
//!   seal.key          the keys that seal every secret below; locked on managers of locked swarms
//!   certs/            key and certificate of the node, root certificate
//!   raft/             managers: the log
//!   ...               what the agent keeps
//! ```
//!
//! `membership.json` is written last and removed first. If it is missing, a failed init, join or
//! leave has left the other files, and they are removed.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use orch_core::base::ids::{ClusterId, NodeId};
use orch_core::objects::node::Role;
use orchd_cluster::raft::Raft;
use orchd_trust::durable;
use orchd_trust::seal::{Seal, SealError, UnlockKey};
use serde::{Deserialize, Serialize};

use super::WantedAddresses;
use super::addresses::Addresses;

const LOCK: &str = "lock";
const MEMBERSHIP: &str = "membership.json";
const SEAL: &str = "seal.key";
const CERTS: &str = "certs";
const RAFT: &str = "raft";
const RAFT_UNFINISHED: &str = "raft.unfinished";
/// What a membership consists of. Without the first one, the others are leftovers.
pub(super) const IN_ORDER_OF_REMOVAL: [&str; 5] = [MEMBERSHIP, CERTS, RAFT, RAFT_UNFINISHED, SEAL];

/// What a user can do about a damaged membership. On a manager, leaving would erase the swarm.
const WHEN_DAMAGED: &str = "Restore this file from a copy, and keep the files next to it: on a \
     manager they hold the swarm's state";

/// Time that a killed process may take to release its files: it first finishes writing to the disk.
const LETS_GO: Duration = Duration::from_secs(10);

/// Locks the file, unless a running process has locked it.
fn take(mut file: File, path: &Path) -> Result<Flock<File>, (File, Errno)> {
    let end = Instant::now() + LETS_GO;
    loop {
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Err((same, Errno::EWOULDBLOCK)) if is_dead(path) && Instant::now() < end => {
                file = same;
                thread::sleep(Duration::from_millis(10));
            }
            outcome => return outcome,
        }
    }
}

/// Writes this process's id into the lock file. Overwrites before it shortens: a disk that is full
/// gives no new block for what was there.
fn name_holder(lock: &mut File) -> io::Result<()> {
    let holder = format!("{}\n", std::process::id());
    lock.write_all(holder.as_bytes())?;
    lock.set_len(holder.len() as u64)
}

/// Whether the process that the lock file names has ended, though threads of it may still write.
fn is_dead(lock: &Path) -> bool {
    let holder = fs::read_to_string(lock).unwrap_or_default();
    let stat = fs::read_to_string(format!("/proc/{}/stat", holder.trim()));
    // proc(5): the state follows the name, which is in brackets and may hold any character.
    let state = stat.as_ref().ok().and_then(|stat| stat.rsplit(')').next());
    state.is_none_or(|state| matches!(state.trim_start().chars().next(), Some('Z' | 'X') | None))
}

/// What this host must know of its membership without asking a manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredMembership {
    pub node_id: NodeId,
    pub cluster_id: ClusterId,
    pub manager: bool,
    #[serde(flatten)]
    pub addresses: Addresses,
    /// What the user specified for the addresses.
    #[serde(default)]
    pub wanted_addresses: WantedAddresses,
    /// UDP port of the overlay's tunnels.
    pub data_path_port: u16,
    /// The managers, as they were last received.
    pub managers: Vec<(NodeId, SocketAddr)>,
    /// The manager through which this host joined. Needed while `managers` is empty.
    pub joined_at: Option<SocketAddr>,
    /// Managers as the user named them, `host:port`. The address of a name may change.
    #[serde(default)]
    pub named_managers: Vec<String>,
}

impl StoredMembership {
    pub fn role(&self) -> Role {
        if self.manager {
            Role::Manager
        } else {
            Role::Worker
        }
    }

    /// Possible addresses of managers, the latest first.
    pub fn known_managers(&self) -> Vec<SocketAddr> {
        let latest = self.managers.iter().map(|(_, address)| *address);
        latest.chain(self.joined_at).collect()
    }

    /// The same, and the managers that the user named.
    pub fn managers_to_ask(&self) -> Vec<String> {
        let known = self.known_managers();
        let known = known.iter().map(ToString::to_string);
        known.chain(self.named_managers.iter().cloned()).collect()
    }

    /// The address of another host that is or was a manager.
    pub fn another_manager(&self) -> Option<SocketAddr> {
        let others = self.managers.iter().filter(|(id, _)| *id != self.node_id);
        let mut others = others.map(|(_, address)| *address).chain(self.joined_at);
        others.find(|address| !address.ip().is_loopback())
    }

    /// Whether this node is known to be the only manager.
    pub fn is_sole_manager(&self) -> bool {
        matches!(&self.managers[..], [(id, _)] if *id == self.node_id)
    }

    /// The addresses of the other managers.
    pub fn other_managers(&self) -> Vec<SocketAddr> {
        let others = self.managers.iter().filter(|(id, _)| *id != self.node_id);
        others.map(|(_, address)| *address).collect()
    }

    /// Replaces this host's addresses.
    pub fn move_to(&mut self, addresses: Addresses) {
        self.addresses = addresses;
        for (id, address) in &mut self.managers {
            if *id == self.node_id {
                *address = addresses.advertise;
            }
        }
    }
}

/// The state folder, locked for this process.
#[derive(Debug)]
pub struct StateDir {
    path: PathBuf,
    _lock: Flock<File>,
    /// `None` until it was made or read.
    seal: Option<Seal>,
}

impl StateDir {
    /// Opens the folder, makes it when needed, and locks it for as long as the value lives.
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        let shown = path.display();
        durable::create_dir(path).with_context(|| format!("cannot create directory {shown}"))?;
        let lock_path = path.join(LOCK);
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&lock_path)
            .with_context(|| format!("cannot open {}", lock_path.display()))?;
        let mut lock = match take(file, &lock_path) {
            Ok(lock) => lock,
            Err((_, Errno::EWOULDBLOCK)) => {
                let holder = fs::read_to_string(&lock_path).unwrap_or_default();
                bail!(
                    "another orchd (process {}) uses the state directory {shown}: stop it, or \
                     give this one another directory with --state-dir",
                    holder.trim()
                );
            }
            Err((_, errno)) => bail!("cannot lock the state directory {shown}: {errno}"),
        };
        // A full disk has no room for a longer file, but orchd has to say so.
        if let Err(error) = name_holder(&mut lock) {
            tracing::warn!(%error, "cannot write {}", lock_path.display());
        }
        Ok(Self {
            path: path.to_owned(),
            _lock: lock,
            seal: None,
        })
    }

    /// Makes the key for the secrets of a new membership, locked with `lock` if there is one.
    pub(super) fn begin_seal(&mut self, lock: Option<UnlockKey>) -> Result<(), SealError> {
        self.seal = Some(Seal::create(&self.path.join(SEAL), lock)?);
        Ok(())
    }

    /// Reads the keys if they are not known yet. Locked keys need the swarm's unlock key.
    pub(super) fn read_seal(&mut self, unlock: Option<&UnlockKey>) -> Result<(), SealError> {
        if self.seal.is_none() {
            self.seal = Some(Seal::read(&self.path.join(SEAL), unlock)?);
        }
        Ok(())
    }

    /// The keys that seal the secrets in the folder.
    pub(super) fn seal(&self) -> Result<&Seal, SealError> {
        self.seal.as_ref().ok_or(SealError::Locked)
    }

    /// Folder of the node's certificate.
    pub(super) fn certs(&self) -> PathBuf {
        self.path.join(CERTS)
    }

    /// Folder of a manager's log.
    pub(super) fn raft(&self) -> PathBuf {
        self.path.join(RAFT)
    }

    /// Makes the log of a manager that enrolls in the raft group, completely or not at all.
    /// Replaces an earlier one.
    pub(super) fn enroll(&self, raft_id: u64) -> anyhow::Result<()> {
        let unfinished = self.path.join(RAFT_UNFINISHED);
        durable::remove(&unfinished)?;
        Raft::join(&unfinished, self.seal()?, raft_id)?;
        self.forget_raft()?;
        fs::rename(&unfinished, self.raft())?;
        Ok(durable::sync_dir(&self.path)?)
    }

    /// Removes the log of a former manager.
    pub(super) fn forget_raft(&self) -> anyhow::Result<()> {
        durable::remove(&self.raft())
            .with_context(|| format!("cannot remove {}", self.raft().display()))
    }

    /// Makes this the folder of a worker: without a log, and with unlocked keys, because a worker
    /// must start without a user's help.
    pub(super) fn become_worker(&self) -> anyhow::Result<()> {
        self.forget_raft()?;
        self.seal()?.lock(None)?;
        Ok(())
    }

    /// Whether this host has joined a cluster, even if its membership cannot be read.
    pub fn is_member(&self) -> bool {
        self.path.join(MEMBERSHIP).try_exists().unwrap_or(true)
    }

    /// This host's membership, or `None` if it is in no cluster.
    pub(super) fn membership(&self) -> anyhow::Result<Option<StoredMembership>> {
        let path = self.path.join(MEMBERSHIP);
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(e).with_context(|| format!("cannot read {}", path.display())),
        };
        let parsed = serde_json::from_slice(&text);
        parsed
            .map(Some)
            .with_context(|| format!("{} is damaged. {WHEN_DAMAGED}", path.display()))
    }

    /// Saves the membership. This makes the host a member.
    pub(super) fn save(&self, membership: &StoredMembership) -> anyhow::Result<()> {
        let path = self.path.join(MEMBERSHIP);
        let text = serde_json::to_vec_pretty(membership)?;
        durable::write(&path, &text).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Ends this host's membership, and removes its keys, certificates and log.
    pub(super) fn clear(&mut self) -> anyhow::Result<()> {
        self.seal = None;
        for name in IN_ORDER_OF_REMOVAL {
            let path = self.path.join(name);
            durable::remove(&path).with_context(|| format!("cannot remove {}", path.display()))?;
        }
        durable::sync_dir(&self.path)
            .with_context(|| format!("cannot sync {}", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored() -> StoredMembership {
        StoredMembership {
            node_id: NodeId::from_random(1),
            cluster_id: ClusterId::from_random(2),
            manager: false,
            addresses: Addresses {
                advertise: "10.1.0.2:2377".parse().unwrap(),
                data_path: "10.1.0.2".parse().unwrap(),
                private: None,
                listen: "0.0.0.0:2377".parse().unwrap(),
            },
            wanted_addresses: WantedAddresses::default(),
            data_path_port: 4789,
            managers: vec![(NodeId::from_random(3), "10.1.0.1:2377".parse().unwrap())],
            joined_at: Some("10.1.0.1:2377".parse().unwrap()),
            named_managers: vec!["manager.example:2377".to_owned()],
        }
    }

    #[test]
    fn state_folder_can_be_opened_by_one_daemon_only() {
        let dir = tempfile::tempdir().unwrap();
        let first = StateDir::open(dir.path()).unwrap();
        let error = StateDir::open(dir.path()).unwrap_err().to_string();
        assert!(
            error.contains(&format!("process {}", std::process::id())),
            "{error}"
        );
        drop(first);
        StateDir::open(dir.path()).unwrap();
    }

    #[test]
    fn state_folder_of_a_killed_daemon_opens_once_it_is_released() {
        let dir = tempfile::tempdir().unwrap();
        let killed = StateDir::open(dir.path()).unwrap();
        let lock = dir.path().join(LOCK);
        assert!(!is_dead(&lock), "this process lives");
        let mut process = std::process::Command::new("true").spawn().unwrap();
        process.wait().unwrap();
        fs::write(&lock, process.id().to_string()).unwrap();
        assert!(is_dead(&lock));
        let lets_go = thread::spawn(move || drop(killed));
        StateDir::open(dir.path()).unwrap();
        lets_go.join().unwrap();
    }

    #[test]
    fn membership_is_kept_until_it_is_cleared() {
        let dir = tempfile::tempdir().unwrap();
        let mut state = StateDir::open(dir.path()).unwrap();
        assert_eq!(state.membership().unwrap(), None);
        state.save(&stored()).unwrap();
        durable::create_dir(&state.certs()).unwrap();
        assert_eq!(state.membership().unwrap(), Some(stored()));
        state.clear().unwrap();
        assert_eq!(state.membership().unwrap(), None);
        assert!(!state.certs().exists());
    }

    #[test]
    fn damaged_membership_file_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDir::open(dir.path()).unwrap();
        fs::write(dir.path().join(MEMBERSHIP), b"{").unwrap();
        assert!(state.membership().is_err());
    }
}
