//! The answers of `/metrics`: their formats, and values that follow the cluster.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{CLIENT, Host, host};
use orch_lab::story::stage::{SOON, Stage};
use xtask_base::cmd::Cmd;
use xtask_base::wait;

use super::access::Access;

const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// Values of the header `Accept`, and the content type of the answer to each. With the empty value,
/// the header is not sent. Prometheus 2 sends the last value.
const FORMATS: [(&str, &str); 5] = [
    ("", TEXT),
    ("*/*", TEXT),
    ("text/plain;version=0.0.4", TEXT),
    ("application/openmetrics-text", OPEN_METRICS),
    (
        "application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;\
         q=0.75,text/plain;version=0.0.4;q=0.5,*/*;q=0.1",
        OPEN_METRICS,
    ),
];
/// These gauges have Swarm's names, although promtool allows `_total` only for counters.
const MISNAMED: [&str; 5] = [
    "swarm_manager_configs_total",
    "swarm_manager_networks_total",
    "swarm_manager_secrets_total",
    "swarm_manager_services_total",
    "swarm_manager_tasks_total",
];
/// Beginnings of the names of series that a worker must not have.
const OF_MANAGERS: [&str; 8] = [
    "orchd_service_tasks",
    "orchd_service_last_failure",
    "orchd_service_update",
    "orchd_job_",
    "orchd_node",
    "orchd_network_",
    "orchd_raft_",
    "swarm_manager_",
];
const SERVICES: [&str; 4] = [
    "--name web --replicas 2 --network net --publish 8080:80 --label orch.sleep.after=1h \
     busybox:1.35 httpd -f -h /bin",
    "--name stuck --constraint node.hostname==nowhere busybox:1.35 true",
    "--name failing --restart-delay 1h busybox:1.35 false",
    "--name job --mode replicated-job --restart-condition none busybox:1.35 false",
];
/// The manager's values when [`SERVICES`] have settled.
const SETTLED: [(&str, f64); 20] = [
    ("orchd_service_asleep service=web", 0.0),
    ("orchd_service_tasks_wanted service=web", 2.0),
    ("orchd_service_tasks service=web state=running", 2.0),
    ("orchd_service_tasks service=web state=waiting", 0.0),
    ("orchd_service_tasks_wanted service=stuck", 1.0),
    ("orchd_service_tasks service=stuck state=running", 0.0),
    ("orchd_service_tasks service=stuck state=waiting", 1.0),
    ("orchd_service_tasks service=failing state=running", 0.0),
    ("orchd_service_update_unfinished service=web", 0.0),
    ("orchd_job_failed service=job", 1.0),
    ("orchd_job_last_success_timestamp_seconds service=job", 0.0),
    ("orchd_service_restarts_total service=failing", 1.0),
    ("orchd_node_ready node=n2", 1.0),
    ("orchd_node_unfit node=n2", 0.0),
    ("orchd_node_encryption_fault node=n2", 0.0),
    ("orchd_nodes role=worker state=ready", 1.0),
    ("orchd_raft_voters_ready", 1.0),
    ("orchd_manager_is_leader", 1.0),
    ("swarm_manager_nodes state=ready", 2.0),
    ("swarm_manager_services_total", 4.0),
];
const FREE: &str = "orchd_network_addresses_free network=net subnet=10.77.0.0/24";

/// The value of a series. `series` is its name and some of its labels, such as `name label=value`.
fn value(metrics: &str, series: &str) -> Result<f64> {
    let (name, labels) = series.split_once(' ').unwrap_or((series, ""));
    let has_name = |line: &&str| line.split(['{', ' ']).next() == Some(name);
    let has_labels = |line: &&str| {
        let mut labels = labels.split(' ').filter_map(|label| label.split_once('='));
        labels.all(|(label, value)| line.contains(&format!("{label}=\"{value}\"")))
    };
    let line = metrics.lines().filter(has_name).find(has_labels);
    let number = line.and_then(|line| line.rsplit(' ').next());
    let number = number.with_context(|| format!("there is no series {series}"))?;
    Ok(number.parse()?)
}

/// Waits until a host's series have these values, and returns all its metrics of that moment.
fn reached(stage: &Stage, access: &Access, host: Host, wanted: &[(&str, f64)]) -> Result<String> {
    let metrics = wait::until("the values", SOON, || {
        let metrics = access.scrape(host, TEXT)?.body;
        for (series, wanted) in wanted {
            let found = value(&metrics, series)?;
            ensure!(found == *wanted, "{series} is {found}, not {wanted}");
        }
        Ok(metrics)
    });
    stage.holds(&format!("{} has {wanted:?}", host.name()), metrics)
}

