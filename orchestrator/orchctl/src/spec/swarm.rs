//! `swarm init` and `swarm update`: flags to the swarm's spec and the init request.

use orch_api_types::{ClusterSpec, TaskDefaults, edit};
use orch_common::labels::cluster::CRON_ZONE;
use orch_common::labels::cluster::ENCRYPT_NETWORKS;
use orch_common::labels::cluster::HOST_LOSS_DELAY;
use orch_common::labels::cluster::{BYPASS_FIREWALL, SHORT_TIMERS};
use orch_common::labels::volumes::POLICY as VOLUMES;
use serde_json::{Value, json};

use super::{SpecError, schedule};
use crate::args::{SwarmCa, SwarmInit, SwarmSettings};
use crate::container_options::set;
use crate::flags::nanos;

/// The body of `POST /swarm/init`. What was not typed is left to the daemon's defaults.
pub fn init(args: &SwarmInit) -> Result<Value, SpecError> {
    let mut spec = ClusterSpec {
        task_defaults: Some(TaskDefaults::default()),
        ..ClusterSpec::default()
    };
    apply(&mut spec, &args.settings, "")?;
    Ok(json!({
        "ListenAddr": args.addresses.listen_addr,
        "AdvertiseAddr": args.addresses.advertise_addr.as_deref().unwrap_or_default(),
        "DataPathAddr": args.addresses.data_path_addr.as_deref().unwrap_or_default(),
        "DataPathPort": data_path_port(args.data_path_port)?,
        "DefaultAddrPool": args.default_addr_pool,
        "SubnetSize": args.default_addr_pool_mask_length.unwrap_or(24),
        "ForceNewCluster": args.force_new_cluster,
        "AutoLockManagers": args.settings.autolock.unwrap_or(false),
        "Availability": args.availability.as_str(),
        "Spec": spec,
    }))
}

/// The swarm's spec with what was typed. `root` is its root certificate.
pub fn update(mut spec: Value, settings: &SwarmSettings, root: &str) -> Result<Value, SpecError> {
    edit(&mut spec, |spec| apply(spec, settings, root))?;
    Ok(spec)
}

/// The authority that `swarm ca --rotate` puts in place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NewAuthority {
    /// The managers make one.
    Generated,
    /// The user's own, in PEM.
    Given {
        /// Its root certificate.
        certificate: String,
        /// Its private key, unless that stays with an external authority.
        key: Option<String>,
    },
}

/// The swarm's spec with another authority.
pub fn rotate(
    mut spec: Value,
    authority: &NewAuthority,
    args: &SwarmCa,
) -> Result<Value, SpecError> {
    let settings = SwarmSettings {
        cert_expiry: args.cert_expiry,
        external_ca: args.external_ca.clone(),
        ..SwarmSettings::default()
    };
    edit(&mut spec, |spec: &mut ClusterSpec| match authority {
        NewAuthority::Generated => {
            spec.ca_config.force_rotate += 1;
            apply(spec, &settings, "")
        }
        NewAuthority::Given { certificate, key } => {
            spec.ca_config.signing_ca_cert = certificate.clone();
            spec.ca_config.signing_ca_key = key.clone().unwrap_or_default();
            apply(spec, &settings, certificate)
        }
    })?;
    Ok(spec)
}

fn data_path_port(port: Option<u32>) -> Result<u32, SpecError> {
    match port.unwrap_or(0) {
        0 => Ok(0),
        port @ 1024..=49151 => Ok(port),
        port => Err(SpecError::new(format!(
            "invalid data path port {port}: use a port between 1024 and 49151, or 0 for 4789"
        ))),
    }
}

