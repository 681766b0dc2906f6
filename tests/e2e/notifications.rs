//! Notifications to the real Alertmanager, the real ntfy and webhooks, all on the lab's client.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use orch_lab::lab::{self, CLIENT, Daemon, Host, host};
use orch_lab::story::stage::{SOON, Stage, contains};
use serde_json::Value;
use tempfile::TempDir;
use xtask_base::cmd::{Background, Cmd};
use xtask_base::{ntfy, wait, workspace};

use crate::support::group;
use crate::support::harness::in_lab;

/// It is in the URLs, and in the output of the task that crashes.
const SECRET: &str = "swordfish";
/// A problem's minute of grace, with time to spare.
const NOTICED: Duration = Duration::from_mins(3);
const ALERTS: &str = "9093/api/v2/alerts";
const TOPIC: &str = "9080/swordfish/json?poll=1";

#[test]
fn receivers_learn_once_of_the_beginning_and_the_end_of_a_problem() -> Result<()> {
    in_lab(group::three_managers(), |stage| {
        let (n2, servers) = (stage.host(2)?, Servers::start()?);
        group::await_managers(stage, n2, stage.cluster.hosts())?;
        add_receivers(stage, n2)?;
        cause_problems(stage, n2)?;
        let all = [
            "shop_db is down",
            "lasting is down",
            "shop_web keeps crashing",
        ];
        let told = wait::until("all receivers to be told", NOTICED, || {
            let texts = [
                servers.hook("flaky")?,
                servers.hook("slack")?,
                get(ALERTS)?,
                get(TOPIC)?,
            ];
            texts.iter().try_for_each(|text| contains(text, &all))
        });
        stage.holds("all are told, although one receiver hangs", told)?;
        for (words, wanted) in [
            ("why", &all[..]),
            ("why shop", &all[..1]),
            ("why web", &all[2..]),
        ] {
            stage.says(words, &stage.orchctl(n2, words)?, wanted)?;
        }
        let list = "notify ls --format {{.Name}}={{.Problems}}{{.Error}}";
        stage.orchctl_until(n2, list, "the deliveries are stored", |list| {
            contains(list, &["flaky=3", "hanging=0no response"])
        })?;

        replace_leader(stage, &servers)?;
        stage.orchctl(
            n2,
            "service update -d --constraint-rm node.hostname==mars shop_db",
        )?;
        stage.orchctl(n2, "service rm shop_web")?;
        let ended = wait::until("the ends to be told", NOTICED, || {
            contains(&get(TOPIC)?, &["RESOLVED Service shop_db"])?;
            let (firing, resolved) = (get(ALERTS)?, servers.objects("Resolved")?);
            ensure!(
                firing.contains("lasting") && !firing.contains("shop_"),
                "{firing}"
            );
            ensure!(resolved == ["shop_db", "shop_web"], "{resolved:?}");
            Ok(())
        });
        stage.holds("the new leader tells the ends", ended)?;
        let started = servers.objects("Started")?;
        ensure!(started == ["lasting", "shop_db", "shop_web"], "{started:?}");

        stage.orchctl(n2, "notify rm hanging")?;
        let mut texts = vec![
            servers.hook("flaky")?,
            stage.orchctl(n2, "notify ls")?,
            stage.orchctl(n2, "audit")?,
        ];
        for host in stage.cluster.hosts() {
            texts.push(fs::read_to_string(host.log(Daemon::Orchd))?);
        }
        ensure!(!texts.concat().contains(SECRET), "{texts:?}");
        Ok(())
    })
}

fn add_receivers(stage: &Stage, host: Host) -> Result<()> {
    let client = lab::client_address();
    for receiver in [
        format!("flaky http://{client}:9000/flaky/{SECRET}"),
        format!("hanging http://{client}:9000/hanging/{SECRET}"),
        format!("tls https://{client}:9443/tls/{SECRET}"),
        format!("--format slack slack http://{client}:9000/slack/{SECRET}"),
        format!("--format heartbeat alive http://{client}:9000/alive/{SECRET}"),
        format!("--format ntfy phone http://{client}:9080/{SECRET}"),
        format!("--format alertmanager alerts http://{client}:9093"),
    ] {
        stage.orchctl(host, &format!("notify add {receiver}"))?;
    }
    stage.orchctl(host, "notify test phone alerts")?;
    contains(&get(ALERTS)?, &["OrchdTest"])?;
    contains(&get(TOPIC)?, &["orchd (phone)", "This is a test"])?;
    contains(&stage.refused(host, "notify test tls")?, &["certificate"])
}

