//! Load balancing as clients see it: least connections, locality, outlier ejection and canaries.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::thread;

use anyhow::{Context as _, Result, anyhow};
use nix::sched::{CloneFlags, setns};
use orch_lab::lab::place::Place;
use orch_lab::lab::{self, CLIENT, Daemon, Host, probe};
use orch_lab::story::stage::{SOON, Stage, contains, ensure};
use xtask_base::wait;

use crate::support::faults::Fault;
use crate::support::group::{leader, three_managers};
use crate::support::harness::in_lab_with;

const METRICS: &str = "127.0.0.1:9325";
/// Responds with its slot, node and version. While `/slow` exists, it never ends a response. The
/// container outlives the server, so that a running task can refuse connections.
const SERVER: &str = r#"
mkdir -p /www/cgi-bin
cat >/www/cgi-bin/who <<END
#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n'
if [ -e /slow ]; then echo slot$SLOT slow; exec sleep 1000; fi
echo slot$SLOT $NODE $VERSION
END
chmod +x /www/cgi-bin/who
httpd -f -h /www & echo $! >/pid
trap exit TERM
sleep 1000000 & wait"#;

/// The service `web` with six tasks, and a client on n1.
struct Web<'a> {
    stage: &'a Stage,
    n1: Host,
    client: Place,
    vip: String,
}

/// Runs without the watch, because it kills daemons and servers.
#[test]
fn connections_avoid_slow_and_refusing_tasks_stay_near_and_survive_a_canary() -> Result<()> {
    in_lab_with(three_managers(), &[Fault::MissingTasks], |stage| {
        let web = Web::create(stage)?;
        web.eventually("six requests reach six tasks", 6, |responses| {
            count(responses, "slot") == 6 && BTreeSet::from_iter(responses).len() == 6
        })?;
        web.stays_in_its_zone()?;
        web.avoids_a_slow_task()?;
        web.ejects_a_refusing_task()?;
        web.loses_no_request_to_canaries()?;
        web.promotes_an_ejected_canary_only_by_force()
    })
}

fn count(responses: &[String], word: &str) -> usize {
    responses.iter().filter(|text| text.contains(word)).count()
}

/// Sends one request, and adds its connection to `open` if the task is slow.
fn request(vip: &str, open: &mut Vec<TcpStream>) -> Result<String> {
    let mut stream = TcpStream::connect((vip, 80))?;
    stream.set_read_timeout(Some(wait::patient(SOON)))?;
    stream.write_all(b"GET /cgi-bin/who HTTP/1.0\r\n\r\n")?;
    let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
    let response = lines
        .find(|line| line.starts_with("slot"))
        .context("no response")?;
    if response.ends_with("slow") {
        open.push(stream);
    } else {
        io::copy(&mut stream, &mut io::sink())?;
    }
    Ok(response)
}

impl<'a> Web<'a> {
    fn create(stage: &'a Stage) -> Result<Self> {
        let n1 = stage.host(1)?;
        n1.end(Daemon::Orchd, "TERM")?;
        lab::start_with(n1, &[format!("--metrics-addr={METRICS}")])?;
        stage.orchctl_until(n1, "node ls", "all nodes are ready", |nodes| {
            ensure(
                nodes.matches("Ready").count() == 3 && nodes.contains("Leader"),
                nodes,
            )
        })?;
        stage.orchctl(n1, "network create --driver overlay --attachable net")?;
        let create = "service create --detach --no-resolve-image --name web --network net \
                      --replicas 6 --replicas-max-per-node 2 --publish 8080:80 --env VERSION=v1 \
                      --env SLOT={{.Task.Slot}} --env NODE={{.Node.Hostname}} --update-monitor 1s \
                      --endpoint-opt drain=30s busybox:1.35 sh -c";
        lab::orchctl(n1).words(create).arg(SERVER).ok()?;
        stage.running("web", 6)?;
        let run = "run --detach --init --name client --network net busybox:1.35 sleep 1000000";
        lab::docker(n1, Daemon::Orchd).words(run).ok()?;
        Ok(Self {
            stage,
            n1,
            client: Place::container(n1, "client")?,
            vip: stage.cluster.vip("web", "net")?,
        })
    }

