//! Step 9 of the user's story: orchd is killed while clients send requests.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use xtask_base::wait;

use super::cluster::{Task, same};
use super::overlay;
use super::stage::{SOON, Stage, ensure};
use crate::lab::{self, Daemon, Host};

/// Shell script that starts two clients in the background. One opens a new connection for each
/// request, and the other one keeps its connection. Both write their results to files in their
/// container, so that no result is lost while orchd is down.
const CLIENTS: &str = r#"
rm -f /tmp/stop /tmp/kept
(
    ok=0; bad=0
    while [ ! -e /tmp/stop ]; do
        answer=$(timeout 3 redis-cli -h VIP ping 2>&1)
        if [ "$answer" = PONG ]; then ok=$((ok + 1)); else bad=$((bad + 1)); fi
        echo "$ok $bad" >/tmp/count.new
        mv /tmp/count.new /tmp/count
    done
    touch /tmp/stopped
) >/dev/null 2>&1 &
redis-cli -h VIP -r -1 -i 0.02 ping >/tmp/kept 2>&1 &
echo $! >/tmp/kept.pid
"#;

/// Number of requests that must succeed before orchd is killed, then while it is down, and again
/// after it has been started.
const REQUESTS: u64 = 50;

/// Kills orchd with SIGKILL on the manager, then on a worker. No request of the clients may fail,
/// and the cluster's state must be the same afterwards.
pub fn kill_orchd(stage: &Stage) -> Result<()> {
    let redis1 = stage.cluster.only("redis1")?;
    let vip = stage.cluster.vip("redis2", "sandbox")?;
    let before = stage.cluster.memory()?;
    stage.script(&redis1, &CLIENTS.replace("VIP", &vip))?;
    // The clients' host is looked up before orchd is killed, because orchd cannot answer this while
    // it is down.
    let place = stage.cluster.host_of(&redis1)?;
    let client = Client {
        stage,
        host: place,
        container: redis1.container.clone(),
    };
    for host in [stage.host(1)?, stage.host(2)?] {
        kill_one(stage, &client, host)?;
        let now = wait::until("the cluster to be as before", SOON, || {
            same(&before, &stage.cluster.memory()?)
        });
        stage.holds(
            "services, tasks, addresses, networks and tokens are as before",
            now,
        )?;
    }
    client.stop(&redis1)?;
    overlay::ran_once(stage)
}

fn kill_one(stage: &Stage, client: &Client<'_>, host: Host) -> Result<()> {
    let name = host.name();
    client.goes_on("requests succeed before")?;
    stage.detail(format!("  # cargo xtask lab kill {name} orchd"));
    host.kill(Daemon::Orchd)?;
    client.goes_on(&format!("requests succeed while orchd on {name} is down"))?;
    stage.detail(format!("  # cargo xtask lab start {name} orchd"));
    lab::start(host, Daemon::Orchd)?;
    let claim = "all nodes are ready again";
    stage.orchctl_until(stage.host(1)?, "node ls", claim, |list| {
        ensure(list.matches("Ready").count() == 3, list)
    })?;
    client.goes_on("requests succeed after")
}

struct Client<'a> {
    stage: &'a Stage,
    host: Host,
    container: String,
}

impl Client<'_> {
    /// Waits up to 30 s until [`REQUESTS`] more requests on new connections have succeeded. Fails
    /// if they have not, or if any such request has ever failed. Prints `claim` with the result.
    fn goes_on(&self, claim: &str) -> Result<()> {
        let (start, _) = self.counts().unwrap_or_default();
        let went = wait::until(claim, Duration::from_secs(30), || {
            let (ok, bad) = self.counts()?;
            ensure(
                ok >= start + REQUESTS,
                format!("{ok} requests succeeded, {bad} failed"),
            )
        });
        let failed = self.counts().map(|(_, bad)| bad);
        let truth = went
            .and(failed)
            .and_then(|failed| ensure(failed == 0, format!("{failed} requests failed")));
        self.stage.holds(claim, truth)
    }

    /// Ends both clients and checks that none of their requests has failed.
    fn stop(&self, task: &Task) -> Result<()> {
        self.run("touch /tmp/stop; kill $(cat /tmp/kept.pid)")?;
        wait::until("the client to stop", SOON, || {
            ensure(
                self.run("ls /tmp/stopped")?.contains("stopped"),
                "it still runs",
            )
        })?;
        let (ok, bad) = self.counts()?;
        let claim = format!("of {} requests by {} none failed", ok + bad, task.name);
        self.stage
            .holds(&claim, ensure(bad == 0, format!("{bad} failed")))?;
        self.stage.tell(&format!(
            "All {ok} requests succeeded, because eBPF carries them and not the daemon."
        ));
        let kept = self.run("grep -c PONG /tmp/kept; grep -v PONG /tmp/kept")?;
        let (answers, errors) = kept.split_once('\n').unwrap_or((&kept, ""));
        let claim = format!("one connection stayed open all the time, and got {answers} answers");
        self.stage.holds(&claim, {
            ensure(
                errors.trim().is_empty() && answers.parse().is_ok_and(|n: u64| n > 0),
                errors,
            )
        })
    }

    /// The numbers of succeeded and of failed requests of the client that opens a new connection
    /// for each request. Fails if its first request has not ended yet.
    fn counts(&self) -> Result<(u64, u64)> {
        let text = self.run("cat /tmp/count")?;
        match text.split_whitespace().collect::<Vec<_>>()[..] {
            [ok, bad] => Ok((ok.parse()?, bad.parse()?)),
            _ => bail!("the client has not begun: {text}"),
        }
    }

    fn run(&self, script: &str) -> Result<String> {
        let docker = lab::docker(self.host, Daemon::Engine);
        let output = docker
            .args(["exec", &self.container, "sh", "-c", script])
            .output();
        Ok(output.context("the engine does not answer")?.stdout)
    }
}
