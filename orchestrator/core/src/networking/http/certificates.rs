//! Which certificate each host name uses, and which ones the cluster keeps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::routes;
use crate::base::time::Timestamp;
use crate::objects::http::certificate::{Issued, Issuer, Source};
use crate::objects::{Certificate, FileKind, HostName};
use crate::store::{ObjectKey, State, Tx};

/// How long the backoff of a name is kept after its route is gone.
const KEEP_FAILURES: Duration = Duration::from_secs(3600);

/// The certificate of each routed name, if it has one. Users' certificates come before automatic
/// ones, and among them the one with exactly that name.
pub fn by_host(state: &State) -> BTreeMap<&HostName, Option<&Certificate>> {
    let explicit = Vec::from_iter(
        state
            .certificates()
            .filter(|certificate| !certificate.is_automatic),
    );
    let choose = |host: &HostName| {
        let exact = state.certificate(host);
        let covering = exact
            .filter(|certificate| !certificate.is_automatic)
            .into_iter();
        let covering = covering.chain(
            explicit
                .iter()
                .copied()
                .filter(|certificate| certificate.covers(host)),
        );
        // A name keeps its automatic certificate until a wildcard can really replace it.
        let best = covering
            .chain(exact)
            .min_by_key(|certificate| (!certificate.is_valid(), certificate.issued.is_none()));
        best.map(AsRef::as_ref)
    };
    let hosts = routes::all(state).map(|route| &route.location.host);
    hosts.map(|host| (host, choose(host))).collect()
}

/// The certificates that are renewed: those of users, and those that a route needs.
pub fn wanted(state: &State) -> Vec<&Certificate> {
    let used = by_host(state).into_values().flatten();
    let used = BTreeSet::from_iter(used.map(|certificate| &certificate.name));
    let all = state.certificates().map(AsRef::as_ref);
    all.filter(|certificate| !certificate.is_automatic || used.contains(&certificate.name))
        .collect()
}

/// The certificates that proxies get. Traefik chooses by name alone, so an expired one must not
/// compete with a valid one.
pub(super) fn served(state: &State) -> Vec<&Certificate> {
    let (mut valid, mut expired): (Vec<_>, Vec<_>) = wanted(state)
        .into_iter()
        .partition(|certificate| certificate.is_valid());
    let covers_any = |one: &Certificate, other: &Certificate| {
        let mut names = other.issued.iter().flat_map(|issued| &issued.leaf.names);
        names.any(|name| one.covers(name))
    };
    expired.retain(|old| {
        let overlaps = |new: &&Certificate| covers_any(old, new) || covers_any(new, old);
        old.issued.is_some() && !valid.iter().any(overlaps)
    });
    valid.append(&mut expired);
    valid
}

/// Where an issuer's certificates come from now, or what is missing for that.
pub fn source(state: &State, issuer: &Issuer) -> Result<Source, String> {
    match issuer {
        Issuer::Cluster => Ok(Source::Cluster),
        Issuer::Secret(name) => {
            let secret = state.file_by_name(FileKind::Secret, name);
            let secret = secret.ok_or_else(|| format!("secret {name} does not exist"))?;
            Ok(Source::Secret(secret.id.clone()))
        }
        Issuer::Http | Issuer::Dns if state.is_rehearsal() => {
            Err("a rehearsal orders no certificates".to_owned())
        }
        Issuer::Http | Issuer::Dns => {
            let acme = state.http().and_then(|http| http.acme.as_ref());
            let hint = "ACME is not set up: run \"orchctl http enable --acme-email ADDRESS\"";
            Ok(Source::Acme(acme.ok_or(hint)?.directory.clone()))
        }
    }
}

/// The automatic certificates to add and to remove, and the expiries to record.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Upkeep {
    missing: Vec<HostName>,
    obsolete: Vec<HostName>,
    updated: Vec<Certificate>,
}

impl Upkeep {
    /// A certificate outlasts its route until it expires, because CAs limit new ones.
    pub fn of(state: &State, now: Timestamp) -> Self {
        let can_order = state.proxy_network().is_some() && source(state, &Issuer::Http).is_ok();
        let mut hosts = by_host(state);
        hosts.retain(|host, certificate| can_order && certificate.is_none() && !host.is_wildcard());
        let wanted = BTreeSet::from_iter(
            wanted(state)
                .into_iter()
                .map(|certificate| &certificate.name),
        );
        let obsolete = state.certificates().filter(|certificate| {
            let expiry = certificate
                .issued
                .as_ref()
                .map(|issued| issued.leaf.not_after);
            !wanted.contains(&certificate.name)
                && expiry.is_none_or(|expiry| expiry <= now)
                && certificate.meta.updated_at + KEEP_FAILURES <= now
        });
        // A leader whose clock was ahead may have recorded an expiry too early.
        let updated = state.certificates().filter_map(|certificate| {
            let issued = certificate.issued.as_ref()?;
            let is_expired = issued.leaf.not_after <= now;
            (is_expired != issued.is_expired).then(|| Certificate {
                issued: Some(Issued {
                    is_expired,
                    ..issued.clone()
                }),
                ..Certificate::clone(certificate)
            })
        });
        Self {
            updated: updated.collect(),
            missing: hosts.into_keys().cloned().collect(),
            obsolete: obsolete
                .map(|certificate| certificate.name.clone())
                .collect(),
        }
    }

    /// When the next certificate expires.
    pub fn due(state: &State) -> Option<Timestamp> {
        let valid = state
            .certificates()
            .filter(|certificate| certificate.is_valid());
        valid
            .filter_map(|certificate| Some(certificate.issued.as_ref()?.leaf.not_after))
            .min()
    }

    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Does what the transaction's state needs.
    pub fn apply(tx: &mut Tx<'_>) {
        let Self {
            missing,
            obsolete,
            updated,
        } = Self::of(tx, tx.now());
        for certificate in updated {
            tx.put(certificate);
        }
        for name in missing {
            tx.put(Certificate {
                is_automatic: true,
                ..Certificate::new(name, Issuer::Http)
            });
        }
        for name in obsolete {
            tx.remove(ObjectKey::Certificate(name));
        }
    }
}
