//! Runs a program as if it were alone on a machine, with its own mounts, networks, processes,
//! cgroups and disk.
//!
//! So several labs can run at the same time without affecting each other. When the program ends,
//! all processes that it has started are gone, and so are its files in /run and in
//! /var/lib/orchd-lab. The program ends together with xtask, even if xtask is killed.

use std::convert::Infallible;
use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{self, CloneFlags};
use nix::sys::prctl;
use nix::sys::signal::Signal;
use xtask_base::cmd::Cmd;
use xtask_base::wait::{self, secs};
use xtask_base::workspace;

use crate::lab;

/// Prefix of the lines of a scenario's output that are shown even if it passes.
pub const REPORT: &str = "  -> ";

/// Name of the hidden xtask command that isolates a program. xtask starts itself with this command
/// twice: first for [`enter`], then for [`arrange`].
pub const TASK: &str = "isolated";

/// A command that runs a program isolated. The caller adds the program and its arguments. `name`
/// names the program's cgroups and its lab folder, so programs of one checkout that run at the same
/// time need different names.
pub fn cmd(name: &str) -> Cmd {
    // Uses xtask's path in the target folder. `current_exe` would name a deleted file if a build
    // has replaced xtask since this process started.
    let xtask = workspace::target().join("debug/xtask");
    Cmd::new(xtask).args([TASK, name, "--"]).hide()
}

/// The folder that the isolated program `name` sees in place of the workspace's `target/lab`.
pub fn lab_folder(name: &str) -> PathBuf {
    workspace::target().join("lab/isolated").join(name)
}

/// Creates cgroups and namespaces for the program, and starts xtask again inside of them. There,
/// [`arrange`] does the rest.
pub fn enter(name: &str, command: &[String]) -> Result<Infallible> {
    prctl::set_pdeathsig(Signal::SIGKILL)?;
    // Removes the cgroups that a killed run with this name may have left. They cannot be used
    // again, because no process can join a cgroup that has passed its controllers on to children.
    clean(name)?;
    let hierarchies = Hierarchy::all()?;
    for hierarchy in &hierarchies {
        hierarchy.join(&hierarchy.folder(name))?;
    }
    // In the new namespace, the present cgroups of this process look like root cgroups. Then this
    // process moves to child cgroups, because version 2 of cgroups passes controllers on only from
    // a cgroup without processes.
    sched::unshare(CloneFlags::CLONE_NEWCGROUP).context("cannot make a cgroup namespace")?;
    for hierarchy in &hierarchies {
        hierarchy.join(&hierarchy.folder(name).join("starter"))?;
    }
    let error = Command::new("unshare")
        .args(["--mount", "--propagation", "private"])
        .args(["--net", "--pid", "--fork", "--mount-proc"])
        .arg("--kill-child")
        .arg(std::env::current_exe()?)
        .args([TASK, name, "--inside", "--"])
        .args(command)
        .exec();
    Err(error).context("cannot start unshare")
}

/// Mounts the file systems that the program must not share with other programs. Then replaces this
/// process by the program.
pub fn arrange(name: &str, command: &[String]) -> Result<Infallible> {
    // Copies of the mounts of a running `lab up` would count as this program's leftovers.
    for path in lab::mount_points()? {
        umount2(path.as_str(), MntFlags::MNT_DETACH)
            .with_context(|| format!("cannot detach the other lab's {path}"))?;
    }
    for hierarchy in Hierarchy::all()? {
        hierarchy.mount()?;
    }
    own_run()?;
    own_disk()?;
    own_lab_folder(name)?;
    new("bpf", Path::new("/sys/fs/bpf"), "")?;
    Cmd::new("ip").words("link set lo up").ok()?;
    let (program, args) = command.split_first().context("there is no program")?;
    let error = Command::new(program).args(args).exec();
    Err(error).with_context(|| format!("cannot start {program}"))
}

/// Removes the cgroups of the isolated program `name`, which has ended.
pub fn clean(name: &str) -> Result<()> {
    let hierarchies = Hierarchy::all()?;
    for hierarchy in &hierarchies {
        lab::thaw(&hierarchy.folder(name));
    }
    for hierarchy in hierarchies {
        let folder = hierarchy.folder(name);
        // A cgroup can be removed only when its last process is gone. Killed processes may need
        // some time for that.
        wait::until_always("cgroups to be empty", secs(20), || match folder.exists() {
            true => lab::remove_cgroup(&folder),
            false => Ok(()),
        })?;
    }
    Ok(())
}

fn own_run() -> Result<()> {
    new("tmpfs", Path::new("/run"), "mode=755")?;
    for folder in ["lock", "netns", "sshd", "disk"] {
        fs::create_dir(Path::new("/run").join(folder))?;
    }
    Ok(())
}

/// Replaces /var/lib by a new file system in memory. A lab can make and remove its own folder
/// there, and engines can store their layers. The other entries of the old /var/lib are
/// bind-mounted into the new one, so changes in them stay on the machine.
fn own_disk() -> Result<()> {
    let (disk, old) = (Path::new("/run/disk"), Path::new("/var/lib"));
    new("tmpfs", disk, "mode=755")?;
    for entry in fs::read_dir(old)? {
        let entry = entry?;
        let (from, to) = (entry.path(), disk.join(entry.file_name()));
        let kind = entry.file_type()?;
        if from == Path::new(lab::STATE) {
            continue;
        } else if kind.is_symlink() {
            symlink(fs::read_link(from)?, to)?;
            continue;
        } else if kind.is_dir() {
            fs::create_dir(&to)?;
        } else {
            fs::write(&to, "")?;
        }
        bind(&from, &to)?;
    }
    let none: Option<&str> = None;
    mount(Some(disk), old, none, MsFlags::MS_MOVE, none).context("cannot move the disk")
}

