//! What the docker CLI posts (recorded from docker 28.2), and random specs that are encoded and
//! decoded again.

use orch_core::base::ids::NetworkId;
use proptest::prelude::*;
use serde_json::json;

use super::super::any_spec::service_spec;
use super::*;

/// `docker service create --name redis --replicas 1 redis:7`.
fn plain() -> Value {
    json!({
        "Name": "redis", "Labels": {},
        "TaskTemplate": {
            "ContainerSpec": {"Image": "redis:7", "Init": false, "DNSConfig": {}},
            "Resources": {"Limits": {}, "Reservations": {}},
            "Placement": {}, "ForceUpdate": 0
        },
        "Mode": {"Replicated": {"Replicas": 1}}, "EndpointSpec": {"Mode": "vip"}
    })
}

/// `docker service create` with about every flag that a replicated service can have.
fn full() -> Value {
    serde_json::from_str(include_str!("../../service_create_full.json")).unwrap()
}

fn refused(place: &str, value: Value) -> String {
    let mut body = full();
    let (parent, name) = place.rsplit_once('/').unwrap();
    body.pointer_mut(parent).unwrap()[name] = value;
    decode(&body).unwrap_err().to_string()
}

#[test]
fn service_spec_is_read_back_unchanged_when_posted_again_as_shown() {
    for body in [plain(), full()] {
        let spec = decode(&body).unwrap();
        let shown = json!(encode(&spec));
        assert_eq!(decode(&shown), Ok(spec));
    }
}

#[test]
fn plain_service_is_shown_as_by_docker() {
    let spec = decode(&plain()).unwrap();
    assert_eq!(
        json!(encode(&spec)),
        json!({
            "Name": "redis", "Labels": {},
            "TaskTemplate": {
                "ContainerSpec": {
                    "Image": "redis:7", "Init": false, "DNSConfig": {}, "Isolation": "default"
                },
                "Resources": {"Limits": {}, "Reservations": {}},
                "Placement": {}, "ForceUpdate": 0, "Runtime": "container"
            },
            "Mode": {"Replicated": {"Replicas": 1}}, "EndpointSpec": {"Mode": "vip"}
        })
    );
}

#[test]
fn service_without_a_mode_or_a_number_of_replicas_gets_one_replica() {
    for mode in [json!({"Replicated": {}}), json!({}), Value::Null] {
        let mut body = plain();
        body["Mode"] = mode;
        assert_eq!(
            decode(&body).unwrap().mode,
            model::ServiceMode::Replicated { replicas: 1 }
        );
    }
}

#[test]
fn unsupported_service_fields_are_refused_by_name() {
    let cases = [
        (
            "/TaskTemplate/ContainerSpec/Privileges",
            json!({"CredentialSpec": {"File": "x"}}),
            "field TaskTemplate.ContainerSpec.Privileges.CredentialSpec.File is not supported yet",
        ),
        (
            "/TaskTemplate/ContainerSpec/Isolation",
            json!("hyperv"),
            "field TaskTemplate.ContainerSpec.Isolation: value \"hyperv\" is not supported yet",
        ),
        (
            "/TaskTemplate/Runtime",
            json!("plugin"),
            "field TaskTemplate.Runtime: value \"plugin\" is not supported yet",
        ),
        (
            "/TaskTemplate/ContainerSpec/Mounts/0/TmpfsOptions",
            json!({"SizeBytes": 1}),
            "field TaskTemplate.ContainerSpec.Mounts[0].TmpfsOptions.SizeBytes \
             is not supported yet",
        ),
        (
            "/TaskTemplate/Resources/Limits/GenericResources",
            json!([{"DiscreteResourceSpec": {"Kind": "gpu", "Value": 1}}]),
            "field TaskTemplate.Resources.Limits.GenericResources is not supported yet",
        ),
    ];
    for (place, value, expected) in cases {
        assert_eq!(refused(place, value), expected, "{place}");
    }
}

#[test]
fn invalid_service_values_are_refused_with_the_reason() {
    let cases = [
        (
            "/EndpointSpec/Mode",
            json!("lvs"),
            "\"lvs\" is not one of vip, dnsrr",
        ),
        (
            "/UpdateConfig/Order",
            json!("both"),
            "\"both\" is not one of stop-first, start-first",
        ),
        (
            "/UpdateConfig/MaxFailureRatio",
            json!(1.5),
            "1.5 is not between 0 and 1",
        ),
        (
            "/EndpointSpec/Ports/0/TargetPort",
            json!(70_000),
            "70000 is not a port",
        ),
        (
            "/EndpointSpec/Ports/0/TargetPort",
            json!(0),
            "invalid TargetPort: a value is required",
        ),
        (
            "/TaskTemplate/ContainerSpec/Mounts/0/Type",
            json!("npipe"),
            "not one of bind, volume",
        ),
        (
            "/Mode/Replicated/Replicas",
            json!(-1),
            "Mode.Replicated.Replicas: invalid value",
        ),
        (
            "/Mode/Replicated/Replicas",
            json!("3"),
            "Mode.Replicated.Replicas: invalid type",
        ),
        ("/Labels", json!(["a"]), "Labels: invalid type"),
    ];
    for (place, value, expected) in cases {
        let message = refused(place, value);
        assert!(message.contains(expected), "{place}: {message}");
    }
}

#[test]
fn network_names_are_resolved_at_the_top_level_of_a_service_and_in_its_task_spec() {
    let id = NetworkId::from_random(7);
    let mut body = plain();
    body["Networks"] = json!([{"Target": "old"}]);
    body["TaskTemplate"]["Networks"] = json!([{"Target": "new"}]);
    let resolved = task_spec::resolve_networks(&mut body, |name| match name {
        "old" | "new" => Ok(id.clone()),
        other => Err(other.to_owned()),
    });
    assert_eq!(resolved, Ok(()));
    let spec = decode(&body).unwrap();
    assert_eq!(spec.networks[0].target, id);
    assert_eq!(spec.task.networks[0].target, id);
}

proptest! {
    #[test]
    fn every_service_spec_survives_encoding_and_decoding(spec in service_spec()) {
        let wire = json!(encode(&spec)).to_string();
        let parsed: Value = serde_json::from_str(&wire).unwrap();
        prop_assert_eq!(decode(&parsed), Ok(spec));
    }
}
