//! Requests that create or join a swarm or change its settings: how they are decoded, and which are
//! refused.

use orch_core::objects::task::LogDriver;

use super::*;

/// What `docker swarm init --advertise-addr 127.0.0.1` posts.
fn posted() -> Value {
    json!({
        "ListenAddr": "0.0.0.0:2377", "AdvertiseAddr": "127.0.0.1", "DataPathAddr": "",
        "DataPathPort": 0, "ForceNewCluster": false,
        "Spec": {
            "Labels": null, "Orchestration": {},
            "Raft": {"ElectionTick": 0, "HeartbeatTick": 0}, "Dispatcher": {}, "CAConfig": {},
            "TaskDefaults": {}, "EncryptionConfig": {"AutoLockManagers": false}
        },
        "AutoLockManagers": false, "Availability": "", "DefaultAddrPool": [], "SubnetSize": 24
    })
}

fn body(change: impl FnOnce(&mut Value)) -> InitBody {
    let mut posted = posted();
    change(&mut posted);
    lossless::parse(&posted).unwrap()
}

#[test]
fn posted_init_and_join_requests_are_decoded() {
    let request = decode_init(body(|_| ())).unwrap();
    assert_eq!(request.addresses.advertise, "127.0.0.1");
    assert_eq!(request.subnet_size, 24);
    assert_eq!(request.availability, Availability::Active);
    assert_eq!(request.spec, ClusterSpec::default());
    let join = json!({
        "ListenAddr": "0.0.0.0:2377", "AdvertiseAddr": "", "DataPathAddr": "",
        "RemoteAddrs": ["10.0.0.1:2377"], "JoinToken": "SWMTKN-1-x", "Availability": "drain"
    });
    let request = decode_join(&join).unwrap();
    assert_eq!(request.token, "SWMTKN-1-x");
    assert_eq!(request.availability, Availability::Drain);
}

#[test]
fn force_new_cluster_changes_only_the_posted_settings() {
    let current = ClusterSpec {
        autolock: true,
        log_driver: Some(LogDriver {
            name: "local".to_owned(),
            options: Default::default(),
        }),
        ..ClusterSpec::default()
    };
    let unchanged = body(|_| ());
    assert_eq!(settings_over(&current, &unchanged).unwrap().0, current);
    let request = decode_force_new_cluster(&unchanged).unwrap();
    assert_eq!(
        (request.address_pools.len(), request.subnet_size),
        (0, None)
    );

    let changed = body(|body| {
        body["Spec"]["Orchestration"] = json!({"TaskHistoryRetentionLimit": 3});
        body["DefaultAddrPool"] = json!(["10.9.0.0/16"]);
    });
    let (spec, _) = settings_over(&current, &changed).unwrap();
    assert_eq!((spec.task_history_limit, spec.autolock), (3, true));
    let request = decode_force_new_cluster(&changed).unwrap();
    assert_eq!(
        (request.address_pools.len(), request.subnet_size),
        (1, Some(24))
    );
    for (field, value) in [
        ("DataPathPort", json!(4790)),
        ("DataPathAddr", json!("eth1")),
        ("Availability", json!("drain")),
    ] {
        let body = body(|body| body[field] = value);
        let refused = decode_force_new_cluster(&body).unwrap_err().to_string();
        assert!(refused.contains(field), "{refused}");
    }
}

#[test]
fn new_swarm_takes_a_given_ca_only_with_its_key() {
    let root = ca::new_root(SystemTime::now()).unwrap();
    let config = |key: Option<&str>| {
        let key = key.unwrap_or_default();
        let config = json!({"SigningCACert": root.certificate_pem, "SigningCAKey": key});
        decode_init(body(|body| body["Spec"]["CAConfig"] = config))
    };
    let given = config(root.key_pem.as_deref()).unwrap().root_ca.unwrap();
    assert_eq!(given.certificate_pem, root.certificate_pem);
    assert!(config(None).is_err());
}

#[test]
fn invalid_init_requests_are_refused() {
    let refused = |field: &str, value: Value| {
        let body = body(|body| body[field] = value);
        format!("{:?}", decode_init(body).unwrap_err())
    };
    assert!(refused("DefaultAddrPool", json!(["ten"])).contains("is not ADDRESS"));
    assert!(refused("Availability", json!("asleep")).contains("active, pause, drain"));
    assert!(refused("ListenAddr", json!("")).contains("an address is required"));
}