/// Creates [`SERVICES`], scales one of them, and checks that the metrics follow. The later checks
/// of the scenario use these services too.
pub fn follow_the_cluster(stage: &Stage, access: &Access) -> Result<()> {
    let (manager, worker) = (stage.host(1)?, stage.host(2)?);
    reached(stage, access, manager, &[("orchd_node_ready node=n2", 1.0)])?;
    let network = "network create --driver overlay --subnet 10.77.0.0/24 net";
    stage.orchctl(manager, network)?;
    for service in SERVICES {
        stage.orchctl(manager, &format!("service create --detach {service}"))?;
    }
    let free = value(&reached(stage, access, manager, &SETTLED)?, FREE)?;
    let failure = failure_has_its_time(access, manager);
    stage.holds("only the failing service has a time of failure", failure)?;
    let counted = connections_are_counted(access, manager, worker);
    stage.holds("each connection is counted once", counted)?;

    stage.orchctl(manager, "service scale --detach web=3")?;
    let scaled = [
        ("orchd_service_tasks_wanted service=web", 3.0),
        ("orchd_service_tasks service=web state=running", 3.0),
        (FREE, free - 1.0),
    ];
    reached(stage, access, manager, &scaled)?;
    switch_volume(stage, access, manager)?;

    let healthy = [
        ("orchd_membership state=active", 1.0),
        ("orchd_engine_up", 1.0),
        ("orchd_dropped_packets_total reason=no-port-left", 0.0),
        ("swarm_node_manager", 0.0),
    ];
    for line in reached(stage, access, worker, &healthy)?.lines() {
        let is_of_managers = OF_MANAGERS.iter().any(|name| line.starts_with(name));
        ensure!(!is_of_managers, "the worker has {line}");
    }
    stage.holds("the worker has no series about the cluster", Ok(()))
}

fn switch_volume(stage: &Stage, access: &Access, manager: Host) -> Result<()> {
    let create = "service create -q --name db --constraint node.hostname==n1 --init \
                  -l orch.volumes=prefer --mount src=db,dst=/data busybox:1.35 sleep 1d";
    stage.orchctl(manager, create)?;
    let update = "service update -d --constraint-rm node.hostname==n1 \
                  --constraint-add node.hostname==n2 db";
    stage.orchctl(manager, update)?;
    let switched = "orchd_volume_switched service=db slot=1 node=n2 earlier_node=n1";
    reached(stage, access, manager, &[(switched, 1.0)])?;
    let operator = crate::volumes::Operator { stage, manager };
    let repository = manager.state().join("repository");
    operator.add_repository(&repository.display().to_string(), "")?;
    let label = "--label-add orch.volumes";
    operator.run(&format!(
        "orchctl service update -d {label}=wait {label}.backup=@yearly {label}.backup.to=offsite db"
    ))?;
    operator.owner("db")?;
    operator.run("orchctl volume backup db")?;
    operator.run("orchctl volume verify db")?;
    let (own, file) = (
        manager.state().join("swarm-backups"),
        access.file("swarm.env"),
    );
    let settings = format!("RESTIC_REPOSITORY={}\nRESTIC_PASSWORD=own\n", own.display());
    std::fs::write(&file, settings)?;
    operator.run(&format!(
        "orchctl swarm backup-schedule set --repository-file {file} --schedule @yearly"
    ))?;
    operator.run("orchctl address create --announce route 203.0.113.50")?;
    operator.run("orchctl certificate create db.test --issuer cluster")?;
    operator.run("orchctl service update -d --label-add orch.http.80.hosts=db.test db")?;
    let tracked = [
        "orchd_volume_info node=n2 policy=wait",
        "orchd_volume_available",
        "orchd_volume_services",
        "orchd_http_route_problems service=db",
    ];
    reached(stage, access, manager, &tracked.map(|series| (series, 1.0))).map(drop)
}

fn failure_has_its_time(access: &Access, manager: Host) -> Result<()> {
    const LAST: &str = "orchd_service_last_failure_timestamp_seconds";
    wait::until("the failure", SOON, || {
        let metrics = access.scrape(manager, TEXT)?.body;
        let now = std::time::UNIX_EPOCH.elapsed()?.as_secs_f64();
        let age = now - value(&metrics, &format!("{LAST} service=failing"))?;
        ensure!(age.abs() < 600.0, "the failure is {age} s old");
        ensure!(value(&metrics, &format!("{LAST} service=web"))? == 0.0);
        Ok(())
    })
}

fn connections_are_counted(access: &Access, manager: Host, worker: Host) -> Result<()> {
    const REQUESTS: u8 = 6;
    let url = format!("http://{}:8080/sh", worker.address());
    let request = || {
        let curl = host::cmd_on(CLIENT, "curl")?;
        curl.words("--silent --fail --head").arg(&url).ok()
    };
    let count = |host: Host| {
        let metrics = access.scrape(host, TEXT)?.body;
        value(&metrics, "orchd_service_connections_total service=web")
    };
    let total = || anyhow::Ok(count(manager)? + count(worker)?);
    wait::until("web to answer", SOON, request)?;
    let before = wait::until("the counters", SOON, total)?;
    for _ in 0..REQUESTS {
        request()?;
    }
    let counted = total()? - before;
    ensure!(counted == f64::from(REQUESTS), "{counted} of {REQUESTS}");
    Ok(())
}

pub fn have_both_formats(stage: &Stage, access: &Access, host: Host) -> Result<()> {
    for (accept, content_type) in FORMATS {
        let answer = access.scrape(host, accept)?;
        let found = answer.content_type;
        ensure!(found == content_type, "{accept:?} gets {found:?}");
        let has_end = answer.body.ends_with("# EOF\n");
        ensure!(has_end || found == TEXT, "OpenMetrics ends with # EOF");
    }
    let file = access.file("metrics.txt");
    fs::write(&file, access.scrape(host, TEXT)?.body)?;
    let check = Cmd::new("sh").args(["-c", r#"promtool check metrics <"$0""#, &file]);
    let report = check.output()?.shown();
    let complaint = |name| format!(r#"{name} non-counter metrics should not have "_total" suffix"#);
    let allowed = BTreeSet::from(MISNAMED.map(complaint));
    let is_clean = report.lines().all(|line| allowed.contains(line));
    ensure!(is_clean, "promtool reports: {report}");
    let claim = format!("{} answers in both formats", host.name());
    stage.holds(&claim, Ok(()))
}
