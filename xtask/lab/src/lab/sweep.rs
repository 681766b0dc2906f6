//! Ends a lab and removes everything that the lab made, whatever state it is in.
//!
//! No record of the lab's processes and files is necessary. Each of its processes is in one of its
//! network namespaces, or ends together with such a process. All its files are in its own folders.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use xtask_base::cmd::Cmd;
use xtask_base::wait::{self, secs};

use super::layout::{CGROUP, NETNS_PREFIX, RUN, STATE, kept_logs};

/// Ends any lab on this machine and removes it. Before that, copies its logs to [`kept_logs`].
pub fn sweep() -> Result<()> {
    keep_logs()?;
    end_processes()?;
    for name in namespaces()? {
        Cmd::new("ip")
            .args(["netns", "delete", &name])
            .uninterruptible()
            .ok()?;
    }
    uninterrupted("the lab's cgroups to be empty", remove_cgroups)?;
    for folder in [RUN, STATE] {
        uninterrupted("the lab's folders to be free", || {
            if Path::new(folder).exists() {
                fs::remove_dir_all(folder)?;
            }
            Ok(())
        })?;
    }
    Ok(())
}

/// Names everything that is left of any lab on this machine. The list is empty if nothing is left.
pub fn leftovers() -> Result<Vec<String>> {
    let mut found: Vec<String> = namespaces()?
        .into_iter()
        .map(|name| format!("network namespace {name}"))
        .collect();
    found.extend(processes()?.into_iter().map(|pid| format!("process {pid}")));
    found.extend(
        cgroups()
            .into_iter()
            .map(|path| format!("cgroup {}", path.display())),
    );
    let folders = [RUN, STATE]
        .into_iter()
        .filter(|folder| Path::new(folder).exists());
    found.extend(folders.map(|folder| format!("folder {folder}")));
    found.extend(mount_points()?.iter().map(|path| format!("mount {path}")));
    Ok(found)
}

/// Where the lab has mounted something, the latest mount first.
pub(crate) fn mount_points() -> Result<Vec<String>> {
    let mounts = fs::read_to_string("/proc/self/mounts")?;
    let is_of_lab = |line: &&str| line.contains("orchd-lab") || line.contains(NETNS_PREFIX);
    let lines = mounts.lines().rev().filter(is_of_lab);
    let paths = lines.filter_map(|line| line.split(' ').nth(1));
    Ok(paths.map(str::to_owned).collect())
}

fn keep_logs() -> Result<()> {
    let Ok(hosts) = fs::read_dir(STATE) else {
        return Ok(());
    };
    let kept = kept_logs();
    if kept.exists() {
        fs::remove_dir_all(&kept)?;
    }
    for host in hosts {
        let host = host?;
        let Ok(logs) = fs::read_dir(host.path().join("log")) else {
            continue;
        };
        let folder = kept.join(host.file_name());
        fs::create_dir_all(&folder)?;
        for log in logs {
            let log = log?;
            fs::copy(log.path(), folder.join(log.file_name()))?;
        }
    }
    Ok(())
}

/// Kills all processes in the lab's network namespaces. Processes in containers have other
/// namespaces, but they end too, because all processes of a host end together with its first one.
fn end_processes() -> Result<()> {
    uninterrupted("the lab's processes to be gone", || {
        let left = processes()?;
        for pid in &left {
            match kill(Pid::from_raw(*pid), Signal::SIGKILL) {
                // ESRCH means that the process has ended since it was listed.
                Ok(()) | Err(Errno::ESRCH) => {}
                Err(error) => bail!("cannot end process {pid}: {error}"),
            }
        }
        if left.is_empty() {
            Ok(())
        } else {
            bail!("still there: {left:?}")
        }
    })
}

/// The names of the lab's network namespaces.
fn namespaces() -> Result<Vec<String>> {
    let Ok(entries) = fs::read_dir("/run/netns") else {
        return Ok(Vec::new());
    };
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    Ok(names
        .filter(|name| name.starts_with(NETNS_PREFIX))
        .collect())
}

/// The numbers of this machine's processes that are in one of the lab's network namespaces.
fn processes() -> Result<Vec<i32>> {
    processes_in(&namespaces()?)
}

/// The process numbers of this machine's processes that are in one of the network namespaces with
/// these full names, such as `orchlab-n1`. Zombies are left out.
pub fn processes_in(namespaces: &[String]) -> Result<Vec<i32>> {
    let inodes: BTreeSet<u64> = namespaces
        .iter()
        .filter_map(|name| Some(fs::metadata(Path::new("/run/netns").join(name)).ok()?.ino()))
        .collect();
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let entry = entry?;
        let Some(pid) = entry
            .file_name()
            .to_str()
            .and_then(|name| name.parse().ok())
        else {
            continue;
        };
        let namespace = fs::metadata(entry.path().join("ns/net"));
        if namespace.is_ok_and(|namespace| inodes.contains(&namespace.ino())) && !is_zombie(pid) {
            found.push(pid);
        }
    }
    Ok(found)
}

fn is_zombie(pid: i32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit(')')
        .next()
        .is_some_and(|rest| rest.trim_start().starts_with('Z'))
}

/// The paths of the lab's cgroups that exist now: at most one in each hierarchy that is mounted on
/// this machine, of version 1 or 2.
fn cgroups() -> Vec<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let hierarchies = mounts.lines().filter_map(|line| {
        let mut words = line.split_whitespace().skip(1);
        let (path, kind) = (words.next()?, words.next()?);
        kind.starts_with("cgroup")
            .then(|| Path::new(path).join(CGROUP))
    });
    hierarchies.filter(|path| path.exists()).collect()
}

fn remove_cgroups() -> Result<()> {
    cgroups().iter().for_each(|cgroup| thaw(cgroup));
    for cgroup in cgroups() {
        remove_cgroup(&cgroup)?;
    }
    Ok(())
}

/// Thaws a cgroup and the cgroups in it. With version 1 of cgroups, not even SIGKILL ends a process
/// of a container that a backup has paused.
pub fn thaw(cgroup: &Path) {
    // Other hierarchies lack this file, and a cgroup can vanish at any time.
    if fs::write(cgroup.join("freezer.state"), "THAWED").is_ok() {
        let entries = fs::read_dir(cgroup).into_iter().flatten().flatten();
        entries.for_each(|entry| thaw(&entry.path()));
    }
}

/// Removes a cgroup and the cgroups in it, the innermost first. Fails if one still has a process.
/// Only folders are deleted. The kernel removes the files in them by itself.
pub fn remove_cgroup(cgroup: &Path) -> Result<()> {
    for entry in fs::read_dir(cgroup)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            remove_cgroup(&entry.path())?;
        }
    }
    Ok(fs::remove_dir(cgroup)?)
}

fn uninterrupted(what: &str, attempt: impl FnMut() -> Result<()>) -> Result<()> {
    wait::until_always(what, secs(20), attempt)
}
