//! Another certificate for a node whose last one has ended, because its host was off for too long.

use std::net::SocketAddr;

use orch_proto::ReplaceCertificateRequest;
use orch_proto::ca_client::CaClient;
use orchd_trust::pki::credentials::Credentials;
use orchd_trust::pki::tls;
use tonic::Code;

use super::leader_search::LeaderSearch;
use super::limits::in_time;
use super::wire::issued;
use super::{RpcError, connection};

/// Requests a certificate for the same key from the leader, which is searched among `managers`.
pub async fn request(old: &Credentials, managers: &[SocketAddr]) -> Result<Credentials, RpcError> {
    let mut search = LeaderSearch::among(managers);
    loop {
        let manager = search.next_manager()?;
        match request_at(manager, old).await {
            Ok(credentials) => return Ok(credentials),
            Err(error) => search.failed(manager, error).await?,
        }
    }
}

async fn request_at(manager: SocketAddr, old: &Credentials) -> Result<Credentials, RpcError> {
    let request = ReplaceCertificateRequest {
        certificate: old.certificate().to_vec(),
        csr: old.request()?,
    };
    let connected = connection::connect(&manager.to_string(), tls::nameless(old)?).await?;
    let mut client = CaClient::new(connected.channel);
    let answer =
        in_time(async { Ok(client.replace_certificate(request).await?.into_inner()) }).await?;
    let issued = issued(
        answer.certificate,
        answer.intermediates,
        answer.roots,
        old.roots(),
    )?;
    Ok(old.with(issued)?)
}

/// Whether the managers have decided that this host gets no certificate.
pub(super) fn is_final(error: &RpcError) -> bool {
    matches!(error, RpcError::Refused { code, .. }
        if matches!(code, Code::PermissionDenied | Code::FailedPrecondition))
}
