//! `swarm join`: makes this host a node, with a token and an address of a manager.

use std::io;
use std::net::SocketAddr;

use orch_core::objects::node::{Availability, Role};
use orchd_link::RpcError;
use orchd_link::admission::Admission;
use orchd_trust::pki::credentials::Credentials;
use orchd_trust::pki::token::JoinToken;

use super::addresses::Addresses;
use super::host::Host;
use super::state_dir::{StateDir, StoredMembership};
use super::{JoinRequest, LifecycleError, WantedAddresses, address, nat, preflight};

/// A join that has passed all checks and has changed nothing yet.
pub(super) struct Joining {
    admission: Admission,
    named: Vec<String>,
    availability: Availability,
    wanted: WantedAddresses,
    addresses: Addresses,
    /// Why other nodes may not reach this one, and what to do.
    pub warning: Option<String>,
}

impl Joining {
    /// Finds the managers and checks that this host suits their swarm.
    pub async fn prepare(host: &dyn Host, request: &JoinRequest) -> Result<Self, LifecycleError> {
        let token: JoinToken = request.token.parse()?;
        let interfaces = address::interfaces()?;
        let managers = find(&request.remote_addrs).await?;
        let reached = Admission::reach(managers, token).await;
        let (mut admission, terms) = reached.map_err(suspect_hiding_network)?;
        let addresses = request
            .addresses
            .find(&interfaces, Some(admission.manager()))?;
        admission.announce(addresses.data_path);
        let source = terms.source.as_ref();
        nat::check_join(addresses.data_address(), source)?;
        let warning = source
            .filter(|source| source.address != addresses.advertise.ip())
            .and_then(|source| nat::join_warning(addresses.data_path, source, &interfaces));
        let role = preflight::Role {
            data_path_port: terms.data_path_port,
            manager_port: (terms.role == Role::Manager).then_some(addresses.listen.port()),
            ranges: terms.ranges,
            clock: Some(terms.clock),
        };
        host.check(role).await?;
        Ok(Self {
            admission,
            named: address::remotes(&request.remote_addrs)?,
            availability: request.availability,
            wanted: request.addresses.clone(),
            addresses,
            warning,
        })
    }

    /// Makes this host a node, and saves its membership.
    pub async fn admit(
        mut self,
        dir: &mut StateDir,
    ) -> Result<(StoredMembership, Credentials), LifecycleError> {
        let admitted = self.admission.request(self.availability).await?;
        let identity = admitted.credentials.identity().clone();
        // A manager's keys are locked later, when it is in the raft group and knows the swarm's
        // settings.
        dir.begin_seal(None)?;
        admitted.credentials.save(&dir.certs(), dir.seal()?)?;
        let stored = StoredMembership {
            node_id: identity.node,
            cluster_id: identity.cluster,
            manager: identity.role == Role::Manager,
            addresses: self.addresses,
            wanted_addresses: self.wanted,
            data_path_port: admitted.data_path_port,
            managers: Vec::new(),
            joined_at: Some(self.admission.manager()),
            named_managers: self.named,
        };
        dir.save(&stored)
            .map_err(|error| LifecycleError::Failed(format!("{error:#}")))?;
        Ok((stored, admitted.credentials))
    }
}

/// A manager whose network contains this host's address sends its answers to that network.
fn suspect_hiding_network(mut error: RpcError) -> RpcError {
    if let RpcError::Unreachable {
        kind: io::ErrorKind::TimedOut,
        reason,
        ..
    } = &mut error
    {
        reason.push_str(
            ". Check its firewall, and that no network of the cluster contains this host's address",
        );
    }
    error
}

/// Looks up the managers that the user named.
async fn find(remotes: &[String]) -> Result<Vec<SocketAddr>, LifecycleError> {
    let mut managers = Vec::new();
    let mut error =
        LifecycleError::BadAddress("at least one RemoteAddr is required to join".to_owned());
    for remote in address::remotes(remotes)? {
        let found = tokio::net::lookup_host(&remote).await;
        match found.map(|mut found| found.next()) {
            Ok(Some(manager)) => managers.push(manager),
            Ok(None) | Err(_) => {
                error = RpcError::Unreachable {
                    manager: remote,
                    kind: io::ErrorKind::NotFound,
                    reason: "the name has no address".to_owned(),
                }
                .into();
            }
        }
    }
    match managers.is_empty() {
        true => Err(error),
        false => Ok(managers),
    }
}
