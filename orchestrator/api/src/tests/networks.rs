//! Requests about networks, on the socket of a manager.

use serde_json::{Value, json};

use super::nonsense::Host;

#[tokio::test]
async fn inspected_network_has_a_status_only_for_clients_newer_than_api_1_51() {
    let host = Host::start().await;
    let posted = json!({"Name": "front", "Driver": "overlay"});
    host.want("POST", "/networks/create", posted).await;
    // A request without a version gets the newest one, also without an engine that speaks it.
    let newest = host.want("GET", "/networks/front", Value::Null).await;
    let subnet = newest["IPAM"]["Config"][0]["Subnet"].as_str().unwrap();
    let addresses = &newest["Status"]["IPAM"]["Subnets"][subnet];
    assert!(addresses["DynamicIPsAvailable"].is_u64(), "{newest}");
    let older = host.want("GET", "/v1.51/networks/front", Value::Null).await;
    assert_eq!(older.get("Status"), None);
}
