//! A project's backups and automatic recovery.

use orch_common::labels::volumes::{BACKUP, KEEP, MOUNTS, POLICY, RECOVER_MAX_LOSS, REPOSITORY};

use super::*;
use crate::args::ProtectionFlags;
use crate::project::remembered::StoredFlags;

fn protected(services: &Value) -> Project {
    let backup = json!({"schedule": "@hourly", "to": "offsite", "keep": "last=9"});
    project(
        services,
        &json!({"backup": backup, "recover": {"max-loss": "2h"}}),
    )
    .unwrap()
}

fn with(sources: &[&str], mut keys: Value) -> Value {
    keys["volumes"] = mounts(sources)["volumes"].take();
    keys
}

fn labeled(key: &str, value: &str) -> Value {
    json!({"deploy": {"labels": {key: value}}})
}

/// The services that get a label.
fn having(project: &Project, label: &str) -> String {
    let mut specs = specs_of(project).unwrap();
    specs.retain(|_, spec| spec.labels.contains_key(label));
    Vec::from_iter(specs.keys().map(|name| project.name_of(name))).join(" ")
}

fn gaps(project: &Project) -> String {
    let all = project.select(&[], true).unwrap();
    project.coverage(&Plan::default()).gaps(&all).join("\n")
}

#[test]
fn all_data_is_protected_but_a_volume_for_each_replica_is_not_recovered() {
    let anonymous = json!([{"type": "volume", "target": "/data"}]);
    let project = protected(&json!({
        "db": mounts(&["a"]), "files": mounts(&["./up"]), "web": mounts(&["./conf:ro"]),
        "one": {"volumes": anonymous}, "three": {"volumes": anonymous, "scale": 3},
    }));
    assert_eq!(having(&project, BACKUP), "db files one three");
    assert_eq!(having(&project, RECOVER_MAX_LOSS), "db files one");
    let gap = "Without automatic recovery: three:/data (three has a volume for each replica)";
    assert_eq!(gaps(&project), gap);
}

#[test]
fn start_first_keeps_the_policy_and_the_backups() {
    let overlapping = json!({"deploy": {"update_config": {"order": "start-first"}}});
    let project = protected(&json!({"db": with(&["a"], overlapping)}));
    assert_eq!(having(&project, POLICY), "db");
    assert_eq!(having(&project, BACKUP), "db");
}

#[test]
fn written_host_path_keeps_its_task_unless_the_file_says_otherwise() {
    let project = protected(&json!({
        "db": mounts(&["/srv/pg"]),
        "reader": mounts(&["/srv/pg:ro"]),
        "proxy": mounts(&["/var/run/docker.sock", "/etc/localtime"]),
        "cache": with(&["/srv/cache"], labeled(POLICY, "prefer")),
        "web": with(&["/mnt/nfs"], labeled("orch.host-loss-delay", "30s")),
        "agent": with(&["/var/log"], json!({"deploy": {"mode": "global"}})),
    }));
    assert_eq!(having(&project, MOUNTS), "db");
}

#[test]
fn one_user_of_a_volume_rules_out_recovery_for_all() {
    let pinned = json!({"deploy": {"placement": {"constraints": ["node.hostname == n1"]}}});
    for (other, reason) in [
        (
            with(&["a:ro"], json!({"x-orch": {"recover": false}})),
            "other opts out",
        ),
        (
            with(&["a"], labeled("orch.endpoint.primary", "exec:true")),
            "orch.endpoint.primary",
        ),
        (
            with(&["a"], json!({"network_mode": "host"})),
            "host network",
        ),
        (with(&["a"], json!({"privileged": true})), "privileged"),
        (
            with(&["a"], labeled("orch.volumes.consistency", "none")),
            "live files",
        ),
        (
            with(&["a", "b"], labeled("orch.volumes", "prefer")),
            "p_b has no backup",
        ),
        (with(&["a"], pinned), "kept on one node"),
        (mounts(&["a", "/run/docker.sock:ro"]), "socket"),
    ] {
        let project = protected(&json!({"db": mounts(&["a"]), "other": other}));
        assert_eq!(having(&project, RECOVER_MAX_LOSS), "", "{reason}");
        assert!(gaps(&project).contains(reason), "{}", gaps(&project));
    }
}

#[test]
fn data_that_gets_no_backup_is_listed_with_the_reason() {
    for (service, gap) in [
        (
            with(&["a"], json!({"x-orch": {"backup": false}})),
            "p_a (db opts out)",
        ),
        (
            with(&["a"], json!({"deploy": {"mode": "global"}})),
            "p_a (db is global)",
        ),
        (
            mounts(&["/srv", "/etc/localtime"]),
            "/srv (a path of the host)",
        ),
        (
            mounts(&["bound"]),
            "p_bound (a volume with a driver or driver options)",
        ),
    ] {
        let project = protected(&json!({"db": service}));
        assert_eq!(having(&project, REPOSITORY), "");
        assert_eq!(gaps(&project), format!("Without a backup: {gap}"));
    }
}

#[test]
fn own_labels_win_also_for_a_shared_volume() {
    let db = with(&["a"], labeled(REPOSITORY, "vault"));
    let project = protected(&json!({"db": db, "other": mounts(&["a"])}));
    assert_eq!(
        specs_of(&project).unwrap()["p_db"].labels[REPOSITORY],
        "vault"
    );
    assert_eq!(
        [having(&project, BACKUP), having(&project, KEEP)],
        ["db", ""]
    );
    assert_eq!(gaps(&project), "");
}

#[test]
fn flag_overrides_the_file_even_after_down_until_a_flag_removes_it() {
    let mut former = StoredFlags::new();
    for (flag, expected) in [
        (Some("@daily"), Some("@daily")),
        (None, Some("@daily")),
        (Some("off"), None),
        (None, None),
        (Some("file"), Some("@hourly")),
    ] {
        let mut project = protected(&json!({"db": mounts(&["a"])}));
        let given = ProtectionFlags {
            backup: flag.map(str::to_owned),
            ..ProtectionFlags::default()
        };
        project.set_protection_flags(&given, &BTreeMap::new(), &former);
        let spec = &specs_of(&project).unwrap()["p_db"];
        assert_eq!(spec.labels.get(BACKUP).map(String::as_str), expected);
        assert_eq!(
            spec.labels.contains_key(RECOVER_MAX_LOSS),
            expected.is_some()
        );
        former.insert("db".to_owned(), project.settings()["p_db"].clone());
    }
}

#[test]
fn misspelled_or_incomplete_settings_are_refused() {
    for (extension, refusal) in [
        (json!({"backup": "@daily"}), "must be a map"),
        (
            json!({"recover": {"max_loss": "1h"}}),
            "use after, max-loss",
        ),
        (json!({"backup": {"keep": {"daily": 7}}}), "must be a value"),
        (
            json!({"backup": {"schedule": "@daily"}}),
            "needs x-orch.backup.to",
        ),
        (
            json!({"recover": {"after": "1m"}}),
            "needs x-orch.recover.max-loss",
        ),
    ] {
        let mut project = project(&json!({"db": {}}), &extension).unwrap();
        project.set_protection_flags(
            &ProtectionFlags::default(),
            &BTreeMap::new(),
            &StoredFlags::new(),
        );
        let error = specs_of(&project).unwrap_err().to_string();
        assert!(error.contains(refusal), "{error}");
    }
}