    fn orchctl(&self, words: &str) -> Result<String> {
        self.stage.orchctl(self.n1, words)
    }

    /// Sends requests one after the other. Returns each response or error.
    fn requests(&self, number: usize) -> Result<Vec<String>> {
        let (network, vip) = (File::open(self.client.network()?)?, self.vip.clone());
        // `setns` moves only the calling thread.
        let client = thread::spawn(move || {
            setns(network, CloneFlags::CLONE_NEWNET)?;
            let mut open = Vec::new();
            let send = |_| request(&vip, &mut open).unwrap_or_else(|error| error.to_string());
            Ok((0..number).map(send).collect())
        });
        client.join().map_err(|_| anyhow!("the client panicked"))?
    }

    /// Waits until a change has reached the client's node, and then checks a fresh batch, so that
    /// chance cannot pass the check.
    fn eventually(&self, claim: &str, number: usize, check: fn(&[String]) -> bool) -> Result<()> {
        wait::until(claim, SOON, || self.batch(number, check))?;
        self.stage.holds(claim, self.batch(number, check))
    }

    fn batch(&self, number: usize, check: fn(&[String]) -> bool) -> Result<()> {
        let responses = self.requests(number)?;
        ensure(check(&responses), format!("{responses:?}"))
    }

    fn in_first_task(&self, script: &str) -> Result<()> {
        let tasks = self.stage.cluster.running("web")?;
        let task = tasks
            .iter()
            .find(|task| task.slot == 1)
            .context("web.1 is not running")?;
        let output = self.stage.script(task, script)?;
        ensure(output.success(), output.shown())
    }

    fn stays_in_its_zone(&self) -> Result<()> {
        self.orchctl("service update --detach --endpoint-opt prefer=node.labels.zone web")?;
        for node in ["n1", "n2"] {
            self.orchctl(&format!("node update --label-add zone=a {node}"))?;
        }
        self.eventually("requests stay in the client's zone", 40, |responses| {
            let (own, near) = (count(responses, "n1"), count(responses, "n2"));
            own + near == 40 && near > 0
        })?;
        self.orchctl("service update --detach --label-rm orch.endpoint.prefer web")?;
        self.eventually("requests reach all nodes again", 12, |all| {
            count(all, "n3") > 0
        })
    }

    fn avoids_a_slow_task(&self) -> Result<()> {
        self.in_first_task("touch /slow")?;
        // Round robin would send it 10.
        let avoided = self.batch(60, |all| {
            count(all, "slot") == 60 && (1..=6).contains(&count(all, "slow"))
        });
        self.stage.holds("a slow task gets few requests", avoided)?;
        self.in_first_task("rm /slow")
    }

    fn ejects_a_refusing_task(&self) -> Result<()> {
        let stage = self.stage;
        self.in_first_task("kill $(cat /pid)")?;
        let shown = wait::until("it", SOON, || {
            self.requests(24)?;
            let why = stage.orchctl(stage.host(2)?, "why web")?;
            let why = Vec::from_iter(why.split_whitespace()).join(" ");
            contains(&why, &["EJECTED", "web.1 80 n1"])?;
            let curl = self.n1.cmd("curl")?.words("--silent --fail");
            let metrics = curl.arg(format!("http://{METRICS}/metrics")).ok()?;
            contains(
                &metrics,
                &["orchd_ejected_ports 1", "orchd_ejections_total"],
            )
        });
        stage.holds("`why` and the metrics show the ejection", shown)?;
        let avoided = self.batch(60, |all| count(all, "slot") >= 57);
        stage.holds("only trial connections fail", avoided)?;
        self.in_first_task("httpd -h /www")?;
        self.eventually("the task returns", 12, |all| count(all, "slot1") > 0)
    }

