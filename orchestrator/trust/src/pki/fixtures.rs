//! Clusters and authorities for the tests of trust.

use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use orch_core::base::ids::{ClusterId, NodeId};
use orch_core::objects::cluster::{ExternalCa, JoinTokens, RootCa};
use orch_core::objects::node::Role;
use orch_core::objects::{Cluster, ClusterSpec, Meta};
use rcgen::{CertificateParams, Issuer, KeyPair};
use rustls::{ClientConnection, ServerConnection};

use super::ca::CertificateAuthority;
use super::credentials::{Credentials, NodeKey};
use super::{Identity, pem, tls};

const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
/// Time limit for CFSSL to start; only a failing test reaches it.
const PATIENCE: Duration = Duration::from_secs(20);
static NEXT_PORT: AtomicU16 = AtomicU16::new(8888);

/// A cluster with this authority and no nodes.
pub fn cluster(root_ca: RootCa) -> Cluster {
    Cluster {
        id: ClusterId::from_random(1),
        meta: Meta::default(),
        spec: ClusterSpec::default(),
        address_pools: Vec::new(),
        has_named_pool: false,
        subnet_size: 24,
        data_path_port: 4789,
        root_ca,
        rotation: None,
        join_tokens: JoinTokens {
            worker: String::new(),
            manager: String::new(),
        },
        unlock_key: None,
        removed_nodes: Default::default(),
        remote_api: None,
        forks: Vec::new(),
        removed_volumes: Vec::new(),
        is_rehearsal: false,
        is_confined: false,
        stopped_services: Default::default(),
        level: Default::default(),
    }
}

/// A node of that cluster.
pub fn identity(node: u128, role: Role) -> Identity {
    Identity {
        node: NodeId::from_random(node),
        role,
        cluster: ClusterId::from_random(1),
    }
}

/// The credentials of a manager of that cluster, issued by `authority`.
pub fn member(authority: &CertificateAuthority, node: u128) -> Credentials {
    let key = NodeKey::generate().unwrap();
    let request = key.request().unwrap();
    let owner = identity(node, Role::Manager);
    let issued = authority.issue(&request, &owner, YEAR, SystemTime::now());
    Credentials::new(&key, issued.unwrap()).unwrap()
}

/// Does a TLS handshake in memory, with certificates on both sides.
pub fn shake(client: &Credentials, server: &Credentials) -> Result<(), rustls::Error> {
    let config = Arc::new(tls::client(client).unwrap());
    let mut client = ClientConnection::new(config, tls::manager_name().unwrap())?;
    let mut server = ServerConnection::new(Arc::new(tls::server(server).unwrap()))?;
    while client.wants_write() || server.wants_write() {
        let mut sent = Vec::new();
        client.write_tls(&mut sent).unwrap();
        server.read_tls(&mut &sent[..]).unwrap();
        server.process_new_packets()?;
        sent.clear();
        server.write_tls(&mut sent).unwrap();
        client.read_tls(&mut &sent[..]).unwrap();
        client.process_new_packets()?;
    }
    assert!(!client.is_handshaking() && !server.is_handshaking());
    Ok(())
}

/// A running CFSSL server, which ends when this is dropped.
pub struct Cfssl {
    child: Child,
    /// Its URL and its root certificate.
    pub named: ExternalCa,
    _dir: tempfile::TempDir,
}

impl Drop for Cfssl {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

/// CFSSL's settings: key usages, lifetime in hours, and with `authorities` the profile `CA`.
pub fn signing(usages: &[&str], hours: u32, authorities: bool) -> serde_json::Value {
    let mut config = serde_json::json!({
        "signing": {"default": {"usages": usages, "expiry": format!("{hours}h")}}
    });
    if authorities {
        config["signing"]["profiles"] = serde_json::json!({
            "CA": {"usages": ["cert sign"], "expiry": "8760h", "ca_constraint": {"is_ca": true}}
        });
    }
    config
}

impl Cfssl {
    /// Signs with `root`, for clients whose certificate was issued by one of `clients`.
    pub fn start(root: &RootCa, clients: &[&RootCa], config: &serde_json::Value) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (address, port) = (own_address(), NEXT_PORT.fetch_add(1, Ordering::Relaxed));
        let key = root.key_pem.as_deref().unwrap();
        let issuer =
            Issuer::from_ca_cert_pem(&root.certificate_pem, KeyPair::from_pem(key).unwrap());
        let tls_key = KeyPair::generate().unwrap();
        let tls = CertificateParams::new([address.to_string()]).unwrap();
        let tls = tls.signed_by(&tls_key, &issuer.unwrap()).unwrap();
        let clients: Vec<_> = clients.iter().map(|c| c.certificate_pem.as_str()).collect();
        let write = |name: &str, content: &str| {
            let path = dir.path().join(name);
            fs::write(&path, content).unwrap();
            path
        };
        let child = Command::new("cfssl")
            .args([
                "serve",
                "-address",
                &address.to_string(),
                "-port",
                &port.to_string(),
            ])
            .arg("-ca")
            .arg(write("ca.crt", &root.certificate_pem))
            .arg("-ca-key")
            .arg(write("ca.key", key))
            .arg("-tls-cert")
            .arg(write("tls.crt", &pem::of_certificate(tls.der())))
            .arg("-tls-key")
            .arg(write("tls.key", &tls_key.serialize_pem()))
            .arg("-mutual-tls-ca")
            .arg(write("clients.crt", &clients.concat()))
            .arg("-config")
            .arg(write("config.json", &config.to_string()))
            .stderr(Stdio::null())
            .spawn()
            .expect("cfssl is there (cargo xtask setup)");
        let this = Self {
            child,
            named: ExternalCa {
                url: format!("https://{address}:{port}/api/v1/cfssl/sign"),
                certificate_pem: Some(root.certificate_pem.clone()),
            },
            _dir: dir,
        };
        let begun = Instant::now();
        while TcpStream::connect((address, port)).is_err() {
            assert!(begun.elapsed() < PATIENCE, "cfssl does not listen");
            thread::sleep(Duration::from_millis(10));
        }
        this
    }
}

/// A loopback address that no other process uses.
fn own_address() -> Ipv4Addr {
    // Process ids have at most 22 bits.
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, 64 | high, middle, low)
}
