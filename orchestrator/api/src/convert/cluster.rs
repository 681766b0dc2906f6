//! The cluster: `Spec` of `/swarm` both ways, and the object as `/swarm` and `/info` show it.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orch_api_types::{
    CaConfig, ClusterSpec as Spec, Dispatcher, EncryptionConfig, Orchestration, Raft, TaskDefaults,
};
use orch_core::objects::cluster::{Cluster, ClusterSpec, Fingerprint, RootCa};
use orch_core::objects::node::TlsInfo;
use orchd_trust::pki::RootCertificate;
use serde_json::{Value, json};

use super::scalar::{is_default, nanos, nonempty, object};
use super::services::log_driver;
use super::{ConvertError, external_ca, lossless};

/// An authority that a user gives, in PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SigningCa {
    /// Its root certificate.
    pub certificate: String,
    /// Its private key, unless that stays outside of the swarm.
    pub key: Option<String>,
}

/// A spec as posted, laid over `base`, and the authority that is given with it. What is 0 or not
/// given stays as it is, as in Docker. Nothing in it is lost, or it is refused.
pub fn decode_update(
    base: &ClusterSpec,
    input: &Value,
) -> Result<(ClusterSpec, Option<SigningCa>), ConvertError> {
    let wire: Spec = lossless::parse(input)?;
    let posted = wire.ca_config.clone();
    let labels_given = input.get("Labels").is_some_and(Value::is_object);
    let spec = lay_over(base, wire, labels_given)?;
    let mut kept = encode(&spec);
    // These are not kept as text, so they are compared as posted.
    kept.ca_config.signing_ca_cert = posted.signing_ca_cert.clone();
    kept.ca_config.signing_ca_key = posted.signing_ca_key.clone();
    kept.ca_config.external_cas = posted.external_cas;
    lossless::ensure_kept(input, &kept)?;
    let key = nonempty(posted.signing_ca_key);
    match nonempty(posted.signing_ca_cert) {
        Some(certificate) => Ok((spec, Some(SigningCa { certificate, key }))),
        None if key.is_none() => Ok((spec, None)),
        None => Err(ConvertError::invalid(
            "CAConfig.SigningCAKey",
            "if a signing CA key is provided, the signing CA cert must also be provided",
        )),
    }
}

fn lay_over(
    base: &ClusterSpec,
    wire: Spec,
    labels_given: bool,
) -> Result<ClusterSpec, ConvertError> {
    let mut spec = base.clone();
    if !wire.name.is_empty() {
        spec.name = wire.name;
    }
    if labels_given {
        spec.labels = wire.labels.into();
    }
    if let Some(limit) = wire.orchestration.task_history_retention_limit {
        spec.task_history_limit = limit;
    }
    if let Some(kept) = wire.raft.keep_old_snapshots {
        spec.raft.keep_old_snapshots = kept;
    }
    if let Some(autolock) = wire.encryption_config.auto_lock_managers {
        spec.autolock = autolock;
    }
    set_if_given(
        &mut spec.raft.snapshot_interval,
        wire.raft.snapshot_interval,
    );
    set_if_given(
        &mut spec.raft.log_entries_for_slow_followers,
        wire.raft.log_entries_for_slow_followers,
    );
    set_if_given(&mut spec.raft.election_tick, wire.raft.election_tick);
    set_if_given(&mut spec.raft.heartbeat_tick, wire.raft.heartbeat_tick);
    let period = Duration::from_nanos(wire.dispatcher.heartbeat_period);
    set_if_given(&mut spec.heartbeat_period, period);
    let expiry = Duration::from_nanos(wire.ca_config.node_cert_expiry);
    set_if_given(&mut spec.node_cert_expiry, expiry);
    set_if_given(&mut spec.force_rotate, wire.ca_config.force_rotate);
    if let Some(defaults) = wire.task_defaults {
        let driver = Some(defaults.log_driver).filter(|driver| !is_default(driver));
        spec.log_driver = driver.map(log_driver::decode);
    }
    // Unlike for the settings above, a missing list means an empty one: nothing else removes the
    // last authority.
    let external = wire.ca_config.external_cas.into_iter();
    spec.external_cas = external
        .map(external_ca::decode)
        .collect::<Result<_, _>>()?;
    Ok(spec)
}

fn set_if_given<T: Default + PartialEq>(setting: &mut T, value: T) {
    if value != T::default() {
        *setting = value;
    }
}

fn encode(spec: &ClusterSpec) -> Spec {
    Spec {
        name: spec.name.clone(),
        labels: spec.labels.to_source(),
        orchestration: Orchestration {
            task_history_retention_limit: Some(spec.task_history_limit),
        },
        raft: Raft {
            snapshot_interval: spec.raft.snapshot_interval,
            keep_old_snapshots: Some(spec.raft.keep_old_snapshots),
            log_entries_for_slow_followers: spec.raft.log_entries_for_slow_followers,
            election_tick: spec.raft.election_tick,
            heartbeat_tick: spec.raft.heartbeat_tick,
        },
        dispatcher: Dispatcher {
            heartbeat_period: nanos(spec.heartbeat_period),
        },
        ca_config: CaConfig {
            node_cert_expiry: nanos(spec.node_cert_expiry),
            force_rotate: spec.force_rotate,
            external_cas: spec.external_cas.iter().map(external_ca::encode).collect(),
            ..CaConfig::default()
        },
        task_defaults: Some(TaskDefaults {
            log_driver: spec
                .log_driver
                .as_ref()
                .map(log_driver::encode)
                .unwrap_or_default(),
        }),
        encryption_config: EncryptionConfig {
            auto_lock_managers: Some(spec.autolock),
        },
    }
}

