//! The proxy's connections are retried like those of any container.

use anyhow::Result;
use orch_lab::lab::{self, Daemon, Options, https};
use orch_lab::story::stage::{contains, ensure};

use super::{OK, certify, enable, in_lab, proxy_serves};

const METRICS: &str = "127.0.0.1:9325";

#[test]
fn node_retries_the_proxys_connection_to_a_task_that_has_stopped_listening() -> Result<()> {
    in_lab(Options::swarm(1), |stage| {
        let host = stage.host(1)?;
        host.end(Daemon::Orchd, "TERM")?;
        lab::start_with(host, &[format!("--metrics-addr={METRICS}")])?;
        let has_leader = |nodes: &str| contains(nodes, &["Ready", "Leader"]);
        stage.orchctl_until(host, "node ls", "the node is ready", has_leader)?;
        enable(stage, "")?;
        certify(stage, "*.lab.test")?;
        let create = "service create -d --name shop --replicas 2 --init \
                      -l orch.http.3000.hosts=shop.lab.test busybox:1.35 sh -c";
        let serve = "echo >/index.html; httpd -p 3000; exec sleep 1d";
        lab::orchctl(host).words(create).arg(serve).ok()?;
        let tasks = stage.running("shop", 2)?;
        proxy_serves(stage, host, "shop.lab.test")?;

        stage.script(&tasks[0], "killall httpd")?;
        for _ in 0..10 {
            let request = https::curl(&host.address()).arg("https://shop.lab.test");
            contains(&request.output()?.shown(), &[OK])?;
        }
        // Traefik repeats a refused request too, but only after 250 ms.
        let curl = host.cmd("curl")?.words("--silent --fail");
        let metrics = curl.arg(format!("http://{METRICS}/metrics")).ok()?;
        let mut lines = metrics.lines();
        let retried = lines.find_map(|it| it.strip_prefix("orchd_retried_connections_total "));
        let checked = ensure(retried.is_some_and(|count| count != "0"), &metrics);
        stage.holds("the node has retried them", checked)
    })
}
