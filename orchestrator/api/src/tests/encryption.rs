//! Requests about encrypted networks, on the socket of a manager. Its node has reported its tunnel
//! already, so no request waits for a host.

use std::collections::BTreeSet;

use http::StatusCode;
use orch_core::base::ids::NodeId;
use orch_core::control::{report_encryption, report_host};
use orch_core::objects::Level;
use orch_core::objects::encryption::{Encryption, EncryptionReport, HostKeys, PublicKey};
use orch_core::objects::node::NodeDescription;
use orchd_cluster::manager::fixtures::MANAGER;
use serde_json::{Value, json};

use super::nonsense::{Asked, Host};

/// A manager whose node has the level that encryption needs, and a working tunnel.
pub(super) async fn upgraded_host() -> Host {
    let host = Host::start().await;
    let node = NodeId::from_random(MANAGER);
    let description = NodeDescription {
        hostname: "n1".to_owned(),
        level: Level::CURRENT,
        ..NodeDescription::default()
    };
    let report = EncryptionReport {
        keys: HostKeys {
            port: 4790,
            main: PublicKey([1; 32]),
            knock: PublicKey([2; 32]),
            detour: None,
        },
        fault: None,
        unreached: Some(BTreeSet::new()),
        closed: BTreeSet::new(),
    };
    let reported = host.manager.handle.write(move |tx| {
        report_host(tx, &node, description)?;
        report_encryption(tx, &node, Some(report))
    });
    reported.await.unwrap();
    host
}

fn encryption_of(host: &Host, name: &str) -> Encryption {
    host.state().network_by_name(name).unwrap().encryption()
}

#[tokio::test]
async fn option_encrypted_is_inspected_as_it_was_posted_and_only_false_gets_a_warning() {
    let host = upgraded_host().await;
    let warning = "network off is not encrypted, because of encrypted=false; Docker Swarm would \
                   encrypt it";
    for (name, options, encryption, warning) in [
        ("bare", json!({"encrypted": ""}), Encryption::Encrypted, ""),
        (
            "on",
            json!({"encrypted": "true"}),
            Encryption::Encrypted,
            "",
        ),
        (
            "off",
            json!({"encrypted": "false"}),
            Encryption::Plain,
            warning,
        ),
        ("without", json!({}), Encryption::Plain, ""),
    ] {
        let posted = json!({"Name": name, "Driver": "overlay", "Options": options});
        let created = host.want("POST", "/networks/create", posted).await;
        assert_eq!(created["Warning"], warning, "{name}");
        assert_eq!(encryption_of(&host, name), encryption, "{name}");
        let target = format!("/networks/{name}");
        let shown = host.want("GET", &target, Value::Null).await;
        let option = shown["Options"].get("encrypted");
        assert_eq!(option, options.get("encrypted"), "{name}");
    }
}

#[tokio::test]
async fn invalid_switch_gets_the_reason_and_leaves_the_network_plain_and_not_prepared() {
    let host = upgraded_host().await;
    let posted = json!({"Name": "front", "Driver": "overlay"});
    host.want("POST", "/networks/create", posted).await;
    let (bad, missing) = (StatusCode::BAD_REQUEST, StatusCode::NOT_FOUND);
    let no_boolean = "Encrypted must be true or false";
    for (name, body, status, words) in [
        ("front", Value::Null, bad, no_boolean),
        ("front", json!({"Encrypted": "true"}), bad, no_boolean),
        ("front", json!({"Encrypted": null}), bad, no_boolean),
        ("no-such", json!({"Encrypted": true}), missing, "not found"),
    ] {
        let target = format!("/orch/networks/{name}/encryption");
        let (found, answer) = host.ask(&Asked::new("POST", &target, &body)).await;
        assert_eq!(found, status, "{body}: {answer}");
        let message = answer["message"].as_str().unwrap();
        assert!(message.contains(words), "{body}: {message}");
        assert_eq!(encryption_of(&host, "front"), Encryption::Plain, "{body}");
    }
}
