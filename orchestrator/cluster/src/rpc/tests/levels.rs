//! Nodes with an older orchd.

use orch_core::objects::Level;
use orch_proto::{HeartbeatRequest, SessionRequest};
use orchd_link::client::dispatcher;
use orchd_link::wire;

use super::*;

fn request(level: Level) -> SessionRequest {
    let description = NodeDescription {
        hostname: "w1".to_owned(),
        level,
        ..NodeDescription::default()
    };
    SessionRequest {
        description: wire::encode(&description).unwrap(),
        address: "127.0.0.2".to_owned(),
        manager_address: String::new(),
        partial_description: Vec::new(),
        summary: Vec::new(),
    }
}

#[tokio::test]
async fn node_that_is_too_old_is_refused_before_its_session_counts_as_opened() {
    let server = Server::start(TABLE).await;
    let config = tls::client(&member(&server.root, WORKER, Role::Worker)).unwrap();
    let connected = connection::connect(&server.address.to_string(), config).await;
    let mut client = dispatcher(connected.unwrap().channel);
    let session = client.session(request(Level::CURRENT)).await;
    let mut messages = session.unwrap().into_inner();
    let session_id = messages.message().await.unwrap().unwrap().session_id;

    let refusal = client.session(request(Level(5))).await.unwrap_err();
    assert!(refusal.message().contains("too old"), "{refusal}");
    // A session that counts as opened would have ended the earlier one.
    let beat = client.heartbeat(HeartbeatRequest { session_id }).await;
    beat.unwrap();
}
