//! Which certificate authorities nodes trust, and how a rotation replaces the cluster's authority.
//!
//! During a rotation, every node trusts both authorities and gets a certificate of the new one. The
//! new authority is cross-signed by the old one, so nodes that do not know it yet accept its
//! certificates. When every node has a certificate of the new authority, that is the only one. This
//! module identifies certificates by their fingerprints, and neither reads nor signs any.
//!
//! The key of an authority may be outside of the swarm. Then the managers ask an external CA to
//! sign.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::objects::cluster::{Fingerprint, RootCa};
use crate::objects::node::TlsInfo;
use crate::objects::{Cluster, Node};
use crate::store::{State, Tx};

/// The time that a manager has for each certificate when all nodes need another one.
const PER_CERTIFICATE: Duration = Duration::from_millis(10);

/// What the managers send to a node about trust.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trust {
    /// The root certificates that the node must trust, PEM. The last one must have issued its own
    /// certificate.
    pub roots: Vec<String>,
    /// The node asks for a new certificate at a random time within this span, so that not all ask
    /// at once.
    pub spread: Duration,
}

/// The next step of a node towards the roots that it must trust.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Get another certificate, and the roots to trust with it.
    Renew,
    /// Trust exactly these roots.
    Trust,
}

/// What every node is sent.
pub fn for_nodes(state: &State) -> Option<Trust> {
    let cluster = state.cluster()?;
    let nodes = u32::try_from(state.nodes().count()).unwrap_or(u32::MAX);
    let mut roots = vec![cluster.root_ca.certificate_pem.clone()];
    if let Some(rotation) = &cluster.rotation {
        let next = &rotation.root_ca.certificate_pem;
        roots.retain(|root| root != next);
        roots.push(next.clone());
    }
    Some(Trust {
        roots,
        spread: PER_CERTIFICATE.saturating_mul(nodes),
    })
}

/// The authority that issues certificates now: during a rotation, the new one.
pub fn wanted(cluster: &Cluster) -> &RootCa {
    let rotation = cluster.rotation.as_ref();
    rotation.map_or(&cluster.root_ca, |rotation| &rotation.root_ca)
}

/// The URLs of the external CAs that sign with this root. If there are none, the managers sign, as
/// in Docker.
pub fn signs_outside<'a>(cluster: &'a Cluster, root: &RootCa) -> Vec<&'a str> {
    let present = &cluster.root_ca.certificate_pem;
    let all = cluster.spec.external_cas.iter();
    let by_root = all.filter(|authority| {
        authority.certificate_pem.as_ref().unwrap_or(present) == &root.certificate_pem
    });
    by_root.map(|authority| authority.url.as_str()).collect()
}

/// The next step of a node that has `own` and must trust `roots`. It always trusts at least the
/// authority of its own certificate.
pub fn next(own: &TlsInfo, roots: &[Fingerprint]) -> Option<Step> {
    let wanted = roots.last()?;
    if own.issuer.as_ref() != Some(wanted) {
        Some(Step::Renew)
    } else if own.roots != roots {
        Some(Step::Trust)
    } else {
        None
    }
}

/// The nodes that have no certificate of the new authority yet.
pub fn awaited(state: &State) -> impl Iterator<Item = &Arc<Node>> {
    let rotation = state.cluster().and_then(|c| c.rotation.as_ref());
    let next = rotation.map(|rotation| &rotation.fingerprint);
    let has_it = move |node: &Node| {
        let description = node.description.as_ref();
        description.and_then(|d| d.tls.as_ref()?.issuer.as_ref()) == next
    };
    state
        .nodes()
        .filter(move |node| next.is_some() && !has_it(node))
}

/// Completes the rotation when every node has a certificate of the new authority. From then on,
/// join tokens of the old one are refused.
pub(crate) fn run(tx: &mut Tx<'_>) {
    let Some(cluster) = tx.cluster() else { return };
    if cluster.rotation.is_none() || awaited(tx).next().is_some() {
        return;
    }
    let mut cluster = Cluster::clone(cluster);
    let Some(rotation) = cluster.rotation.take() else {
        return;
    };
    let old = std::mem::replace(&mut cluster.root_ca, rotation.root_ca).certificate_pem;
    if cluster.root_ca.certificate_pem != old {
        cluster.join_tokens = rotation.join_tokens;
    }
    // CAs that were named for the old root cannot sign with the new one.
    for outside in &mut cluster.spec.external_cas {
        outside.certificate_pem.get_or_insert_with(|| old.clone());
    }
    tx.put(cluster);
}
