//! A node's side of bulk transfers.
//!
//! Each transfer has its own TLS connection to a manager's usual port, on which the node is an HTTP
//! client. So it shares no flow control with heartbeats and Raft, and survives elections.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use orch_core::objects::artifact::{Digest, Inventory, Standing};
use orch_core::objects::operation::VolumeReport;
use orch_core::volumes::lease::Grants;
use orch_proto::{RenewLeasesRequest, ReportArtifactsRequest, ReportStorageRequest};
use orchd_trust::pki::tls;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use super::connection::CONNECT_TIMEOUT;
use super::{ManagerClient, RpcError, call_back, wire};

/// The leader's response to a report of artifacts.
#[derive(Debug)]
pub struct ArtifactVerdict {
    /// The loaded images that nothing needs, if the node is low on space.
    pub unused_images: BTreeSet<Digest>,
    /// What the leader knows about the node's former artifacts.
    pub standing: Standing,
}

impl ManagerClient {
    /// Opens a connection for bulk transfers to any manager.
    pub async fn connect_bulk(&self, manager: SocketAddr) -> io::Result<TlsStream<TcpStream>> {
        let (manager, credentials) = (manager.to_string(), Arc::clone(&self.credentials.borrow()));
        let connecting = call_back::connect(&manager, &credentials, tls::BULK);
        tokio::time::timeout(CONNECT_TIMEOUT, connecting).await?
    }

    /// Reports on copies of tracked volumes, and on operations.
    pub async fn report_storage(&self, reports: &[VolumeReport]) -> Result<(), RpcError> {
        let request = ReportStorageRequest {
            reports: wire::encode(reports)?,
        };
        let response = self.call(request, |mut c, r| async move { c.report_storage(r).await });
        response.await.map(drop)
    }

    /// Renews the leases of this node's volumes.
    pub async fn renew_leases(&self) -> Result<Grants, RpcError> {
        let response = self.call(RenewLeasesRequest {}, |mut client, request| async move {
            client.renew_leases(request).await
        });
        wire::decode_answer(&response.await?.grants)
    }

    /// Reports which artifacts this node has.
    pub async fn report_artifacts(
        &self,
        inventory: &Inventory,
    ) -> Result<ArtifactVerdict, RpcError> {
        let request = ReportArtifactsRequest {
            inventory: wire::encode(inventory)?,
        };
        let response = self.call(
            request,
            |mut c, r| async move { c.report_artifacts(r).await },
        );
        let response = response.await?;
        Ok(ArtifactVerdict {
            unused_images: wire::decode_answer(&response.removable)?,
            standing: wire::decode_answer(&response.standing)?,
        })
    }
}
