//! Credentials for the tests of this crate and of those that use it.
#![allow(clippy::unwrap_used, reason = "a test that cannot begin has failed")]

use std::path::Path;
use std::time::{Duration, SystemTime};

use orch_core::base::ids::{ClusterId, NodeId};
use orch_core::objects::cluster::RootCa;
use orch_core::objects::node::Role;

use crate::pki::Identity;
use crate::pki::ca::{CertificateAuthority, new_root};
use crate::pki::credentials::{Credentials, NodeKey};
use crate::seal::Seal;

/// A lifetime that no test outlasts.
pub const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// Credentials of a node of a cluster.
pub fn issue(
    root: &RootCa,
    cluster: u128,
    node: u128,
    role: Role,
    now: SystemTime,
    lifetime: Duration,
) -> Credentials {
    let authority = CertificateAuthority::open(root).unwrap();
    let key = NodeKey::generate().unwrap();
    let identity = Identity {
        node: NodeId::from_random(node),
        role,
        cluster: ClusterId::from_random(cluster),
    };
    let request = key.request().unwrap();
    let issued = authority.issue(&request, &identity, lifetime, now).unwrap();
    Credentials::new(&key, issued).unwrap()
}

/// A new cluster's root and its manager.
pub fn cluster(id: u128) -> (RootCa, Credentials) {
    let now = SystemTime::now();
    let root = new_root(now).unwrap();
    let manager = issue(&root, id, id * 100, Role::Manager, now, YEAR);
    (root, manager)
}

/// The seal whose keys are in `dir`; creates it if there is none.
pub fn seal(dir: &Path) -> Seal {
    let path = dir.join("seal.key");
    Seal::read(&path, None).unwrap_or_else(|_| Seal::create(&path, None).unwrap())
}