/// Also deploys, updates and drains `fine`, of which nobody may be told.
fn cause_problems(stage: &Stage, host: Host) -> Result<()> {
    let (shop, nowhere) = (
        "--label com.docker.stack.namespace=shop",
        "--constraint node.hostname==mars",
    );
    let (idle, crash) = ("sleep 1000", format!("echo {SECRET}; sleep 10; exit 3"));
    for (options, script) in [
        (format!("-d --name shop_db {shop} {nowhere}"), idle),
        (format!("-d --name lasting {nowhere}"), idle),
        (format!("-d --name shop_web {shop}"), crash.as_str()),
        (
            "--name fine --replicas 3 --stop-grace-period 1s".to_owned(),
            idle,
        ),
    ] {
        let create = format!("service create {options} busybox:1.35 sh -c");
        lab::orchctl(host).words(&create).arg(script).ok()?;
    }
    stage.orchctl(host, "service update -d --force fine")?;
    stage
        .orchctl(host, "node update --availability drain n3")
        .map(drop)
}

/// The old leader comes back trusting the webhooks' certificate.
fn replace_leader(stage: &Stage, servers: &Servers) -> Result<()> {
    let old = group::leader(stage, stage.host(1)?)?;
    old.kill(Daemon::Orchd)?;
    let beats = wait::until("a heartbeat of the next leader", SOON, || {
        let senders = servers.hook("alive")?;
        ensure!(
            senders
                .lines()
                .last()
                .is_some_and(|sender| sender != old.address()),
            "{senders}"
        );
        Ok(())
    });
    stage.holds("heartbeats go on after an election", beats)?;
    let roots = old.state().join("roots.pem");
    fs::copy(servers.directory.path().join("cert.pem"), &roots)?;
    lab::start_with_variables(old, &[format!("SSL_CERT_FILE={}", roots.display())], &[])?;
    group::await_managers(stage, old, stage.cluster.hosts())?;
    stage.orchctl(old, "notify test tls")?;
    contains(&servers.hook("tls")?, &["This is a test"])
}

fn get(port_and_path: &str) -> Result<String> {
    host::cmd_on(CLIENT, "curl")?
        .arg("-fsS")
        .arg(format!("http://127.0.0.1:{port_and_path}"))
        .ok()
}

/// They run until this value is dropped.
struct Servers {
    _running: [Background; 3],
    directory: TempDir,
}

impl Servers {
    fn start() -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().display();
        fs::write(
            format!("{path}/am.yml"),
            "{route: {receiver: a}, receivers: [{name: a}]}",
        )?;
        Cmd::new("openssl")
            .words("req -x509 -newkey ed25519 -nodes -keyout key.pem -out cert.pem -subj /CN=hooks")
            .words("-addext basicConstraints=CA:FALSE -addext")
            .arg(format!("subjectAltName=IP:{}", lab::client_address()))
            .dir(directory.path())
            .ok()?;
        let hooks = workspace::root().join("tests/e2e/notifications/hooks.py");
        let running = [
            host::cmd_on(CLIENT, "python3")?
                .arg(hooks)
                .arg(directory.path())
                .background()?,
            host::cmd_on(CLIENT, "prometheus-alertmanager")?
                .words("--cluster.listen-address= --log.level=warn")
                .args([
                    format!("--config.file={path}/am.yml"),
                    format!("--storage.path={path}"),
                ])
                .background()?,
            host::cmd_on(CLIENT, &ntfy::program().to_string_lossy())?
                .words("serve --listen-http :9080 --log-level warn")
                .words("--visitor-request-limit-exempt-hosts 127.0.0.1")
                .background()?,
        ];
        for server in [ALERTS, TOPIC, "9000/ready"] {
            wait::until(server, SOON, || get(server))?;
        }
        Ok(Self {
            _running: running,
            directory,
        })
    }

    /// What a webhook has accepted, one request in each line.
    fn hook(&self, name: &str) -> Result<String> {
        Ok(fs::read_to_string(self.directory.path().join(name))?)
    }

    /// The objects in one list of all JSON messages, sorted.
    fn objects(&self, list: &str) -> Result<Vec<String>> {
        let mut objects = Vec::new();
        for line in self.hook("flaky")?.lines() {
            let message: Value = serde_json::from_str(line)?;
            let alerts = message[list].as_array().into_iter().flatten();
            objects.extend(alerts.filter_map(|alert| alert["Object"].as_str().map(str::to_owned)));
        }
        objects.sort();
        Ok(objects)
    }
}
