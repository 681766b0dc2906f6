//! A real Prometheus outside of the cluster, with the configuration, the rules and the dashboard's
//! queries from the package.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, CLIENT, Daemon, Host, host};
use orch_lab::story::stage::{SOON, Stage};
use serde_json::Value;
use xtask_base::cmd::{Background, Cmd};
use xtask_base::wait;

use super::access::Access;
use super::packaged::{self, found, list};

const LISTEN: &str = "127.0.0.1:9099";
/// The values that Grafana would give the dashboard's variables.
const VARIABLES: [(&str, &str); 4] = [
    ("$job", "orchd"),
    ("$service", "web|job"),
    ("$instance", "n1|n2"),
    ("$__rate_interval", "1m"),
];

/// Prometheus runs until this value is dropped.
pub struct Prometheus {
    _running: Background,
}

impl Prometheus {
    /// Starts Prometheus with the packaged configuration. Only the manager's address, the folders
    /// and the intervals are changed.
    pub fn start(access: &Access, manager: Host) -> Result<Self> {
        let rules = packaged::folder().display().to_string();
        let (address, folder) = (manager.address(), access.file(""));
        let mut config = packaged::text("prometheus.yml")?;
        for (sample, own) in [
            ("manager.example.com", address.as_str()),
            ("/etc/prometheus/orchd/", folder.as_str()),
            (packaged::INSTALLED, rules.as_str()),
            ("interval: 15s", "interval: 2s"),
            ("interval: 60s", "interval: 2s"),
        ] {
            ensure!(config.contains(sample), "prometheus.yml lacks {sample:?}");
            config = config.replace(sample, own);
        }
        config += &discovery_as_viewer(access, manager)?;
        let file = access.file("prometheus.yml");
        fs::write(&file, config)?;
        Cmd::new("promtool").args(["check", "config", &file]).ok()?;
        let running = host::cmd_on(CLIENT, "prometheus")?
            .arg(format!("--config.file={file}"))
            .arg(format!("--storage.tsdb.path={}", access.file("data")))
            .arg(format!("--web.listen-address={LISTEN}"))
            .arg("--log.level=warn")
            .background()?;
        Ok(Self { _running: running })
    }

