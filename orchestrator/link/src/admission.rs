//! Joins a host to a cluster.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant, SystemTime};

use ipnet::IpNet;
use orch_core::objects::node::{Availability, Role};
use orch_proto::ca_client::CaClient;
use orch_proto::{IssueCertificateRequest, IssueCertificateResponse};
use orchd_trust::pki::credentials::{Credentials, NodeKey};
use orchd_trust::pki::token::JoinToken;
use orchd_trust::pki::{RootCertificate, tls};
use tonic::transport::Channel;

use super::clock::ClockOffset;
use super::connection::Connected;
use super::leader_search::LeaderSearch;
use super::limits::{PAUSE, in_time};
use super::wire::issued;
use super::{RpcError, connection};

/// Time for which a host repeats its request when the connection breaks or the leader changes.
const PATIENCE: Duration = Duration::from_secs(10);

/// A host that is about to join. It is connected to the leader, which has proved that it belongs to
/// the cluster of the host's join token.
pub struct Admission {
    managers: Vec<SocketAddr>,
    token: JoinToken,
    reached: Reached,
    data_address: Option<IpAddr>,
}

/// A connection to a manager.
struct Reached {
    manager: SocketAddr,
    client: CaClient<Channel>,
    root: RootCertificate,
}

/// What a host receives when it becomes a node.
pub struct Admitted {
    /// The node's key and certificate.
    pub credentials: Credentials,
    /// UDP port of the overlay's tunnels.
    pub data_path_port: u16,
}

/// What a host must know before it becomes a node.
#[derive(Debug)]
pub struct Terms {
    /// UDP port of the overlay's tunnels.
    pub data_path_port: u16,
    /// Ranges from which the cluster gives subnets to networks, and the subnets that they have.
    pub ranges: Vec<IpNet>,
    /// How far the manager's clock is from this host's.
    pub clock: ClockOffset,
    /// The role that the token gives to the host.
    pub role: Role,
    /// How the manager sees the host, if it knows.
    pub source: Option<Source>,
}

/// Where a joining host's connection comes from, for the manager.
#[derive(Debug)]
pub struct Source {
    /// The source address, after any NAT.
    pub address: IpAddr,
    /// The name of a node that already has this data path address.
    pub node: Option<String>,
}

impl Admission {
    /// Finds the leader through these managers, has it check the token, and gets the terms that
    /// this host must meet. Changes nothing.
    pub async fn reach(
        managers: Vec<SocketAddr>,
        token: JoinToken,
    ) -> Result<(Self, Terms), RpcError> {
        let (reached, terms) = reach(&managers, &token).await?;
        let admission = Self {
            managers,
            token,
            reached,
            data_address: None,
        };
        Ok((admission, terms))
    }

    /// Names the host's data address, which the leader may refuse.
    pub fn announce(&mut self, data_address: IpAddr) {
        self.data_address = Some(data_address);
    }

    /// The manager that was found.
    pub fn manager(&self) -> SocketAddr {
        self.reached.manager
    }

    /// Makes this host a node. If the connection breaks or the answer is lost, it asks again with
    /// the same key, which makes no second node.
    pub async fn request(&mut self, availability: Availability) -> Result<Admitted, RpcError> {
        let key = NodeKey::generate()?;
        let csr = key.request()?;
        let deadline = Instant::now() + PATIENCE;
        let answer = loop {
            let request = IssueCertificateRequest {
                token: self.token.to_string(),
                csr: csr.clone(),
                availability: availability_name(availability).to_owned(),
                data_address: String::from_iter(self.data_address.map(|ip| ip.to_string())),
            };
            let asked = self.reached.issue(request);
            match asked.await {
                Err(error) if error.may_pass() && Instant::now() < deadline => {
                    tracing::info!(%error, "asking to join again");
                }
                answer => break answer?,
            }
            match reach(&self.managers, &self.token).await {
                Ok((reached, _)) => self.reached = reached,
                // The manager may be restarting. Giving up now could leave a node that has no host.
                Err(RpcError::Unreachable { .. }) if Instant::now() < deadline => {
                    tokio::time::sleep(PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        };
        let data_path_port = data_path_port(&answer)?;
        let issued = issued(
            answer.certificate,
            answer.intermediates,
            answer.roots,
            std::slice::from_ref(&self.reached.root),
        )?;
        let credentials = Credentials::new(&key, issued)?;
        Ok(Admitted {
            credentials,
            data_path_port,
        })
    }
}

async fn reach(managers: &[SocketAddr], token: &JoinToken) -> Result<(Reached, Terms), RpcError> {
    let mut search = LeaderSearch::among(managers);
    loop {
        let manager = search.next_manager()?;
        match reach_one(manager, token).await {
            Ok(reached) => return Ok(reached),
            Err(error) => search.failed(manager, error).await?,
        }
    }
}

async fn reach_one(manager: SocketAddr, token: &JoinToken) -> Result<(Reached, Terms), RpcError> {
    let reached = Reached::connect(manager, token).await?;
    let terms = reached.terms(token).await?;
    Ok((reached, terms))
}

impl Reached {
    async fn connect(manager: SocketAddr, token: &JoinToken) -> Result<Self, RpcError> {
        let digest = *token.digest();
        let config = tls::joining(digest)?;
        let Connected { channel, shown, .. } =
            connection::connect(&manager.to_string(), config).await?;
        Ok(Self {
            manager,
            client: CaClient::new(channel),
            root: tls::shown_root(&shown, digest)?,
        })
    }

    /// Without a key to sign, the manager only checks the token.
    async fn terms(&self, token: &JoinToken) -> Result<Terms, RpcError> {
        let sent = SystemTime::now();
        let request = IssueCertificateRequest {
            token: token.to_string(),
            ..IssueCertificateRequest::default()
        };
        let answer = self.issue(request).await?;
        let clock = ClockOffset::of_call(sent, SystemTime::now(), answer.time_ms);
        let range = |text: &String| {
            let bad = |_| RpcError::BadAnswer(format!("{text} is not a range of addresses"));
            text.parse().map_err(bad)
        };
        let ranges = answer.address_ranges.iter().map(range);
        Ok(Terms {
            data_path_port: data_path_port(&answer)?,
            ranges: ranges.collect::<Result<_, _>>()?,
            clock,
            role: match answer.manager {
                true => Role::Manager,
                false => Role::Worker,
            },
            source: answer.source_address.parse().ok().map(|address| Source {
                address,
                node: Some(answer.source_node).filter(|name| !name.is_empty()),
            }),
        })
    }

    async fn issue(
        &self,
        request: IssueCertificateRequest,
    ) -> Result<IssueCertificateResponse, RpcError> {
        let mut client = self.client.clone();
        in_time(async { Ok(client.issue_certificate(request).await?.into_inner()) }).await
    }
}

fn data_path_port(answer: &IssueCertificateResponse) -> Result<u16, RpcError> {
    u16::try_from(answer.data_path_port)
        .map_err(|_| RpcError::BadAnswer(format!("{} is not a port", answer.data_path_port)))
}

/// How an availability is written in a request.
pub const fn availability_name(availability: Availability) -> &'static str {
    match availability {
        Availability::Active => "active",
        Availability::Pause => "pause",
        Availability::Drain => "drain",
    }
}
