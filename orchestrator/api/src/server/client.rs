//! Distinguishes the clients of the API, so that each gets its share.

use std::fmt::{self, Display, Formatter};
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use orch_core::base::ids::TokenId;
use orch_units::Digest;
use orchd_trust::pki;
use rustls::pki_types::CertificateDer;
use tokio::net::UnixStream;

use crate::secret::hash;

/// A client's certificate, which TLS has verified.
#[derive(Debug, Clone)]
pub struct ClientCertificate {
    pub subject: String,
    /// The token that it names, if it is from the API's CA.
    pub token: Option<TokenId>,
    pub digest: Digest,
}

impl ClientCertificate {
    pub fn of(certificate: &CertificateDer<'_>) -> Self {
        Self {
            subject: pki::subject(certificate).unwrap_or_default(),
            token: pki::api::token_of(certificate),
            digest: hash(certificate),
        }
    }
}

/// A client, which may have many connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Client {
    /// A user of this host, by number.
    User(u32),
    /// A process of root, by its id. Most programs that use the API run as root.
    Process(i32),
    /// An IPv4 address, or the first half of an IPv6 address, from which one host may have many.
    Address(IpAddr),
    /// The managers, on connections that this host has opened for them.
    Managers,
}

impl Client {
    /// The client behind a local socket.
    pub fn local(stream: &UnixStream) -> io::Result<Self> {
        let peer = stream.peer_cred()?;
        Ok(match peer.uid() {
            0 => Self::Process(peer.pid().unwrap_or_default()),
            user => Self::User(user),
        })
    }

    /// The user id of a local client.
    pub fn user(self) -> Option<u32> {
        match self {
            Self::User(user) => Some(user),
            Self::Process(_) => Some(0),
            Self::Address(_) | Self::Managers => None,
        }
    }

    /// Where its requests come from, for the audit log.
    pub fn source(self) -> String {
        match self {
            Self::Process(id) => format!("pid:{id}"),
            Self::User(_) => "local".to_owned(),
            Self::Address(_) | Self::Managers => self.to_string(),
        }
    }

    /// The client with this address.
    pub fn remote(address: SocketAddr) -> Self {
        Self::Address(match address.ip().to_canonical() {
            IpAddr::V6(address) => {
                let network = address.to_bits() & !u128::from(u64::MAX);
                Ipv6Addr::from_bits(network).into()
            }
            address @ IpAddr::V4(_) => address,
        })
    }
}

impl Display for Client {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(number) => write!(f, "user {number}"),
            Self::Process(id) => write!(f, "process {id} of root"),
            Self::Managers => f.write_str("the managers"),
            Self::Address(address) => address.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_client_is_identified_by_its_ipv4_address_or_ipv6_64_prefix() {
        let client = |address: &str| Client::remote(address.parse().unwrap()).to_string();
        assert_eq!(client("192.0.2.1:4000"), "192.0.2.1");
        assert_eq!(client("[::ffff:192.0.2.1]:4000"), "192.0.2.1");
        assert_eq!(client("[2001:db8:1:2:3:4:5:6]:4000"), "2001:db8:1:2::");
    }
}
