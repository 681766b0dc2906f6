//! Reads the files of cgroups, version 1 and 2. A file that is missing gives `None`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use orch_core::usage::Transferred;

/// A mounted cgroup hierarchy.
#[derive(Debug, Clone)]
struct Mount {
    point: PathBuf,
    /// The cgroup that is at the mount point.
    root: PathBuf,
    /// `None` for version 2.
    controllers: Option<String>,
}

/// The cgroup hierarchies of this host.
#[derive(Debug, Clone, Default)]
pub(super) struct Hierarchies(Vec<Mount>);

impl Hierarchies {
    /// Parses `/proc/self/mountinfo`, see proc_pid_mountinfo(5).
    pub(super) fn parse(mountinfo: &str) -> Self {
        let mounts = mountinfo.lines().filter_map(|line| {
            let (mount, file_system) = line.split_once(" - ")?;
            let (mut mount, mut file_system) = (mount.split(' ').skip(3), file_system.split(' '));
            let controllers = match file_system.next()? {
                "cgroup" => Some(file_system.nth(1)?.to_owned()),
                "cgroup2" => None,
                _ => return None,
            };
            Some(Mount {
                root: mount.next()?.into(),
                point: mount.next()?.into(),
                controllers,
            })
        });
        // The last one covers earlier ones at the same place.
        Self(mounts.rev().collect())
    }

    /// The cgroup with this path in all hierarchies.
    pub(super) fn cgroup(&self, path: &Path) -> Cgroup {
        let directory = |controller: Option<&str>| {
            let has_it = |mount: &&Mount| match (&mount.controllers, controller) {
                (Some(all), Some(wanted)) => all.split(',').any(|name| name == wanted),
                (None, None) => true,
                (Some(_), None) | (None, Some(_)) => false,
            };
            let mut mounts = self.0.iter().filter(has_it);
            mounts.find_map(|mount| Some(mount.point.join(path.strip_prefix(&mount.root).ok()?)))
        };
        let v1 = |controller| directory(Some(controller));
        Cgroup {
            memory: v1("memory"),
            cpu: v1("cpu"),
            cpuacct: v1("cpuacct"),
            blkio: v1("blkio"),
            pids: v1("pids"),
            unified: directory(None),
            open: RefCell::default(),
        }
    }

    /// The path of a process's cgroup, from `/proc/PID/cgroup`: that of the memory controller. A
    /// node in a container may see one of version 1 there that it has not mounted.
    pub(super) fn path_in<'a>(&self, cgroups: &'a str) -> Option<&'a Path> {
        let of = |controller: &str| {
            cgroups.lines().find_map(|line| {
                let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
                let mut names = controllers.split(',');
                names
                    .any(|name| name == controller)
                    .then_some(Path::new(path))
            })
        };
        let is_mounted = |path: &&Path| self.cgroup(path).memory.is_some();
        of("memory").filter(is_mounted).or_else(|| of(""))
    }
}

/// The directories of a cgroup: one for each controller of version 1, and that of version 2.
#[derive(Debug)]
pub(super) struct Cgroup {
    memory: Option<PathBuf>,
    cpu: Option<PathBuf>,
    cpuacct: Option<PathBuf>,
    blkio: Option<PathBuf>,
    pids: Option<PathBuf>,
    unified: Option<PathBuf>,
    /// The files that were read, by name. Opening one costs more than reading it.
    open: RefCell<BTreeMap<String, File>>,
}

impl Cgroup {
    /// Bytes in use without inactive file cache, as `docker stats` counts them.
    pub(super) fn working_set(&self) -> Option<u64> {
        let (directory, usage, cache) = match &self.memory {
            Some(_) => (&self.memory, "memory.usage_in_bytes", "total_inactive_file"),
            None => (&self.unified, "memory.current", "inactive_file"),
        };
        let used = number(&self.read(directory, usage)?)?;
        Some(used.saturating_sub(field(&self.read(directory, "memory.stat")?, cache)?))
    }

    /// Its own limit in bytes. Version 1 has a huge number for "none".
    pub(super) fn memory_limit(&self) -> Option<u64> {
        number(&match &self.memory {
            Some(_) => self.read(&self.memory, "memory.limit_in_bytes")?,
            None => self.read(&self.unified, "memory.max")?,
        })
    }

    /// Processes that the OOM killer has ended.
    pub(super) fn oom_kills(&self) -> Option<u64> {
        let text = match &self.memory {
            Some(_) => self.read(&self.memory, "memory.oom_control")?,
            None => self.read(&self.unified, "memory.events")?,
        };
        field(&text, "oom_kill")
    }

