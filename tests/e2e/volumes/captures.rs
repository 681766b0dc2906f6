//! Backups that continue the capture of the one before, with and without reflinks.

use anyhow::{Result, ensure};
use orch_lab::lab::volumes::inside;
use orch_lab::lab::{self, Daemon, Options};
use orch_lab::story::stage::SOON;
use xtask_base::wait;

use super::{LISTING, ODD_FILES, Operator};
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const KEPT: &str = "../orchd-copies/*.trash/_data";
const FILES: &str = "for name in resting rewritten mapped; do head -c 2M /dev/urandom >$name; done
    echo 1 >small; mkdir x y; echo x >x/f; echo y >y/f; touch -d @1 rewritten small x/f y/f";
/// Changes that sizes and modification times do not show, and changes of type.
const CHANGES: &str = "printf new | dd of=rewritten conv=notrunc status=none; echo 2 >small
    touch -d @1 rewritten small; mv x z; mv y x; mv z y; cp -a twin parted; mv parted twin
    rm outside; mkdir outside; cp large outside/; rm -r a; cp large a; ln a b; echo more >>sparse";
/// Writes to one page of a mapping before each of two backups, and lets its change time age.
const MAPPED_WRITES: &str = r#"
import mmap, os, subprocess, sys, time
page = mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 4096)
for text in b"one", b"two":
    page[:3] = text
    while time.time() < os.stat(sys.argv[1]).st_ctime + 3: time.sleep(0.1)
    subprocess.run(["orchctl", "volume", "backup", "db"], check=True)"#;

#[test]
fn kept_capture_on_ext4_is_exact_and_gives_way() -> Result<()> {
    on_disk("ext4", |scene| {
        scene.backups_follow_hidden_changes()?;
        scene.inside("fallocate -l 1200M ../ballast")?;
        scene.await_no_capture()?;
        scene.inside("rm ../ballast")?;
        scene.back_up()?;
        scene.restart_distrusts_the_capture()?;
        (scene.0).run("orchctl service update -q db --label-rm orch.volumes.backup")?;
        scene.await_no_capture()
    })
}

#[test]
fn kept_capture_on_xfs_is_exact_and_shares_its_blocks() -> Result<()> {
    on_disk("xfs", |scene| {
        scene.backups_follow_hidden_changes()?;
        scene.inside("filefrag -v resting | grep shared; filefrag -v rewritten | grep shared")?;
        scene.0.run("orchctl volume restore --yes db")?;
        scene.0.owner("db")?;
        scene.await_no_capture()?;
        scene.back_up()?;
        scene.0.run("orchctl swarm leave --force")?;
        scene.await_no_capture()
    })
}

struct Scene<'a>(Operator<'a>);

/// Gives the volume `db` a file system of its own, whose loop device ends with the host.
fn on_disk(file_system: &str, play: impl FnOnce(&Scene<'_>) -> Result<()>) -> Result<()> {
    in_lab_with(Options::swarm(1), &[Fault::MembershipChange], |stage| {
        let manager = stage.host(1)?;
        let scene = Scene(Operator { stage, manager });
        let state = manager.state().display().to_string();
        scene.0.add_repository(&format!("{state}/repository"), "")?;
        (lab::docker(manager, Daemon::Engine).words("volume create db")).ok()?;
        scene.inside(&format!(
            "cd ..; truncate -s 2G {state}/disk; mkfs.{file_system} -q {state}/disk
            mount -o loop {state}/disk $PWD; mkdir $PWD/_data"
        ))?;
        // Only the test's commands begin backups.
        scene.0.run(
            r#"orchctl service create -q --name db --init --mount src=db,dst=/data \
              --label orch.volumes.backup="0 $(date -ud 3hours +%-H) * * *" \
              --label orch.volumes.backup.to=offsite busybox:1.35 sleep 1d"#,
        )?;
        scene.0.owner("db")?;
        scene.inside(&format!("{FILES}; {ODD_FILES}"))?;
        play(&scene)
    })
}

impl Scene<'_> {
    fn inside(&self, script: &str) -> Result<String> {
        inside(self.0.manager, "db", script)
    }

    /// Runs a script beside the repository.
    fn with_restic(&self, script: &str) -> Result<String> {
        let state = self.0.manager.state().display().to_string();
        self.inside(&format!(
            "cd {state}; export RESTIC_PASSWORD=secret RESTIC_REPOSITORY=repository \
             RESTIC_CACHE_DIR=cache; {script}"
        ))
    }

    fn back_up(&self) -> Result<String> {
        self.0.run("orchctl volume backup db")?;
        self.check_backup()
    }

    /// Compares the last snapshot with the volume. Returns what identifies a file of the capture.
    fn check_backup(&self) -> Result<String> {
        let restored = self.with_restic(&format!(
            "rm -rf plain; restic restore -q latest --tag volume=db --target plain >/dev/null
            cd plain/_data; {LISTING}"
        ))?;
        let live = self.inside(LISTING)?;
        ensure!(restored == live, "{restored}\n{live}");
        let identify = || self.inside(&format!("stat -c '%i %z' {KEPT}/resting"));
        wait::until("the capture to be kept", SOON, identify)
    }

    fn await_no_capture(&self) -> Result<()> {
        let check = || self.inside("! ls ../orchd-copies | grep -F .").map(drop);
        wait::until("the capture to be deleted", SOON, check)
    }

    fn backups_follow_hidden_changes(&self) -> Result<()> {
        let host = self.0.manager;
        let mapped = host.path(&lab::volumes::directory(host, "db")?)?;
        let mapped = mapped.display();
        (self.0).run(&format!("python3 -c '{MAPPED_WRITES}' {mapped}/mapped"))?;
        let first = self.check_backup()?;
        self.inside(CHANGES)?;
        ensure!(self.back_up()? == first, "a file was copied again");
        self.with_restic("restic snapshots --json --tag volume=db | grep '\"parent\"'")?;
        self.with_restic("restic forget $(restic list snapshots --no-lock -q)")?;
        self.back_up().map(drop)
    }

    /// The damage stands for writes that a power loss has undone.
    fn restart_distrusts_the_capture(&self) -> Result<()> {
        self.0.manager.kill(Daemon::Orchd)?;
        self.inside(&format!(
            "printf lost 1<>$(echo {KEPT}/resting); touch -r resting {KEPT}/resting"
        ))?;
        lab::start(self.0.manager, Daemon::Orchd)?;
        self.0.will_say("orchctl node ls", &["Ready"])?;
        self.0.owner("db")?;
        self.back_up().map(drop)
    }
}