    fn loses_no_request_to_canaries(&self) -> Result<()> {
        let stage = self.stage;
        self.orchctl("service update --quiet --replicas 2 --update-canary 10% web")?;
        let published = format!("tcp,{},8080", stage.host(2)?.address());
        let load = |place, target| probe::load_within(place, 20, &[target], SOON);
        let outside = Place::Namespace(CLIENT.to_owned());
        let loads = [
            load(&self.client, format!("tcp,{},80", self.vip))?,
            load(&outside, published)?,
        ];

        let failed = stage.refused(self.n1, "service update --args no-such-program web")?;
        stage.says(
            "a failing canary ends its update",
            &failed,
            &["rolled back", "canary task"],
        )?;
        self.start_canary("v2")?;
        self.orchctl("service rollback web")?;
        self.eventually("a rollback removes the canary", 100, |all| {
            count(all, "v1") == 100
        })?;

        self.start_canary("v3")?;
        self.replace_leader()?;
        // As one of three tasks, it would get 100.
        wait::until("the canary to get a tenth of the requests", SOON, || {
            self.batch(300, |all| (15..=50).contains(&count(all, "v3")))
        })?;
        self.orchctl("service ps web")?;
        self.orchctl("service promote --detach web")?;
        self.replace_leader()?;
        let state = "service inspect --format {{.UpdateStatus.Message}} web";
        stage.orchctl_until(self.n1, state, "the update completes", |text| {
            contains(text, &["update completed"])
        })?;
        self.eventually("all tasks are updated", 12, |all| count(all, "v3") == 12)?;
        let ended = loads.into_iter().try_for_each(|load| load.end().map(drop));
        stage.holds("no request was lost", ended)
    }

    fn promotes_an_ejected_canary_only_by_force(&self) -> Result<()> {
        let stage = self.stage;
        let update = lab::orchctl(self.n1).words("service update --no-healthcheck --init web");
        update.args(["--args", "httpd -f -p 81"]).ok()?;
        wait::until("the canary to be shown as failing", SOON, || {
            self.requests(60)?;
            contains(
                &self.orchctl("service ps web")?,
                &["failing: port 80 is ejected by n1"],
            )
        })?;
        contains(&self.orchctl("why web")?, &["the canary is failing"])?;
        for verb in ["promote", "update --label-rm orch.update.canary"] {
            let error = stage.refused(stage.host(2)?, &format!("service {verb} --detach web"))?;
            stage.says("it is not promoted", &error, &["is failing", "--force"])?;
        }
        self.orchctl("service promote --force --detach web")
            .map(drop)
    }

    fn start_canary(&self, version: &str) -> Result<()> {
        let update = format!("service update --env-add VERSION={version} --health-interval 1s web");
        let update = lab::orchctl(self.n1).words(&update);
        let output = update
            .args(["--health-cmd", "wget -qO- 127.0.0.1/cgi-bin/who"])
            .output()?;
        ensure(output.success(), output.shown())?;
        self.stage.says(
            "the update is held",
            &output.shown(),
            &["update held", "10%"],
        )
    }

    fn replace_leader(&self) -> Result<()> {
        let stage = self.stage;
        let old = leader(stage, self.n1)?;
        let other = stage.host(if old == self.n1 { 2 } else { 1 })?;
        old.kill(Daemon::Orchd)?;
        wait::until("an election", SOON, || {
            ensure(leader(stage, other)? != old, "the leader is the same")
        })?;
        lab::start(old, Daemon::Orchd)?;
        stage.orchctl_until(old, "node ls", "the old leader is back", |nodes| {
            ensure(
                nodes.matches("Ready").count() == 3 && nodes.contains("Leader"),
                nodes,
            )
        })?;
        Ok(())
    }
}