    /// Whether [`Self::oom_kills`] includes the cgroups below.
    pub(super) fn counts_oom_kills_below(&self) -> bool {
        self.memory.is_none()
    }

    /// Nanoseconds of CPU time.
    pub(super) fn cpu_time(&self) -> Option<u64> {
        match &self.cpuacct {
            Some(_) => number(&self.read(&self.cpuacct, "cpuacct.usage")?),
            None => field(&self.read(&self.unified, "cpu.stat")?, "usage_usec")?.checked_mul(1000),
        }
    }

    /// Its own quota in billionths of a CPU.
    pub(super) fn cpu_limit(&self) -> Option<u64> {
        let (quota, period) = match &self.cpu {
            Some(_) => (
                number(&self.read(&self.cpu, "cpu.cfs_quota_us")?)?,
                number(&self.read(&self.cpu, "cpu.cfs_period_us")?)?,
            ),
            None => {
                let text = self.read(&self.unified, "cpu.max")?;
                let (quota, period) = text.split_once(' ')?;
                (number(quota)?, number(period)?)
            }
        };
        quota.checked_mul(1_000_000_000)?.checked_div(period)
    }

    /// Bytes read from and written to block devices.
    pub(super) fn disk(&self) -> Option<Transferred> {
        let (text, [read_key, write_key]) = match &self.blkio {
            Some(_) => (
                self.read(&self.blkio, "blkio.throttle.io_service_bytes_recursive")?,
                [" Read ", " Write "],
            ),
            None => (
                self.read(&self.unified, "io.stat")?,
                [" rbytes=", " wbytes="],
            ),
        };
        let sum = |key: &str| {
            let values = text.split(key).skip(1);
            let values = values.filter_map(|rest| number(rest.split_whitespace().next()?));
            values.fold(0, u64::saturating_add)
        };
        Some(Transferred {
            input: sum(read_key),
            output: sum(write_key),
        })
    }

    /// Processes and threads.
    pub(super) fn pids(&self) -> Option<u64> {
        number(&self.read(
            &self.pids.clone().or_else(|| self.unified.clone()),
            "pids.current",
        )?)
    }

    /// The IDs of its processes, and of those in the cgroups below.
    pub(super) fn processes(&self) -> Vec<u64> {
        let mut directories = Vec::from_iter(self.memory.clone().or_else(|| self.unified.clone()));
        let mut pids = Vec::new();
        while let Some(directory) = directories.pop() {
            let listed = fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
            pids.extend(listed.lines().filter_map(number));
            let entries = fs::read_dir(directory).into_iter().flatten().flatten();
            directories.extend(
                entries
                    .map(|entry| entry.path())
                    .filter(|path| path.is_dir()),
            );
        }
        pids
    }

    /// The pressure on `cpu`, `memory` or `io`. Only version 2 has it.
    pub(super) fn pressure(&self, resource: &str) -> Option<u32> {
        pressure(&self.read(&self.unified, &format!("{resource}.pressure"))?)
    }

    fn read(&self, directory: &Option<PathBuf>, name: &str) -> Option<String> {
        let mut open = self.open.borrow_mut();
        if !open.contains_key(name) {
            let file = File::open(directory.as_ref()?.join(name)).ok()?;
            open.insert(name.to_owned(), file);
        }
        read_from_start(open.get(name)?)
    }
}

/// The kernel regenerates the content for each read at offset 0, and fails once the cgroup is gone.
fn read_from_start(file: &File) -> Option<String> {
    let (mut content, mut buffer) = (Vec::new(), [0; 4096]);
    loop {
        let count = file.read_at(&mut buffer, content.len() as u64).ok()?;
        content.extend(&buffer[..count]);
        if count < buffer.len() {
            return String::from_utf8(content).ok();
        }
    }
}

/// `None` also for `max` and `-1`, which mean "no limit".
fn number(text: &str) -> Option<u64> {
    text.trim().parse().ok()
}

/// The number after `key` in lines such as `inactive_file 4096` or `MemTotal: 8 kB`.
pub(super) fn field(text: &str, key: &str) -> Option<u64> {
    let rest = text
        .lines()
        .find_map(|line| line.strip_prefix(key)?.strip_prefix(' '))?;
    number(rest.split_whitespace().next()?)
}

/// `some avg10=1.25 ...` as hundredths of a percent.
pub(super) fn pressure(text: &str) -> Option<u32> {
    let percent = text.strip_prefix("some avg10=")?.split(' ').next()?;
    percent.replace('.', "").parse().ok()
}