/// The cluster as `/info` shows it; `/swarm` adds the join tokens.
pub fn render(cluster: &Cluster) -> Value {
    let pools: Vec<_> = cluster
        .address_pools
        .iter()
        .map(ToString::to_string)
        .collect();
    let fields = json!({
        "Spec": encode(&cluster.spec),
        "TLSInfo": Authorities::of(cluster).wanted(),
        "RootRotationInProgress": cluster.rotation.is_some(),
        "DefaultAddrPool": pools,
        "SubnetSize": cluster.subnet_size,
        "DataPathPort": cluster.data_path_port,
    });
    object(cluster.id.as_str(), &cluster.meta, fields)
}

/// The cluster as `/swarm` shows it, tokens included.
pub fn render_with_tokens(cluster: &Cluster) -> Value {
    let mut out = render(cluster);
    out["JoinTokens"] = json!({
        "Worker": cluster.join_tokens.worker,
        "Manager": cluster.join_tokens.manager,
    });
    out
}

/// The authorities that a cluster has, as Docker shows them.
#[derive(Debug, Clone, Default)]
pub struct Authorities {
    known: BTreeMap<Fingerprint, Authority>,
    /// The root that all nodes trust.
    root: Fingerprint,
    /// The root that signs certificates: the same one, or the new one during a rotation.
    issuer: Fingerprint,
}

#[derive(Debug, Clone)]
struct Authority {
    certificate: String,
    /// Base 64 of DER, as the public key.
    subject: String,
    public_key: String,
}

impl Authorities {
    /// The authorities of this cluster.
    pub fn of(cluster: &Cluster) -> Self {
        let mut all = Self::default();
        all.root = all.add(&cluster.root_ca);
        all.issuer = match &cluster.rotation {
            Some(rotation) => all.add(&rotation.root_ca),
            None => all.root.clone(),
        };
        all
    }

    fn add(&mut self, root: &RootCa) -> Fingerprint {
        let Ok(certificate) = RootCertificate::from_pem(&root.certificate_pem) else {
            return Fingerprint::new();
        };
        let fingerprint = certificate.digest().to_string();
        if let Ok((subject, public_key)) = certificate.names() {
            let authority = Authority {
                certificate: root.certificate_pem.clone(),
                subject: STANDARD.encode(subject),
                public_key: STANDARD.encode(public_key),
            };
            self.known.insert(fingerprint.clone(), authority);
        }
        fingerprint
    }

    /// The TLS information that the nodes should report.
    pub fn wanted(&self) -> Value {
        self.render(Some(&self.root), Some(&self.issuer))
    }

    /// The authorities that a node reports. If it trusts two roots, only the first is shown: the
    /// other one has not taken over yet. Authorities that the cluster no longer has are left out.
    pub fn of_node(&self, tls: &TlsInfo) -> Value {
        self.render(tls.roots.first(), tls.issuer.as_ref())
    }

