//! Monitoring tools that run as a task. Their container has `/var/run/docker.sock` mounted, as in
//! stack files for Docker Swarm. They must find the cluster's services.

use std::fs;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::http::Api;
use orch_lab::lab::place::inspect;
use orch_lab::lab::{self, Daemon, Host};
use orch_lab::story::stage::{self, SOON, Stage};
use serde_json::Value;
use xtask_base::wait;

use crate::support::harness::in_swarm;

const SOCKET: &str = "/var/run/docker.sock";
/// The address of Prometheus on the host.
const LISTEN: &str = "127.0.0.1:9099";
/// The targets that Prometheus must find, one for each role of its service discovery: the role, and
/// the name and value of a label.
const FOUND: [(&str, &str, &str); 3] = [
    ("nodes", "__meta_dockerswarm_node_hostname", "n1"),
    ("services", "__meta_dockerswarm_service_name", "web"),
    ("tasks", "__meta_dockerswarm_service_label_team", "shop"),
];
/// The requests of Traefik's Swarm provider (`pkg/provider/docker/pswarm.go`), and a part of each
/// answer.
const POLLED: [(&str, &str); 4] = [
    ("/v1.44/version", "ApiVersion"),
    ("/v1.44/services", "VirtualIPs"),
    (
        "/v1.44/networks?filters=%7B%22scope%22%3A%7B%22swarm%22%3Atrue%7D%7D",
        "\"net\"",
    ),
    (
        "/v1.44/tasks?filters=%7B%22service%22%3A%7B%22web%22%3Atrue%7D%2C\
         %22desired-state%22%3A%7B%22running%22%3Atrue%7D%7D",
        "NetworksAttachments",
    ),
];

#[test]
fn monitoring_tools_that_mount_dockers_socket_find_the_clusters_services() -> Result<()> {
    in_swarm(1, |stage| {
        let n1 = stage.host(1)?;
        stage.orchctl(n1, "network create --driver overlay net")?;
        let web = "--label team=shop --network net --publish 8080:80 busybox:1.35 httpd -f";
        stage.orchctl(n1, &format!("service create --detach --name web {web}"))?;
        let mount = format!("type=bind,source={SOCKET},target={SOCKET},readonly");
        let proxy =
            format!("--name proxy --network net --mount {mount} busybox:1.35 sleep 1000000");
        stage.orchctl(n1, &format!("service create --detach {proxy}"))?;
        stage.running("web", 1)?;
        let proxy = stage.running("proxy", 1)?.remove(0);
        let pid = inspect(n1, &proxy.container, "{{.State.Pid}}")?;
        let socket = format!("/proc/{pid}/root{SOCKET}");
        for (path, wanted) in POLLED {
            let answer = Api::new(n1.path(&socket)?).want(path)?.to_string();
            stage.says(&format!("a task gets {path}"), &answer, &[wanted])?;
        }
        finds_containers_by_port(stage, n1)?;
        prometheus(stage, n1, &socket)
    })
}

/// Checks that `docker ps` finds a container by the port that orchd has published for it. Docker
/// Engine itself does not know such ports.
fn finds_containers_by_port(stage: &Stage, host: Host) -> Result<()> {
    let publish = "--publish mode=host,published=8085,target=80 busybox:1.35 httpd -f";
    stage.orchctl(host, &format!("service create --name near {publish}"))?;
    let near = stage.cluster.only("near")?;
    for (port, count) in [(8085, 1), (8086, 0)] {
        let list = format!("ps --quiet --no-trunc --filter publish={port}");
        let found = lab::docker(host, Daemon::Orchd).words(&list).ok()?;
        let ids: Vec<&str> = found.lines().collect();
        let claim = format!("`docker ps` finds {count} containers that publish port {port}");
        let verdict = ids.len() == count && ids.iter().all(|id| *id == near.container);
        stage.holds(&claim, stage::ensure(verdict, found))?;
    }
    Ok(())
}

/// Starts Prometheus on a host, and waits until it has found its targets.
fn prometheus(stage: &Stage, host: Host, socket: &str) -> Result<()> {
    let folder = host.state().join("prometheus");
    fs::create_dir_all(&folder)?;
    let config = folder.join("prometheus.yml");
    let jobs = FOUND.map(|(role, ..)| {
        format!(
            "- job_name: {role}\n  dockerswarm_sd_configs:\n  \
             - {{host: 'unix://{socket}', role: {role}, refresh_interval: 1s}}\n"
        )
    });
    fs::write(&config, format!("scrape_configs:\n{}", jobs.concat()))?;
    let prometheus = host.cmd("prometheus")?;
    let _running = prometheus
        .arg(format!("--config.file={}", config.display()))
        .arg(format!("--storage.tsdb.path={}", folder.display()))
        .arg(format!("--web.listen-address={LISTEN}"))
        .background()?;
    for (role, label, value) in FOUND {
        let found = wait::until("Prometheus to find it", SOON, || {
            let url = format!("http://{LISTEN}/api/v1/targets?state=active");
            let answer = host.cmd("curl")?.args(["-s", &url]).ok()?;
            let answer: Value = serde_json::from_str(&answer).context("no JSON")?;
            let targets = answer["data"]["activeTargets"].as_array();
            let mut targets = targets.into_iter().flatten();
            let is_it = |target: &Value| {
                target["scrapePool"] == role && target["discoveredLabels"][label] == value
            };
            ensure!(targets.any(is_it), "{answer}");
            Ok(())
        });
        stage.holds(&format!("Prometheus finds {role}"), found)?;
    }
    Ok(())
}
