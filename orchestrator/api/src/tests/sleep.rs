//! Who may see, wake and connect to a sleeping stack, on a real manager without an engine.

use orch_core::cluster::dispatch::Finding;
use orch_core::control;
use serde_json::{Value, json};

use super::encryption::upgraded_host;
use super::roles::{Client, with_remote_api};

#[tokio::test]
async fn only_its_deployers_wake_a_stack_or_forward_to_it() {
    let (host, api) = with_remote_api(upgraded_host().await).await;
    for (stack, name, network) in [
        ("shop", "web", "ingress"),
        ("shop-a", "web", "ingress"),
        ("shop-a", "agent", "host"),
    ] {
        let labels = json!({"com.docker.stack.namespace": stack});
        let mut spec = json!({"Name": format!("{stack}_{name}"), "Labels": labels});
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = json!("busybox");
        match network {
            "host" => spec["TaskTemplate"]["Networks"] = json!([{"Target": network}]),
            _ => spec["Labels"]["orch.sleep.after"] = json!("1h"),
        }
        host.want("POST", "/services/create", spec).await;
    }
    let rights = json!({"Role": "deployer", "Stacks": ["shop-*"], "Networks": ["ingress"]});
    let ci = Client::with(&host, &api, "ci", rights).await;
    let viewer = Client::with(&host, &api, "viewer", json!({"Role": "viewer"})).await;
    let admin = Client::with(&host, &api, "admin", json!({"Role": "admin"})).await;
    let connect = |service, port| format!("POST /orch/services/{service}/connect?port={port}");
    for (client, request, shown) in [
        (&ci, "POST /orch/stacks/shop-a/wake", "200 OK"),
        (&ci, "POST /orch/stacks/shop/sleep", "--stack shop"),
        (&ci, "POST /orch/stacks/shop-b/wake", "--sleep-after"),
        (&ci, "GET /orch/sleep?name=shop", "[]"),
        (&viewer, "GET /orch/why?of=shop", r#""AfterSeconds":3600"#),
        (&viewer, "GET /orch/sleep", r#""Phase":"awake""#),
        (&viewer, &connect("shop_web", 80), "role deployer"),
        (&ci, &connect("shop_web", 80), "not in a stack"),
        (&ci, &connect("shop-a_web", 0), "1 to 65535"),
        (&ci, &connect("shop-a_agent", 80), "role operator"),
        (&admin, &connect("shop-a_agent", 80), "not on an overlay"),
    ] {
        let (status, body) = client.ask(request, Value::Null).await;
        let response = format!("{status} {body}");
        assert!(response.contains(shown), "{request}: {response}");
    }
}

#[tokio::test]
async fn untracked_volume_that_another_stack_mounts_is_kept() {
    let (host, _api) = super::roles::enabled().await;
    for (stack, volume) in [
        ("reports", "shop-a_data"),
        ("gallery", "media"),
        ("shop-a", "shop-a_cache"),
    ] {
        let labels = json!({"com.docker.stack.namespace": stack});
        let mount = json!({"Type": "volume", "Source": volume, "Target": "/data"});
        let mut spec = json!({"Name": format!("{stack}_db"), "Labels": labels});
        spec["TaskTemplate"]["ContainerSpec"] = json!({"Image": "busybox", "Mounts": [mount]});
        spec["Mode"] = json!({"Replicated": {"Replicas": 0}});
        host.want("POST", "/services/create", spec).await;
    }
    // This host has no agent that could be asked about its volumes.
    let down = host.manager.handle.write(|tx| {
        let node = tx.nodes().next().unwrap().id.clone();
        control::record_finding(tx, &node, Finding::HostGone);
        Ok(())
    });
    down.await.unwrap();
    let path = "/orch/stacks/shop-a/volumes?names=shop-a_data,media,shop-a_cache";
    let errors = host.want("DELETE", path, Value::Null).await["Errors"].to_string();
    assert!(errors.contains("uses shop-a_data"), "{errors}");
    assert!(errors.contains("uses media"), "{errors}");
    assert!(!errors.contains("uses shop-a_cache"), "{errors}");
}
