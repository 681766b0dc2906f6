//! A 2 GB image reaches a worker through a full disk, saturated links and the death of each party.

use std::fs;

use anyhow::{Context, Result, ensure};
use nix::sys::statvfs::statvfs;
use orch_lab::lab::{self, Daemon, Host, Options};
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait::{self, secs};

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const SIZE: u64 = 2_000_000_000;
/// Two managers keep the image. The worker has its download, and its engine keeps the layer both
/// packed and unpacked.
const SPACE_NEEDED: u64 = 5 * SIZE;
/// Limit of a daemon's peak memory, in kB. A debug build takes about a third of it when idle.
const MAX_MEMORY: u64 = 300_000;
const SLOW_LINK: &str = "qdisc add dev eth0 root tbf rate 200mbit burst 1mb latency 50ms";

#[test]
fn large_image_arrives_despite_a_full_disk_slow_links_and_killed_daemons() -> Result<()> {
    let options = Options {
        managers: 3,
        ..Options::swarm(4)
    };
    in_lab_with(options, &[Fault::DisturbedUnderlay], |stage| {
        let (managers, worker) = (&stage.cluster.hosts()[..3], stage.host(4)?);
        let (n1, leader) = (managers[0], leader(stage)?);
        require_space(n1)?;
        let checksum = push(n1)?;
        full_disk(stage, worker)?;

        managers
            .iter()
            .try_for_each(|host| host.cmd("tc")?.words(SLOW_LINK).ok().map(drop))?;
        stage.orchctl(
            n1,
            "service create -d --name big --constraint node.hostname==n4 big sleep 1000",
        )?;
        let mut offset = progress(worker, 0, 300_000_000)?;
        let nodes = stage.orchctl(n1, "node ls")?;
        ensure!(self::leader(stage)? == leader && nodes.matches("Ready").count() == 4);
        for host in stage.cluster.hosts() {
            check_memory(*host)?;
            host.kill(Daemon::Orchd)?;
            lab::start(*host, Daemon::Orchd)?;
            offset = progress(worker, offset, 150_000_000)?;
        }
        managers.iter().try_for_each(|host| {
            host.cmd("tc")?
                .words("qdisc del dev eth0 root")
                .ok()
                .map(drop)
        })?;

        let task = wait::until("the task to run", secs(600), || stage.cluster.only("big"))?;
        ensure!(stage.cluster.tasks("big")?.len() == 1, "a task has failed");
        contains(&stage.script(&task, "md5sum /bulk")?.stdout, &[&checksum])?;
        stage
            .cluster
            .hosts()
            .iter()
            .try_for_each(|host| check_memory(*host))
    })
}

/// All hosts share one file system in memory. If it is too small, the failure would otherwise be a
/// timeout after ten minutes.
fn require_space(host: Host) -> Result<()> {
    let disk = statvfs(&host.state())?;
    let free = disk.blocks_available() * disk.fragment_size();
    ensure!(
        free > SPACE_NEEDED,
        "the lab's disk has {free} bytes free, and this scenario needs {SPACE_NEEDED}. The disk \
         gets half of the machine's memory, so use a machine with 24 GB"
    );
    Ok(())
}

/// Pushes the image `big`, and returns the checksum of its large file. Removes the image from the
/// host's engine afterwards, to leave that space to the worker.
fn push(host: Host) -> Result<String> {
    let script = format!(
        "set -e; cd {}; mkdir -p big/bin; cp {} big/bin
         for name in sh sleep md5sum; do ln -s busybox big/bin/$name; done
         head -c {SIZE} /dev/urandom | tee big/bulk | md5sum
         tar -C big -c . | docker import - big >&2; rm -r big; orchctl image push big >&2
         docker image rm --force $(docker image ls --quiet big) >&2",
        host.state().display(),
        xtask_base::busybox::program().display()
    );
    let output = lab::shell(host, &script).limit(secs(900)).ok()?;
    Ok(output
        .split_whitespace()
        .next()
        .context("no checksum")?
        .to_owned())
}

fn full_disk(stage: &Stage, worker: Host) -> Result<()> {
    let (n1, blobs) = (stage.host(1)?, blobs(worker));
    fs::create_dir_all(&blobs)?;
    worker
        .cmd("mount")?
        .words("-t tmpfs -o size=500m small")
        .arg(&blobs)
        .ok()?;
    stage.orchctl(
        n1,
        "service create -d --name full --constraint node.hostname==n4 big sleep 1000",
    )?;
    let claim = "the task names the full disk";
    stage.orchctl_until(n1, "service ps --no-trunc full", claim, |text| {
        contains(text, &["no space left on device", "MiB free"])
    })?;
    stage.orchctl(n1, "service rm full")?;
    wait::until("the disk to be unused", SOON, || {
        worker.cmd("umount")?.arg(&blobs).ok()
    })
    .map(drop)
}

fn blobs(host: Host) -> std::path::PathBuf {
    host.state().join("orchd/agent/blobs")
}

/// Waits until the download has grown by `more` bytes. It must never begin again.
fn progress(worker: Host, offset: u64, more: u64) -> Result<u64> {
    let size = wait::until("the download to continue", secs(120), || {
        let files = fs::read_dir(blobs(worker))?.flatten();
        let size = files
            .filter_map(|file| Some(file.metadata().ok()?.len()))
            .max()
            .unwrap_or(0);
        ensure!(size < offset || size >= offset + more, "{size} bytes");
        Ok(size)
    })?;
    ensure!(size >= offset && size < SIZE, "{size} bytes after {offset}");
    Ok(size)
}

pub(super) fn leader(stage: &Stage) -> Result<String> {
    let nodes = stage.orchctl(
        stage.host(1)?,
        "node ls --format {{.Hostname}}:{{.ManagerStatus}}",
    )?;
    Ok(nodes
        .lines()
        .find(|line| line.ends_with("Leader"))
        .context("no leader")?
        .to_owned())
}

fn check_memory(host: Host) -> Result<()> {
    let pid = host.pid(Daemon::Orchd).context("orchd does not run")?;
    let status = fs::read_to_string(host.path(&format!("/proc/{pid}/status"))?)?;
    let peak = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
    let peak: u64 = peak.context("no peak")?.parse()?;
    ensure!(peak < MAX_MEMORY, "orchd on {} took {peak} kB", host.name());
    Ok(())
}
