//! The files for Prometheus and Grafana in the package, and their tests that need no lab.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use regex::Regex;
use serde_json::Value;
use xtask_base::cmd::Cmd;
use xtask_base::workspace;

/// The folder in which the package installs the files for Prometheus and Grafana.
pub const INSTALLED: &str = "/usr/share/orchd/monitoring";
const RULE_TESTS: [&str; 4] = [
    "cluster_alerts.yml",
    "host_alerts.yml",
    "http_alerts.yml",
    "memory_alerts.yml",
];

/// The folder of the files for Prometheus and Grafana in the workspace.
pub fn folder() -> PathBuf {
    workspace::root().join(format!("packaging/files{INSTALLED}"))
}

pub fn text(name: &str) -> Result<String> {
    fs::read_to_string(folder().join(name)).with_context(|| name.to_owned())
}

pub fn guide() -> Result<String> {
    let page = workspace::root().join("docs/guide/monitoring.md");
    Ok(fs::read_to_string(page)?)
}

/// The first group of each match of a pattern.
pub fn found(pattern: &str, text: &str) -> Result<BTreeSet<String>> {
    let pattern = Regex::new(pattern)?;
    let all = pattern.captures_iter(text).map(|found| found[1].to_owned());
    Ok(all.collect())
}

/// The names of all alerts.
pub fn alerts() -> Result<BTreeSet<String>> {
    found(r"- alert: (\w+)", &text("alerts.yml")?)
}

/// The list in a field of an object, which is empty if there is no such field.
pub fn list<'a>(object: &'a Value, field: &str) -> &'a [Value] {
    object[field].as_array().map_or(&[], Vec::as_slice)
}

pub fn dashboard() -> Result<Value> {
    Ok(serde_json::from_str(&text("dashboard.json")?)?)
}

#[test]
fn every_alert_has_a_rule_test_in_which_it_fires_and_one_in_which_it_is_silent() -> Result<()> {
    let files = RULE_TESTS.map(|name| workspace::root().join("tests/e2e/metrics").join(name));
    Cmd::new("promtool").words("test rules").args(&files).ok()?;
    let tests: Result<String, _> = files.iter().map(fs::read_to_string).collect();
    let (tests, alerts) = (tests?, alerts()?);
    let firing = found(r"alertname: (\w+)\n.*\n +exp_alerts:\n +- ", &tests)?;
    let silent = found(r"alertname: (\w+),.*exp_alerts: \[\]", &tests)?;
    assert_eq!(firing, alerts);
    assert_eq!(silent, alerts);
    Ok(())
}

#[test]
fn guide_lists_every_alert() -> Result<()> {
    assert_eq!(found(r"`(Orchd\w+)`", &guide()?)?, alerts()?);
    Ok(())
}

#[test]
fn dashboard_panels_have_a_unique_id_a_description_and_a_variable_as_data_source() -> Result<()> {
    let dashboard = dashboard()?;
    let (panels, variables) = (
        list(&dashboard, "panels"),
        list(&dashboard["templating"], "list"),
    );
    let (source, others) = variables.split_first().context("there are no variables")?;
    ensure!(source["name"] == "datasource" && source["type"] == "datasource");
    ensure!(!panels.is_empty(), "there are no panels");
    let mut ids = BTreeSet::new();
    for panel in panels {
        let id = panel["id"].as_u64().context("a panel has an id")?;
        ensure!(ids.insert(id), "two panels have the id {id}");
        ensure!(panel["description"].is_string(), "{panel}");
    }
    let graphs = panels.iter().filter(|panel| panel["type"] != "row");
    for part in graphs.chain(others) {
        ensure!(part["datasource"]["uid"] == "${datasource}", "{part}");
    }
    Ok(())
}
