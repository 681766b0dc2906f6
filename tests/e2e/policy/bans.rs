//! The real fail2ban on a worker bans a client on all nodes, with a token that can do nothing else.

use anyhow::{Result, ensure};
use orch_ebpf_common::DropReason;
use orch_lab::lab::projects::Project;
use orch_lab::lab::{self, CLIENT, Options};
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::{wait, workspace};

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

/// Starts fail2ban with the packaged action, and with its files in the current directory.
const FAIL2BAN: &str = r#"
mkdir -p f2b/action.d f2b/filter.d; cp "$ACTION" f2b/action.d; : >access.log
cp /etc/fail2ban/fail2ban.conf f2b
cat >f2b/fail2ban.local <<END
[DEFAULT]
logtarget = $PWD/f2b/log
socket = /run/f2b.sock
pidfile = /run/f2b.pid
dbfile = None
END
cat >f2b/filter.d/web.conf <<END
[Definition]
failregex = failed login from <HOST>
datepattern = {NONE}
END
cat >f2b/jail.conf <<END
[web]
enabled = true
filter = web
backend = polling
logpath = $PWD/access.log
maxretry = 2
bantime = 1h
action = orchd[options="--context bans", name=web]
[recidive]
enabled = true
filter = web
backend = polling
logpath = $PWD/access.log
bantime = 1w
action = orchd[options="--context bans"]
END
fail2ban-client -c f2b start </dev/null >f2b/start 2>&1 || { cat f2b/start; exit 1; }
"#;

#[test]
fn fail2ban_on_a_worker_bans_a_client_on_all_nodes() -> Result<()> {
    let faults = &[Fault::MissingTasks, Fault::Drops(DropReason::Banned)];
    in_lab_with(Options::swarm(2), faults, |stage| {
        let (manager, worker) = (stage.host(1)?, stage.host(2)?);
        let project = Project::copy(worker, "tests/e2e/compose/projects/site")?;
        let typed = |script: &str| {
            stage.typed(
                worker,
                &project,
                &format!("unset DOCKER_HOST ORCH_HOST; {script}"),
            )
        };
        let context = worker.state().join("bans.context").display().to_string();
        stage.orchctl(
            manager,
            "service create -d --name web -p 8080:80 busybox:1.35 httpd -f -h /etc",
        )?;
        stage.orchctl(manager, "api enable")?;
        stage.orchctl(
            manager,
            &format!("token create bans --role bouncer --context-file {context}"),
        )?;
        typed(&format!("orchctl context import bans {context}"))?;
        contains(
            &typed("! orchctl --context bans service ls 2>&1")?,
            &["token:bans is bouncer"],
        )?;
        let action = workspace::root().join("packaging/files/etc/fail2ban/action.d/orchd.conf");
        typed(&format!("ACTION={}\n{FAIL2BAN}", action.display()))?;
        expect_pages(stage, true)?;

        let client = lab::client_address();
        typed(&format!(
            "for i in 1 2; do echo failed login from {client} >>access.log; done"
        ))?;
        let is_listed = |list: &str| contains(list, &[&client, "minutes", "fail2ban web"]);
        stage.orchctl_until(manager, "ban ls", "the client is banned", is_listed)?;
        expect_pages(stage, false)?;
        let trace = stage.orchctl(manager, &format!("net trace {client} n2:8080"))?;
        contains(&trace, &["is banned"])?;
        each_owner_lifts_its_own_ban(stage, typed)?;
        expect_pages(stage, true)?;
        contains(
            &stage.orchctl(manager, "audit --caller bans")?,
            &["ban.add", "ban.remove", &client],
        )?;

        let list = "seq 0 19999 | awk '{ print \"198.18.\" int($1 / 256) \".\" $1 % 256 }'";
        let ban = "orchctl --context bans ban";
        let counts = typed(&format!(
            "{{ {list}; echo oops; }} | {ban} add - 2>/dev/null || {ban} ls -q | wc -l
             {{ {list}; echo {client}; }} | {ban} add --for 1d - >/dev/null; {ban} ls -q | wc -l"
        ))?;
        ensure!(counts.split_whitespace().eq(["0", "20001"]), "{counts}");
        expect_pages(stage, false)?;
        node_is_exempt_at_a_new_address(stage)
    })
}

/// The jail `web` has banned the client already.
fn each_owner_lifts_its_own_ban(
    stage: &Stage,
    typed: impl Fn(&str) -> Result<String>,
) -> Result<()> {
    let (manager, client) = (stage.host(1)?, lab::client_address());
    let expect_owners = |owners: &str| {
        stage.orchctl_until(manager, "ban ls --format {{.Owners}}", owners, |list| {
            ensure!(list.trim() == owners, "{list}");
            Ok(())
        })
    };
    stage.orchctl(manager, &format!("ban add {client}"))?;
    typed(&format!(
        "fail2ban-client -c f2b set recidive banip {client}"
    ))?;
    expect_owners("fail2ban/n2/web, manual, fail2ban/n2/recidive")?;
    typed(&format!("fail2ban-client -c f2b set web unbanip {client}"))?;
    expect_owners("manual, fail2ban/n2/recidive")?;
    contains(
        &stage.orchctl(manager, "ban ls --owner fail2ban/n2/recidive")?,
        &["days"],
    )?;
    typed("fail2ban-client -c f2b stop")?;
    expect_owners("manual")?;
    stage.refused(manager, &format!("ban rm --owner other {client}"))?;
    stage
        .orchctl(manager, &format!("ban rm {client}"))
        .map(drop)
}

fn node_is_exempt_at_a_new_address(stage: &Stage) -> Result<()> {
    stage.orchctl(stage.host(1)?, "ban add 198.19.0.0/24")?;
    for index in [1, 2] {
        let add = format!("address add 198.19.0.{index}/24 dev eth0");
        stage.host(index)?.cmd("ip")?.words(&add).ok()?;
    }
    wait::until("n2 to reach n1 from a banned range", SOON, || {
        let page = stage.on("n2", "curl -sS -m 1 http://198.19.0.1:8080/hostname")?;
        ensure!(page.success(), "{}", page.shown());
        Ok(())
    })
}

/// Waits until every node answers the client, or none does.
fn expect_pages(stage: &Stage, answers: bool) -> Result<()> {
    stage.cluster.hosts().iter().try_for_each(|host| {
        wait::until("the published port", SOON, || {
            let page = stage.on(
                CLIENT,
                &format!("curl -sS -m 1 http://{}:8080/hostname", host.address()),
            )?;
            let is_right = if answers {
                page.success()
            } else {
                page.shown().contains("timed out")
            };
            ensure!(is_right, "{}", page.shown());
            Ok(())
        })
    })
}
