//! Secrets and configs. Their files are only on hosts whose tasks use them. New content of a secret
//! reaches its services, and can be rolled back.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Result, ensure};
use orch_lab::lab::{self, Daemon, Host};
use orch_lab::story::stage::{SOON, Stage};
use xtask_base::cmd::Cmd;
use xtask_base::wait;

use crate::support::harness::{in_swarm, refused};

const SECRET: &str = "only-containers-read-this";

/// Number of files with secrets and configs for tasks on a host. Hard links count once, and the
/// emptied files of ended tasks do not.
fn held(host: Host) -> Result<usize> {
    let listed = host.cmd("find")?;
    let folder = format!("{}/orchd/files", host.run().display());
    let listed = listed
        .args([&folder, "-type", "f", "-size", "+0", "-printf", "%i\\n"])
        .output()?;
    let inodes: BTreeSet<&str> = listed.stdout.lines().collect();
    Ok(inodes.len())
}

fn until_held(stage: &Stage, host: Host, count: usize) -> Result<()> {
    let claim = format!("{} holds {count} files of tasks", host.name());
    let truth = wait::until("it", SOON, || {
        let held = held(host)?;
        ensure!(held == count, "{held}");
        Ok(())
    });
    stage.holds(&claim, truth)
}

pub fn files_of_secrets_and_configs_are_only_on_hosts_whose_tasks_use_them(
    stage: &Stage,
) -> Result<()> {
    let (n1, n2) = (stage.host(1)?, stage.host(2)?);
    let docker = |words: &str| lab::docker(n1, Daemon::Orchd).words(words).ok();
    let script = format!("printf %s {SECRET} | docker secret create key -");
    lab::shell(n1, &script).ok()?;
    let file = n1.state().join("motd");
    fs::write(&file, "welcome\n")?;
    stage.orchctl(
        n1,
        &format!("config create --label a=b motd {}", file.display()),
    )?;
    let shown = docker("secret inspect key")?;
    ensure!(
        !shown.contains("Data"),
        "the output contains the secret: {shown}"
    );
    let shown = docker("config inspect --pretty motd")?;
    stage.says("docker shows the config", &shown, &["motd", "welcome"])?;

    stage.orchctl(
        n1,
        "service create --name web --constraint node.hostname==n2 --secret key --config \
         source=motd,target=/etc/motd,mode=0400,uid=5 busybox:1.35 sleep 1000000",
    )?;
    let task = stage.running("web", 1)?.remove(0);
    let read = stage.inside(&task, "cat /run/secrets/key /etc/motd")?;
    let expected = format!("{SECRET}welcome\n");
    ensure!(read.stdout == expected, "{}", read.shown());
    let mode = stage.inside(&task, "stat -c %a:%u /run/secrets/key /etc/motd")?;
    ensure!(mode.stdout == "444:0\n400:5\n", "{}", mode.shown());
    until_held(stage, n2, 2)?;
    let folder = format!("{}/orchd/files", n2.run().display());
    let access = n2.cmd("stat")?.args(["-c", "%a", &folder]).ok()?;
    ensure!(
        access.trim() == "700",
        "other users can enter {folder}: {access}"
    );
    until_held(stage, n1, 0)?;
    for host in [n1, n2] {
        let found = Cmd::new("grep")
            .args(["-rl", SECRET])
            .arg(host.state())
            .output()?;
        ensure!(
            found.stdout.is_empty(),
            "the secret is on a disk: {}",
            found.shown()
        );
    }

    refused(
        stage,
        n1,
        "secret rm key",
        &["in use by the following service: web"],
    )?;
    stage.orchctl(n1, "service rm web")?;
    until_held(stage, n2, 0)?;
    stage.orchctl(n1, "secret rm key")?;
    docker("config rm motd").map(drop)
}

#[test]
fn new_secret_content_reaches_services_and_can_be_rolled_back() -> Result<()> {
    in_swarm(1, |stage| {
        let n1 = stage.host(1)?;
        let write = |name: &str, text: &str| {
            let file = n1.state().join(name);
            fs::write(&file, text)?;
            anyhow::Ok(file.display().to_string())
        };
        let template = write(
            "template",
            "{{.Service.Name}} {{.Task.Slot}} on {{.Node.Hostname}}: {{secret \"key\"}}\n",
        )?;
        stage.orchctl(n1, &format!("secret create key {}", write("old", "old")?))?;
        stage.orchctl(
            n1,
            &format!("config create --template-driver golang motd {template}"),
        )?;
        stage.orchctl(
            n1,
            "service create --no-resolve-image --stop-grace-period 1s --name web --secret key \
             --config source=motd,target=/motd --hostname {{.Service.Name}}-{{.Task.Slot}} \
             --env AT={{.Node.Hostname}} busybox:1.35 sleep 1000000",
        )?;
        let reads = |expected: &str| {
            wait::until("it", SOON, || {
                let task = stage.running("web", 1)?.remove(0);
                let read = stage.script(&task, "cat /motd; hostname; echo $AT")?;
                ensure!(read.stdout == expected, "{}", read.shown());
                Ok(())
            })
        };
        reads("web 1 on n1: old\nweb-1\nn1\n")?;
        stage.orchctl(
            n1,
            &format!("secret update --data {} key", write("new", "new")?),
        )?;
        reads("web 1 on n1: new\nweb-1\nn1\n")?;
        stage.orchctl(n1, "service rollback web")?;
        reads("web 1 on n1: old\nweb-1\nn1\n")
    })
}