/// `root` is the root certificate of external authorities that are given without one.
fn apply(spec: &mut ClusterSpec, settings: &SwarmSettings, root: &str) -> Result<(), SpecError> {
    let autolock = &mut spec.encryption_config.auto_lock_managers;
    *autolock = settings.autolock.or(*autolock);
    let expiry = nanos("--cert-expiry", settings.cert_expiry)?;
    set(&mut spec.ca_config.node_cert_expiry, expiry);
    let period = nanos("--dispatcher-heartbeat", settings.dispatcher_heartbeat)?;
    set(&mut spec.dispatcher.heartbeat_period, period);
    if let Some(delay) = settings.host_loss_delay {
        let millis = format!("{}ms", delay.0 / 1_000_000);
        spec.labels.insert(HOST_LOSS_DELAY.to_owned(), millis);
    }
    for (label, setting) in [
        (ENCRYPT_NETWORKS, settings.encrypt_networks),
        (BYPASS_FIREWALL, settings.bypass_firewall),
        (SHORT_TIMERS, settings.short_timers),
    ] {
        if let Some(value) = setting {
            spec.labels.insert(label.to_owned(), value.to_string());
        }
    }
    schedule::put_one(&mut spec.labels, CRON_ZONE, settings.cron_zone.as_deref());
    schedule::put_one(&mut spec.labels, VOLUMES, settings.volumes.as_deref());
    let raft = &mut spec.raft;
    raft.keep_old_snapshots = settings.max_snapshots.or(raft.keep_old_snapshots);
    set(&mut raft.snapshot_interval, settings.snapshot_interval);
    let limit = &mut spec.orchestration.task_history_retention_limit;
    *limit = settings.task_history_limit.or(*limit);
    if !settings.external_ca.is_empty() {
        let authorities = settings.external_ca.iter();
        let authorities = authorities.map(|authority| authority.to_api(root));
        spec.ca_config.external_cas = authorities.collect();
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::{Cli, Command, SwarmCommand};

    fn build(line: &[&str]) -> Result<Value, SpecError> {
        let words = ["orchctl", "swarm", "init"].iter().chain(line);
        let cli = Cli::try_parse_from(words).unwrap();
        let Command::Swarm(SwarmCommand::Init(args)) = cli.command else {
            panic!()
        };
        init(&args)
    }

    #[test]
    fn swarm_init_flags_set_their_fields_of_the_request() {
        let request = build(&["--advertise-addr", "10.0.0.1"]).unwrap();
        assert_eq!(request["ListenAddr"], "0.0.0.0:2377");
        assert_eq!(request["AdvertiseAddr"], "10.0.0.1");
        assert_eq!(request["Spec"]["Raft"], json!({}));
        let patient = build(&["--host-loss-delay", "1m"]).unwrap();
        assert_eq!(
            patient["Spec"]["Labels"],
            json!({"orch.host-loss-delay": "60000ms"})
        );
        let zoned = build(&["--cron-zone", "Asia/Tokyo"]).unwrap();
        assert_eq!(zoned["Spec"]["Labels"]["orch.cron-zone"], "Asia/Tokyo");
        let typed = build(&["--task-history-limit", "3", "--dispatcher-heartbeat", "2s"]).unwrap();
        assert_eq!(
            typed["Spec"]["Orchestration"]["TaskHistoryRetentionLimit"],
            3
        );
        assert_eq!(
            typed["Spec"]["Dispatcher"]["HeartbeatPeriod"],
            2_000_000_000_u64
        );
        assert_eq!(
            (&request["SubnetSize"], &request["DataPathPort"]),
            (&json!(24), &json!(0))
        );
    }

    #[test]
    fn encrypt_networks_flag_sets_the_label_and_keeps_other_labels() {
        let request = build(&["--encrypt-networks"]).unwrap();
        let labels = json!({"orch.encrypt-networks": "true"});
        assert_eq!(request["Spec"]["Labels"], labels);
        for (encrypt_networks, expected) in [(Some(false), "false"), (None, "true")] {
            let before = json!({"Labels": {"a": "b", "orch.encrypt-networks": "true"}});
            let settings = SwarmSettings {
                encrypt_networks,
                ..Default::default()
            };
            assert_eq!(
                update(before, &settings, "").unwrap()["Labels"],
                json!({"a": "b", "orch.encrypt-networks": expected})
            );
        }
    }

    #[test]
    fn invalid_data_path_port_is_refused_by_the_client() {
        assert!(build(&["--data-path-port", "80"]).is_err());
    }

    #[test]
    fn swarm_update_keeps_unknown_fields() {
        let before = json!({"Name": "default", "Orch": {"x": 1}, "Raft": {"ElectionTick": 10}});
        let settings = SwarmSettings {
            task_history_limit: Some(9),
            ..Default::default()
        };
        assert_eq!(
            update(before, &settings, ""),
            Ok(json!({
                "Name": "default", "Orch": {"x": 1}, "Raft": {"ElectionTick": 10},
                "Orchestration": {"TaskHistoryRetentionLimit": 9}
            }))
        );
    }

    #[test]
    fn ca_rotation_requests_a_new_authority_or_sends_the_given_one() {
        let rotated = |authority: &NewAuthority| {
            let cli = Cli::try_parse_from(["orchctl", "swarm", "ca", "--rotate"]).unwrap();
            let Command::Swarm(SwarmCommand::Ca(args)) = cli.command else {
                panic!()
            };
            let before = json!({"CAConfig": {"ForceRotate": 1, "Future": 1}});
            rotate(before, authority, &args).unwrap()["CAConfig"].clone()
        };
        assert_eq!(
            rotated(&NewAuthority::Generated),
            json!({"ForceRotate": 2, "Future": 1})
        );
        let given = NewAuthority::Given {
            certificate: "c".to_owned(),
            key: None,
        };
        assert_eq!(
            rotated(&given),
            json!({"ForceRotate": 1, "Future": 1, "SigningCACert": "c"})
        );
    }
}
