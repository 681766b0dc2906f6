//! A tracked volume moves between nodes with the fourth release and with the current build.

use anyhow::{Result, ensure};
use orch_lab::lab::volumes::inside;
use orch_lab::lab::{self, Daemon, Host, Kind, Lab, Options};
use orch_lab::releases::FOURTH;
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait::{self, secs};

/// Appends numbers to a file that is large enough to be updated in place, and acknowledges each one
/// in a directory of its host. When it stops, it clears the end of another large file, and when it
/// starts, it exits unless that file is intact.
const WRITER: &str = r#"cd /data; [ -e numbers ] || yes 0 | head -c 2097152 >numbers
    [ ! -e sum ] || md5sum -c sum || exit; rm -f sum; yes | head -c 2097152 >cleared
    trap "stop=1" TERM; number=$(tail -n 1 numbers)
    until [ "$stop" ]; do
        number=$((number + 1)); echo $number >>numbers; echo $number >>/out/acknowledged; sleep 0.05
    done
    dd if=/dev/zero of=cleared bs=4096 seek=511 count=1 conv=notrunc; md5sum cleared >sum"#;
/// Where the hosts have the writer's `/out`.
const OUT: &str = "/var/tmp";

#[test]
fn volume_moves_between_the_fourth_release_and_the_current_build_with_every_write() -> Result<()> {
    let lab = Lab::up(Options {
        kind: Kind::Full,
        engines_only: true,
        // On a tmpfs, no file would be updated in place.
        disk: Some(2048),
        ..Options::daemons(3)
    })?;
    let played = play(&Stage::new(lab.hosts()));
    let ended = lab.down();
    played.and(ended)
}

fn play(stage: &Stage) -> Result<()> {
    let (n1, n2, n3) = (stage.host(1)?, stage.host(2)?, stage.host(3)?);
    let package = crate::package()?;
    lab::on_all(&[n1, n2], |host| FOURTH.install(host))?;
    lab::install_package(n3, &package)?;
    lab::volumes::install_old_rsync(n2)?;
    lab::form_cluster(&[n1, n2, n3], 1)?;
    let create = format!(
        "orchctl service create -q --name db --constraint node.hostname==n2 \
         --label orch.volumes=move --mount src=db,dst=/data --mount type=bind,src={OUT},dst=/out \
         busybox:1.35 sh -c '{WRITER}' && \
         orchctl service update -q --constraint-rm node.hostname==n2 db"
    );
    n1.cmd("sh")?.args(["-c", &create]).limit(secs(120)).ok()?;

    println!("== the manager has orchd {}", FOURTH.version);
    move_to(stage, n3)?;
    move_to(stage, n2)?;

    println!("== only n2 has orchd {}", FOURTH.version);
    lab::install_package(n1, &package)?;
    move_to(stage, n3)?;
    move_to(stage, n2)?;

    println!("== the volume's node is upgraded");
    lab::install_package(n2, &package)?;
    move_to(stage, n3)?;
    stage.orchctl(n1, "service scale db=0")?;
    has_every_write(stage, n3)
}

/// Moves the volume, and waits until the writer has continued there.
fn move_to(stage: &Stage, target: Host) -> Result<()> {
    let manager = stage.host(1)?;
    stage.orchctl_until(manager, "node ls", "all nodes are ready", |nodes| {
        ensure!(!nodes.contains("may be old"), "it has no leader yet");
        ensure!(nodes.matches(" Ready ").count() == 3, "not all are ready");
        Ok(())
    })?;
    wait::until("the volume to be idle", SOON, || {
        let volume = manager.api(Daemon::Orchd).want("/orch/volumes/db")?;
        let is_idle = volume["Operation"].is_null() && volume["Installing"] == false;
        ensure!(is_idle && volume["Problem"] == "", "{volume}");
        Ok(())
    })?;
    let before = acknowledged(target)?.len();
    let name = target.name();
    let moving = lab::orchctl(manager).words(&format!("volume move db --to {name}"));
    contains(
        &moving.limit(secs(120)).ok()?,
        &[&format!("moved to {name}")],
    )?;
    let continued = wait::until("more writes", SOON, || {
        ensure!(acknowledged(target)?.len() > before + 10, "too few");
        Ok(())
    });
    stage.holds(&format!("the writer continues on {name}"), continued)
}

fn acknowledged(host: Host) -> Result<Vec<u64>> {
    let script = format!("touch {OUT}/acknowledged; cat {OUT}/acknowledged");
    numbers(&host.cmd("sh")?.args(["-c", &script]).ok()?)
}

fn numbers(lines: &str) -> Result<Vec<u64>> {
    Ok(lines.lines().map(str::parse).collect::<Result<_, _>>()?)
}

/// A writer that starts on an outdated copy acknowledges a number for the second time.
fn has_every_write(stage: &Stage, owner: Host) -> Result<()> {
    let counted = wait::until("the writer to end", SOON, || {
        let mut all = Vec::new();
        for host in stage.cluster.hosts() {
            all.extend(acknowledged(*host)?);
        }
        all.sort_unstable();
        let stored = numbers(&inside(owner, "db", "grep -vx 0 numbers")?)?;
        let (expected, found) = (all.len(), stored.len());
        ensure!(all == stored, "{found} numbers for {expected} writes");
        Ok(found)
    })?;
    stage.holds(&format!("the volume has all {counted} writes"), Ok(()))
}