    pub fn works_with_the_packaged_files(self, stage: &Stage) -> Result<()> {
        let soon = |claim: &str, check: fn() -> Result<()>| {
            stage.holds(claim, wait::until("it", SOON, check))
        };
        soon("Prometheus finds and scrapes both hosts", scrapes_both)?;
        soon("it finds tasks as a viewer", finds_tasks_as_viewer)?;
        soon("every metric that is named exists", has_named_metrics)?;
        soon("the leader lists problems", || {
            has_data(r#"orchd_problem{kind="ServiceDown", object="stuck"}"#)
        })?;
        soon("a worker's series are its own", || {
            has_data(r#"swarm_node_manager{instance="n2"} == 0"#)
        })?;
        soon("every rule is evaluated", evaluates_rules)?;
        soon("every query of the dashboard has data", answers_dashboard)
    }
}

/// Makes the files that the configuration names. Returns two more jobs, which find tasks with the
/// viewer's token and through the socket that tasks get.
fn discovery_as_viewer(access: &Access, manager: Host) -> Result<String> {
    let orchctl = |words| lab::orchctl(manager).words(words).ok();
    orchctl("api enable")?;
    let ca = access.file("api-ca.pem");
    fs::write(&ca, orchctl("api ca")?)?;
    let token = orchctl("token create prometheus --role viewer")?;
    fs::write(access.file("token"), &token)?;
    let socket = manager
        .socket(Daemon::Orchd)
        .with_file_name("roles/viewer.sock");
    let sources = [
        ("socket", format!("host: 'unix://{}'", socket.display())),
        (
            "token",
            format!(
                "host: 'https://{}:2374', tls_config: {{ca_file: {ca}}}, authorization: {{credentials: {}}}",
                manager.address(),
                token.trim()
            ),
        ),
    ];
    let job = |(name, source)| {
        format!(
            "  - {{job_name: {name}, dockerswarm_sd_configs: [{{{source}, role: tasks, refresh_interval: 2s}}]}}\n"
        )
    };
    Ok(sources.map(job).concat())
}

fn finds_tasks_as_viewer() -> Result<()> {
    let targets = ask("targets", &[])?;
    let of_web = list(&targets, "activeTargets")
        .iter()
        .filter(|target| target["discoveredLabels"]["__meta_dockerswarm_service_name"] == "web");
    let jobs = BTreeSet::from_iter(of_web.filter_map(|target| target["scrapePool"].as_str()));
    ensure!(jobs == BTreeSet::from(["socket", "token"]), "{targets}");
    Ok(())
}

/// Asks Prometheus' API, with parameters such as `query=up`. Returns the data of the answer.
fn ask(path: &str, parameters: &[String]) -> Result<Value> {
    let mut curl = host::cmd_on(CLIENT, "curl")?.words("--silent --show-error --get");
    for parameter in parameters {
        curl = curl.args(["--data-urlencode", parameter]);
    }
    let answer = curl.arg(format!("http://{LISTEN}/api/v1/{path}")).ok()?;
    let mut answer: Value = serde_json::from_str(&answer).with_context(|| answer.clone())?;
    ensure!(answer["status"] == "success", "{parameters:?}: {answer}");
    Ok(answer["data"].take())
}

fn scrapes_both() -> Result<()> {
    let targets = ask("targets", &[])?;
    let up: BTreeSet<&str> = list(&targets, "activeTargets")
        .iter()
        .filter(|target| target["health"] == "up")
        .filter_map(|target| target["labels"]["instance"].as_str())
        .collect();
    ensure!(up == BTreeSet::from(["n1", "n2"]), "{targets}");
    Ok(())
}

fn has_named_metrics() -> Result<()> {
    let texts = [
        packaged::text("alerts.yml")?,
        packaged::text("dashboard.json")?,
        packaged::guide()?,
    ];
    let mut named = found(r"\b((?:orchd|swarm)_[a-z_]+)", &texts.concat())?;
    let known: BTreeSet<String> = serde_json::from_value(ask("label/__name__/values", &[])?)?;
    // Keeps only the names that Prometheus does not know. The guide names a histogram without the
    // endings of its series, so a name also counts as known if `NAME_bucket` exists.
    named.retain(|name| !known.contains(name) && !known.contains(&format!("{name}_bucket")));
    let has_pressure = std::path::Path::new("/proc/pressure").exists();
    named.retain(|name| has_pressure || name != "orchd_node_pressure_ratio");
    ensure!(named.is_empty(), "no host has {named:?}");
    Ok(())
}

fn evaluates_rules() -> Result<()> {
    let rules = ask("rules", &[])?;
    let groups = list(&rules, "groups").iter();
    let mut evaluated = BTreeSet::new();
    for rule in groups.flat_map(|group| list(group, "rules")) {
        ensure!(rule["health"] == "ok", "{rule}");
        let name = rule["name"].as_str().context("a rule has a name")?;
        // The services `stuck` and `job` must make these three alerts pending or firing. That shows
        // that the rules match the labels of real series.
        let is_due = ["OrchdServiceDown", "OrchdTasksMissing", "OrchdJobFailed"].contains(&name);
        ensure!(!is_due || rule["state"] != "inactive", "{rule}");
        evaluated.insert(name.to_owned());
    }
    ensure!(evaluated == packaged::alerts()?, "{evaluated:?}");
    Ok(())
}

fn answers_dashboard() -> Result<()> {
    let dashboard = packaged::dashboard()?;
    let panels = list(&dashboard, "panels").iter();
    for target in panels.flat_map(|panel| list(panel, "targets")) {
        has_data(target["expr"].as_str().context("a target has a query")?)?;
    }
    let variables = list(&dashboard["templating"], "list").iter();
    for variable in variables.filter(|variable| variable["type"] == "query") {
        // `label_values(SERIES, LABEL)` is a function of Grafana, and not of Prometheus.
        let query = variable["query"].as_str().unwrap_or_default();
        let arguments = query.strip_prefix("label_values(");
        let arguments = arguments.and_then(|text| text.strip_suffix(')')?.rsplit_once(", "));
        let (series, label) = arguments.with_context(|| variable.to_string())?;
        // `unless` leaves out the series that lack `label`, so one with that label must exist.
        has_data(&format!("{series} unless on ({label}) vector(1)"))?;
    }
    Ok(())
}

fn has_data(query: &str) -> Result<()> {
    let fill = |query: String, (name, value): (&str, &str)| query.replace(name, value);
    let query = VARIABLES.into_iter().fold(query.to_owned(), fill);
    let data = ask("query", &[format!("query={query}")])?;
    ensure!(!list(&data, "result").is_empty(), "no data for {query}");
    Ok(())
}