/// Gives the program its own `target/lab`, for example for logs. All programs share two folders in
/// it: `images`, and `command_lines`. In the second one, a test saves a transcript of commands and
/// their output if it differs from the expected transcript.
fn own_lab_folder(name: &str) -> Result<()> {
    let (own, all) = (lab_folder(name), workspace::target().join("lab"));
    for shared in ["images", "command_lines"] {
        let (from, to) = (all.join(shared), own.join(shared));
        fs::create_dir_all(&from)?;
        fs::create_dir_all(&to)?;
        bind(&from, &to)?;
    }
    bind(&own, &all)
}

/// A cgroup hierarchy that is mounted on this machine.
struct Hierarchy {
    path: PathBuf,
    /// The controllers of the hierarchy if it has version 1 of cgroups; `None` for version 2.
    controllers: Option<String>,
}

impl Hierarchy {
    fn all() -> Result<Vec<Self>> {
        let mounts = fs::read_to_string("/proc/self/mounts")?;
        Ok(mounts.lines().filter_map(Self::of_line).collect())
    }

    /// Reads a line of the list of mounts, such as `cgroup /sys/fs/cgroup/cpu cgroup
    /// rw,relatime,cpu 0 0`. Returns `None` if it is not about cgroups.
    fn of_line(line: &str) -> Option<Self> {
        const COMMON: [&str; 7] = [
            "rw", "nosuid", "nodev", "noexec", "relatime", "noatime", "xattr",
        ];
        let mut words = line.split_whitespace().skip(1);
        let (path, kind, options) = (words.next()?, words.next()?, words.next()?);
        let own = options
            .split(',')
            .filter(|option| !COMMON.contains(option) && !option.starts_with("release_agent="));
        let controllers = match kind {
            "cgroup" => Some(own.collect::<Vec<_>>().join(",")),
            "cgroup2" => None,
            _ => return None,
        };
        Some(Self {
            path: path.into(),
            controllers,
        })
    }

    /// The folder of an isolated program's cgroup. The folder's name contains the path of the
    /// checkout, because several checkouts may run tests at the same time.
    fn folder(&self, name: &str) -> PathBuf {
        let checkout = workspace::root().display().to_string().replace('/', "-");
        self.path.join(format!("orchd{checkout}-{name}"))
    }

    /// Makes the cgroup `folder` if it does not exist, and moves this process into it.
    fn join(&self, folder: &Path) -> Result<()> {
        fs::create_dir_all(folder)?;
        // In version 1 of cgroups, a new group can run no process until these files name its
        // processors and memory nodes. The values of the hierarchy's root are used.
        for file in ["cpuset.cpus", "cpuset.mems"] {
            let (all, own) = (self.path.join(file), folder.join(file));
            if fs::read_to_string(&own).is_ok_and(|set| set.trim().is_empty()) && all.exists() {
                fs::write(own, fs::read(all)?)?;
            }
        }
        fs::write(folder.join("cgroup.procs"), "0")
            .with_context(|| format!("cannot move to {}", folder.display()))
    }

    /// Mounts the hierarchy again, so that it begins at the root of this process's cgroup
    /// namespace.
    fn mount(&self) -> Result<()> {
        umount2(&self.path, MntFlags::MNT_DETACH)?;
        if let Some(controllers) = &self.controllers {
            return new("cgroup", &self.path, controllers);
        }
        new("cgroup2", &self.path, "")?;
        // Moves this process to the child group `program`, and passes all controllers on to the
        // child groups. Version 2 of cgroups allows that only because `enter` has left no process
        // in the namespace's root group.
        let controllers = fs::read_to_string(self.path.join("cgroup.controllers"))?;
        if controllers.trim().is_empty() {
            return Ok(());
        }
        let leaf = self.path.join("program");
        fs::create_dir(&leaf)?;
        fs::write(leaf.join("cgroup.procs"), "0")?;
        let all = controllers
            .split_whitespace()
            .map(|name| format!("+{name} "));
        fs::write(
            self.path.join("cgroup.subtree_control"),
            all.collect::<String>(),
        )
        .context("cannot delegate the controllers of cgroups")
    }
}

fn new(kind: &str, at: &Path, options: &str) -> Result<()> {
    mount(Some(kind), at, Some(kind), MsFlags::empty(), Some(options))
        .with_context(|| format!("cannot mount a {kind} at {}", at.display()))
}

fn bind(from: &Path, to: &Path) -> Result<()> {
    let (none, flags) = (None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC);
    mount(Some(from), to, none, flags, none)
        .with_context(|| format!("cannot mount {} at {}", from.display(), to.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cgroup_hierarchies_of_both_versions_are_found() {
        let seen = |line| Hierarchy::of_line(line).map(|found| (found.path, found.controllers));
        let old = "cgroup /sys/fs/cgroup/cpu,cpuacct cgroup rw,nosuid,relatime,cpu,cpuacct 0 0";
        let controllers = Some("cpu,cpuacct".to_owned());
        assert_eq!(
            seen(old),
            Some(("/sys/fs/cgroup/cpu,cpuacct".into(), controllers))
        );
        let new = "cgroup2 /sys/fs/cgroup cgroup2 rw,nsdelegate 0 0";
        assert_eq!(seen(new), Some(("/sys/fs/cgroup".into(), None)));
        assert_eq!(seen("tmpfs /sys/fs/cgroup tmpfs rw 0 0"), None);
    }
}
