//! Whether a host is the manager that its state folder describes. The folder may be a copy: then
//! another host votes with the same id.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use orch_core::cluster::dispatch::Claimant;
use orch_proto::ClaimRequest;
use orchd_trust::pki::credentials::Credentials;
use orchd_trust::pki::{Identity, tls};
use tonic::Code;

use super::client::dispatcher;
use super::{RpcError, connection, wire};

/// Time that the other managers have to answer. Without an answer, a host counts as the manager
/// that its folder describes.
const PATIENCE: Duration = Duration::from_secs(2);

/// What the other managers know of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// It is the manager, or there is no leader that knows.
    Known,
    /// It replaces another host, which may have voted since its log was copied.
    Replaces,
}

/// Asks all these managers at the same time. Fails if another host is the manager, or may be.
pub async fn ask(
    credentials: &Credentials,
    managers: &[SocketAddr],
    claimant: &Claimant,
) -> Result<Standing, RpcError> {
    let asked = managers.iter().map(|at| ask_at(*at, credentials, claimant));
    let mut answers: FuturesUnordered<_> = asked.collect();
    let decided = async {
        while let Some(answer) = answers.next().await {
            match answer {
                Err(error) if !is_decided(&error) => {
                    tracing::debug!(%error, "a manager does not know whose its log is");
                }
                decided => return decided,
            }
        }
        Ok(Standing::Known)
    };
    let decided = tokio::time::timeout(PATIENCE, decided);
    decided.await.unwrap_or(Ok(Standing::Known))
}

async fn ask_at(
    manager: SocketAddr,
    credentials: &Credentials,
    claimant: &Claimant,
) -> Result<Standing, RpcError> {
    let request = ClaimRequest {
        host: wire::encode(&claimant.host)?,
        address: claimant.address.to_string(),
    };
    let tls = tls::client(credentials)?;
    let connected = connection::connect(&manager.to_string(), tls).await?;
    let answer = dispatcher(connected.channel).claim(request).await?;
    Ok(match answer.into_inner().replaces {
        true => Standing::Replaces,
        false => Standing::Known,
    })
}

fn is_decided(error: &RpcError) -> bool {
    is_copy(error) || matches!(error, RpcError::Refused { code, .. } if *code == Code::Aborted)
}

/// Whether this is the refusal of a host that has a copy of another one's state folder.
pub fn is_copy(error: &RpcError) -> bool {
    matches!(error, RpcError::Refused { code, .. } if *code == Code::AlreadyExists)
}

/// Whether a manager with the same certificate serves at `address`.
pub async fn is_served_at(credentials: &Credentials, address: SocketAddr) -> bool {
    let shown = async {
        let tls = tls::nameless(credentials)?;
        let connected = connection::connect(&address.to_string(), tls).await?;
        let own = connected.shown.first().map(Identity::of).transpose()?;
        Ok::<_, RpcError>(own)
    };
    match tokio::time::timeout(PATIENCE, shown).await {
        Ok(Ok(Some(shown))) => shown.node == credentials.identity().node,
        Ok(Ok(None) | Err(_)) | Err(_) => false,
    }
}
