//! Notices that a host name no longer leads to the proxy, long before its renewal fails.
//!
//! Many clusters cannot reach their own public address. So a failed probe counts only for a name
//! that was reached before, and whose DNS records have changed since.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::certificates::wanted;
use super::status::proxy_problem;
use crate::objects::http::certificate::{Issuer, NameCheck};
use crate::objects::{Certificate, HostName};
use crate::store::{State, Tx};

/// Where a name leads.
#[derive(Debug, Clone)]
pub struct Found {
    /// What DNS has returned.
    pub addresses: BTreeSet<IpAddr>,
    /// Whether the proxy responds at all of them.
    pub reaches_proxy: bool,
    /// The addresses, and what is wrong with them.
    pub description: String,
}

/// The certificates whose names must lead to the proxy's port 80.
pub fn watched(state: &State) -> Vec<&Certificate> {
    if state.is_rehearsal() || proxy_problem(state).is_some() {
        return Vec::new();
    }
    let mut watched = wanted(state);
    watched.retain(|certificate| certificate.issuer == Issuer::Http && certificate.is_valid());
    watched
}

/// What to store after a probe; `None` if nothing has changed. Records that rotate are no change.
pub fn change(certificate: &Certificate, found: Found) -> Option<NameCheck> {
    let known = certificate.issued.as_ref()?.name_check.as_ref();
    let Some(good) = known.filter(|known| known.fault.is_none()) else {
        let is_back = known.is_some_and(|known| known.addresses == found.addresses);
        return (found.reaches_proxy || is_back).then_some(NameCheck {
            addresses: found.addresses,
            fault: None,
        });
    };
    let has_moved = found.addresses.is_empty() || !found.addresses.is_subset(&good.addresses);
    (has_moved && !found.reaches_proxy).then(|| NameCheck {
        addresses: good.addresses.clone(),
        fault: Some(found.description),
    })
}

/// Stores a change, unless the certificate is gone.
pub fn record(tx: &mut Tx<'_>, name: &HostName, check: NameCheck) {
    let stored = tx
        .certificate(name)
        .map(|stored| Certificate::clone(stored));
    if let Some(mut certificate) = stored
        && let Some(issued) = &mut certificate.issued
    {
        issued.name_check = Some(check);
        tx.put(certificate);
    }
}
