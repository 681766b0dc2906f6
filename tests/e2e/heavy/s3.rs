//! Scheduled backups to a real server for S3, through its outage and the death of orchd in a pause.

use anyhow::{Result, ensure};
use orch_lab::lab::volumes::{self, inside};
use orch_lab::lab::{self, Daemon, Host, Options};
use xtask_base::cmd::Background;
use xtask_base::wait::{self, secs};

use crate::support::harness::in_lab;
use crate::volumes::Operator;

const KEYS: &str = "AWS_ACCESS_KEY_ID=orchd\\nAWS_SECRET_ACCESS_KEY=only-for-this-test";
const LABEL: &str = "orchctl service update -q db --label-add orch.volumes";
const FILES: u32 = 100_000;
const CHECKSUM: &str = "find . -type f | sort | xargs cat | md5sum; find . -type f | wc -l";

#[test]
fn backups_to_s3_survive_an_outage_and_never_leave_a_task_frozen() -> Result<()> {
    in_lab(Options::swarm(2), |stage| {
        let (manager, worker) = (stage.host(1)?, stage.host(2)?);
        let operator = &Operator { stage, manager };
        let server = start_server(manager)?;
        operator.add_repository(
            &format!("s3:http://{}:9000/backups", manager.address()),
            KEYS,
        )?;
        operator.run(
            "orchctl service create -q --name db --init --mount src=db,dst=/data \
             --constraint node.role==worker --health-cmd true --health-interval 1s \
             --label orch.volumes.backup.to=offsite busybox:1.35 sleep 1d",
        )?;
        let task = stage.cluster.only("db")?;
        let fill = format!("head -c {FILES}000 /dev/urandom | split -a 5 -b 1000");
        let saved = inside(operator.owner("db")?, "db", &format!("{fill}; {CHECKSUM}"))?;

        operator.run(&format!(
            "{LABEL}.backup='@every 20s' --label-add orch.volumes.backup.max-pause=20s"
        ))?;
        paused(worker, &task.container, true)?;
        worker.signal(Daemon::Orchd, "STOP")?;
        stage.holds(
            "the task thaws while orchd hangs",
            paused(worker, &task.container, false),
        )?;
        worker.signal(Daemon::Orchd, "CONT")?;
        paused(worker, &task.container, true)?;
        worker.kill(Daemon::Orchd)?;
        stage.holds(
            "the task thaws without orchd",
            paused(worker, &task.container, false),
        )?;
        lab::start(worker, Daemon::Orchd)?;
        wait::until("a scheduled backup", secs(300), || {
            let volume = operator.volume("db")?;
            ensure!(!volume["LastBackup"].is_null(), "{volume}");
            Ok(())
        })?;
        operator.run("orchctl service update -q db --label-rm orch.volumes.backup")?;
        operator.owner("db")?;

        drop(server);
        operator.says(
            "! orchctl volume backup db",
            &["the backup of db has failed"],
        )?;
        operator.says("orchctl volume ls", &["its last backup has failed"])?;
        ensure!(
            stage.cluster.only("db")?.id == task.id,
            "a pause has cost the task"
        );
        let _server = start_server(manager)?;
        inside(worker, "db", "rm xaaaaa")?;
        operator.run("orchctl volume restore --yes db")?;
        ensure!(inside(worker, "db", CHECKSUM)? == saved && saved.contains(&FILES.to_string()));
        operator.says(
            "orchctl volume ls --format {{.Node}}:{{.Copies}}",
            &["n2:n2"],
        )
    })
}

fn start_server(host: Host) -> Result<Background> {
    let server = host
        .cmd(volumes::minio()?)?
        .words("server --quiet")
        .arg(host.state().join("s3"));
    let server = server
        .env("MINIO_ROOT_USER", "orchd")
        .env("MINIO_ROOT_PASSWORD", "only-for-this-test");
    let server = server
        .env("HOME", host.state())
        .env("MINIO_UPDATE", "off")
        .env("MINIO_BROWSER", "off");
    let server = server.limit(secs(1200)).background()?;
    let probe = || {
        host.cmd("curl")?
            .words("-sf 127.0.0.1:9000/minio/health/cluster")
            .ok()
    };
    wait::until("the server", secs(60), probe).map(|_| server)
}

fn paused(host: Host, container: &str, wanted: bool) -> Result<()> {
    wait::until("the container's state", secs(300), || {
        let found = host
            .api(Daemon::Engine)
            .want(&format!("/containers/{container}/json"))?;
        ensure!(found["State"]["Paused"] == wanted && found["State"]["Running"] == true);
        Ok(())
    })
}