    fn render(&self, root: Option<&Fingerprint>, issuer: Option<&Fingerprint>) -> Value {
        let mut info = json!({});
        if let Some(root) = root.and_then(|root| self.known.get(root)) {
            info["TrustRoot"] = json!(root.certificate);
        }
        if let Some(issuer) = issuer.and_then(|issuer| self.known.get(issuer)) {
            info["CertIssuerSubject"] = json!(issuer.subject);
            info["CertIssuerPublicKey"] = json!(issuer.public_key);
        }
        info
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use orchd_trust::pki::ca::new_root;

    use super::*;

    fn decode_over(base: &ClusterSpec, input: &Value) -> Result<ClusterSpec, ConvertError> {
        decode_update(base, input).map(|(spec, _)| spec)
    }

    /// What `docker swarm init` posts as `Spec` when no flag is given.
    fn posted() -> Value {
        json!({"Labels": null, "Orchestration": {}, "Raft": {"ElectionTick": 0, "HeartbeatTick": 0},
               "Dispatcher": {}, "CAConfig": {}, "TaskDefaults": {},
               "EncryptionConfig": {"AutoLockManagers": false}})
    }

    #[test]
    fn init_without_flags_gives_dockers_defaults_for_the_cluster() {
        let spec = decode_over(&ClusterSpec::default(), &posted()).unwrap();
        assert_eq!(spec, ClusterSpec::default());
        let shown = json!(encode(&spec));
        assert_eq!(shown["Orchestration"]["TaskHistoryRetentionLimit"], 5);
        assert_eq!(shown["Raft"]["SnapshotInterval"], 10_000);
        assert_eq!(shown["Dispatcher"]["HeartbeatPeriod"], 5_000_000_000_u64);
        assert_eq!(
            shown["CAConfig"]["NodeCertExpiry"],
            7_776_000_000_000_000_u64
        );
    }

    #[test]
    fn cluster_spec_can_be_read_edited_and_posted_again() {
        let mut posted = json!(encode(&ClusterSpec::default()));
        posted["Orchestration"]["TaskHistoryRetentionLimit"] = json!(0);
        posted["Dispatcher"]["HeartbeatPeriod"] = json!(2_000_000_000_u64);
        let spec = decode_over(&ClusterSpec::default(), &posted).unwrap();
        posted["EncryptionConfig"]["AutoLockManagers"] = json!(true);
        let spec = decode_over(&spec, &posted).unwrap();
        assert!(spec.autolock);
        assert_eq!(spec.task_history_limit, 0);
        assert_eq!(spec.heartbeat_period, Duration::from_secs(2));
        assert_eq!(json!(encode(&spec)), posted);
    }

    #[test]
    fn invalid_external_cas_and_task_defaults_are_refused_with_the_reason() {
        let refuse = |place: &str, value: Value| {
            let mut body = posted();
            body[place] = value;
            decode_over(&ClusterSpec::default(), &body)
                .unwrap_err()
                .to_string()
        };
        let external = |field: &str, value: &str| {
            let mut authority = json!({"Protocol": "cfssl", "URL": "https://ca.example/sign"});
            authority[field] = json!(value);
            refuse("CAConfig", json!({"ExternalCAs": [authority]}))
        };
        assert!(external("Protocol", "acme").contains("invalid protocol: \"acme\""));
        assert!(external("URL", "http://ca.example/sign").contains("must be like https://"));
        assert!(external("CACert", "x").contains("certificate cannot be read"));
        assert!(external("Options", "x").contains("ExternalCAs[0].Options is not supported"));
        assert_eq!(
            refuse("TaskDefaults", json!({"Runtime": "x"})),
            "field TaskDefaults.Runtime is not supported yet"
        );
    }

    #[test]
    fn default_log_driver_is_removed_only_by_posted_task_defaults_without_one() {
        let update = |base: &ClusterSpec, defaults: Value| {
            decode_over(base, &json!({ "TaskDefaults": defaults })).unwrap()
        };
        let driver = json!({"LogDriver": {"Name": "syslog", "Options": {"tag": "x"}}});
        let spec = update(&ClusterSpec::default(), driver.clone());
        assert_eq!(json!(encode(&spec))["TaskDefaults"], driver);
        assert_eq!(update(&spec, Value::Null), spec);
        assert_eq!(update(&spec, json!({})), ClusterSpec::default());
    }

    #[test]
    fn signing_ca_in_a_cluster_update_needs_a_certificate_but_not_a_key() {
        let update = |config: Value| {
            let mut body = posted();
            body["CAConfig"] = config;
            decode_update(&ClusterSpec::default(), &body)
        };
        let hour = 3_600_000_000_000_u64;
        let both = json!({"SigningCACert": "c", "SigningCAKey": "k", "NodeCertExpiry": hour});
        let (spec, given) = update(both).unwrap();
        assert_eq!(spec.node_cert_expiry, Duration::from_secs(3600));
        let whole = SigningCa {
            certificate: "c".to_owned(),
            key: Some("k".to_owned()),
        };
        assert_eq!(given, Some(whole));
        let (spec, given) = update(json!({"ForceRotate": 1})).unwrap();
        assert_eq!((spec.force_rotate, given), (1, None));
        // The key may stay outside of the swarm, with an external CA that signs.
        let (_, given) = update(json!({"SigningCACert": "c"})).unwrap();
        assert_eq!(given.unwrap().key, None);
        let refused = update(json!({"SigningCAKey": "k"})).unwrap_err();
        assert!(refused.to_string().contains("must"), "{refused}");
    }

    #[test]
    fn external_cas_are_shown_as_by_docker_and_removed_when_left_out() {
        let root = new_root(SystemTime::now()).unwrap().certificate_pem;
        let url = "https://ca.example:8888/sign";
        let shown = json!([
            {"Protocol": "cfssl", "URL": url, "CACert": root},
            {"Protocol": "cfssl", "URL": url, "CACert": ""}
        ]);
        let mut body = posted();
        body["CAConfig"] = json!({"ExternalCAs": shown});
        // Clients send the whole file, which may have other text before the certificate.
        body["CAConfig"]["ExternalCAs"][0]["CACert"] = json!(format!("Example\n{root}"));
        let spec = decode_over(&ClusterSpec::default(), &body).unwrap();
        let config = &json!(encode(&spec))["CAConfig"];
        assert_eq!(config["ExternalCAs"], shown);
        let none = decode_over(&spec, &posted()).unwrap();
        assert_eq!(none.external_cas, []);
        assert!(
            json!(encode(&none))["CAConfig"]
                .get("ExternalCAs")
                .is_none()
        );
    }
}
