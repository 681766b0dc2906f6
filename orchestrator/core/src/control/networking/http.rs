//! What operators change about the HTTP proxy, its middlewares and its certificates.

use std::collections::{BTreeMap, BTreeSet};

use orch_common::labels::http::NAME;
use serde::{Deserialize, Serialize};

use super::network::create_network;
use crate::base::ids::NetworkId;
use crate::control::ControlError;
use crate::networking::allocate;
use crate::networking::http::{bypasses, certificates, routes};
use crate::objects::http::certificate::Issuer;
use crate::objects::http::middleware::Middleware;
use crate::objects::http::settings::AcmeSettings;
use crate::objects::token::stack_of;
use crate::objects::{Certificate, HostName, HttpSettings, Meta, Network, NetworkSpec};
use crate::store::{ObjectKey, Tx};
use crate::validate;

/// All middlewares are in one object.
const MAX_MIDDLEWARES: usize = 100;

/// A change of HTTPS by host name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HttpCommand {
    /// Provides the proxy's network, and replaces the settings. The client deploys the proxy.
    Enable {
        /// Where certificates are ordered.
        acme: Option<AcmeSettings>,
        /// Whether the proxy follows `traefik.*` labels.
        traefik_labels: bool,
    },
    /// Stops routing. Settings and certificates stay.
    Disable,
    /// Creates or replaces a middleware.
    SetMiddleware {
        /// Its name in labels.
        name: String,
        /// What it does.
        middleware: Middleware,
    },
    /// Removes a middleware that no route uses.
    RemoveMiddleware(String),
    /// Creates a certificate, or changes its issuer. The current one is served meanwhile.
    SetCertificate {
        /// Its name.
        name: HostName,
        /// How it is obtained.
        issuer: Issuer,
    },
    /// Ends the wait for a renewal or a retry.
    RenewCertificate(HostName),
    /// Renews every certificate that is not from a secret, which gives it a new key.
    Rotate {
        /// Whether the ACME account is replaced first.
        account: bool,
        /// Whether the cluster's own CAs are replaced first.
        authorities: bool,
    },
    /// Removes a certificate with its key.
    RemoveCertificate {
        /// Its name.
        name: HostName,
        /// Whether routes may be left without a valid certificate.
        force: bool,
    },
}

pub(crate) fn run(tx: &mut Tx<'_>, command: HttpCommand) -> Result<(), ControlError> {
    let mut settings = tx.http().cloned().map_or_else(|| new_settings(tx), Ok)?;
    match command {
        HttpCommand::Enable {
            acme,
            traefik_labels,
        } => {
            for service in tx.services().filter(|_| traefik_labels) {
                routes::check_traefik_labels(&service.spec)
                    .map_err(ControlError::FailedPrecondition)?;
            }
            settings.network = Some(provide_network(tx)?);
            settings.traefik_labels = traefik_labels;
            set_acme(tx, &mut settings, acme);
        }
        HttpCommand::Disable => settings.network = None,
        HttpCommand::SetMiddleware { name, middleware } => {
            set_middleware(&mut settings, name, middleware)?;
            bypasses::check_middlewares(tx, &settings.middlewares)?;
        }
        HttpCommand::RemoveMiddleware(name) => remove_middleware(tx, &mut settings, name)?,
        HttpCommand::SetCertificate { name, issuer } => set_certificate(tx, name, issuer)?,
        HttpCommand::RenewCertificate(name) => {
            let mut certificate = find(tx, &name)?;
            certificate.failure = None;
            if let Some(issued) = &mut certificate.issued {
                issued.renew_at = Some(tx.now());
            }
            tx.put(certificate);
        }
        HttpCommand::Rotate {
            account,
            authorities,
        } => {
            if account && settings.account.is_some() {
                settings.retired_account = settings.account.take();
            }
            if authorities {
                settings.authorities.clear();
            }
            renew_all(tx);
        }
        HttpCommand::RemoveCertificate { name, force } => remove_certificate(tx, &name, force)?,
    }
    if tx.http() != Some(&settings) {
        tx.put(settings);
    }
    Ok(())
}

fn new_settings(tx: &Tx<'_>) -> Result<HttpSettings, ControlError> {
    let cluster = tx
        .cluster()
        .ok_or_else(|| ControlError::not_found("swarm", "default"))?;
    Ok(HttpSettings {
        id: cluster.id.clone(),
        meta: Meta::default(),
        network: None,
        traefik_labels: false,
        acme: None,
        account: None,
        retired_account: None,
        middlewares: BTreeMap::new(),
        authorities: BTreeMap::new(),
    })
}

/// An operator may have created the network, to choose its ranges. Without IPv6, the proxy would
/// see a node's address for each IPv6 client.
fn provide_network(tx: &mut Tx<'_>) -> Result<NetworkId, ControlError> {
    let Some(network) = tx.network_by_name(NAME) else {
        return create_network(
            tx,
            NetworkSpec {
                name: NAME.to_owned(),
                ipv6: true,
                ..NetworkSpec::default()
            },
        );
    };
    let spec = &network.spec;
    let is_shared = tx
        .services_in(Some(&network.id))
        .any(|service| !service.spec.task.container.options().http_proxy);
    if is_shared || spec.attachable || spec.ingress || stack_of(&spec.labels).is_some() {
        return Err(ControlError::FailedPrecondition(format!(
            "network {NAME} is attachable, belongs to a stack or has other services, but must be \
             the proxy's alone: remove it"
        )));
    }
    let (id, network) = (network.id.clone(), Network::clone(network));
    if !network.spec.ipv6 {
        add_ipv6(tx, network)?;
    }
    Ok(id)
}

/// The gateway stays, so running tasks keep their routes. Only new ones get an IPv6 address.
fn add_ipv6(tx: &mut Tx<'_>, mut network: Network) -> Result<(), ControlError> {
    network.spec.ipv6 = true;
    // Its MTU may be too small, which remains a problem of the proxy.
    if validate::network_spec(&network.spec).is_ok() {
        network.subnets.push(allocate::ipv6_subnet(tx)?);
        tx.put(network);
    }
    Ok(())
}

/// Corrected settings are tried at once. Accounts, orders and limits belong to one server, and
/// a binding counts only when an account is created.
fn set_acme(tx: &mut Tx<'_>, settings: &mut HttpSettings, acme: Option<AcmeSettings>) {
    if settings.acme == acme {
        return;
    }
    let [old, new] = [&settings.acme, &acme].map(|acme| acme.as_ref().map(|acme| &acme.directory));
    let is_other_server = old != new;
    let [old, new] = [&settings.acme, &acme].map(|acme| acme.as_ref()?.binding.as_ref());
    let is_other_account = is_other_server || old != new;
    let unfinished = tx
        .certificates()
        .filter(|certificate| certificate.failure.is_some() || certificate.order.is_some());
    for mut certificate in Vec::from_iter(unfinished.map(|found| Certificate::clone(found))) {
        certificate.failure = None;
        if is_other_server {
            certificate.rejections.clear();
        }
        if is_other_account {
            certificate.order = None;
        }
        tx.put(certificate);
    }
    if is_other_account {
        settings.account = None;
    }
    if is_other_server {
        settings.retired_account = None;
    }
    settings.acme = acme;
}

fn set_middleware(
    settings: &mut HttpSettings,
    name: String,
    middleware: Middleware,
) -> Result<(), ControlError> {
    let is_plain = name
        .bytes()
        .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'));
    if !is_plain || !(1..=63).contains(&name.len()) || name.starts_with("orch-") {
        return Err(ControlError::invalid(format!(
            "invalid middleware name {name:?}: use up to 63 lowercase letters, digits, - and _, \
             and do not begin with orch-"
        )));
    }
    settings.middlewares.insert(name, middleware);
    match settings.middlewares.len() > MAX_MIDDLEWARES {
        true => Err(ControlError::ResourceExhausted(format!(
            "a swarm can have at most {MAX_MIDDLEWARES} middlewares"
        ))),
        false => Ok(()),
    }
}

fn remove_middleware(
    tx: &Tx<'_>,
    settings: &mut HttpSettings,
    name: String,
) -> Result<(), ControlError> {
    let user = routes::holders(tx).find(|spec| {
        let mut ports = spec.options().http.values();
        ports.any(|port| port.middlewares().any(|used| *used == name))
    });
    if let Some(user) = user.map(|spec| &spec.name) {
        let message = format!("middleware {name} is in use by service {user}");
        return Err(ControlError::FailedPrecondition(message));
    }
    let removed = settings.middlewares.remove(&name).map(drop);
    removed.ok_or_else(|| ControlError::not_found("middleware", name))
}

/// An order in progress goes too, because its key is as old as the others.
fn renew_all(tx: &mut Tx<'_>) {
    let own = tx
        .certificates()
        .filter(|certificate| !matches!(certificate.issuer, Issuer::Secret(_)));
    for mut certificate in Vec::from_iter(own.map(|found| Certificate::clone(found))) {
        (certificate.order, certificate.failure) = (None, None);
        if let Some(issued) = &mut certificate.issued {
            issued.renew_at = Some(tx.now());
        }
        tx.put(certificate);
    }
}

fn find(tx: &Tx<'_>, name: &HostName) -> Result<Certificate, ControlError> {
    let found = tx.certificate(name).map(|found| Certificate::clone(found));
    found.ok_or_else(|| ControlError::not_found("certificate", name))
}

fn set_certificate(tx: &mut Tx<'_>, name: HostName, issuer: Issuer) -> Result<(), ControlError> {
    if name.is_wildcard() && issuer == Issuer::Http {
        return Err(ControlError::invalid(format!(
            "the HTTP challenge cannot prove the wildcard {name}: use --issuer dns, \
             --issuer cluster or --secret"
        )));
    }
    certificates::source(tx, &issuer).map_err(ControlError::FailedPrecondition)?;
    let mut certificate =
        find(tx, &name).unwrap_or_else(|_| Certificate::new(name, issuer.clone()));
    if certificate.issuer != issuer {
        (certificate.order, certificate.failure) = (None, None);
    }
    (certificate.issuer, certificate.is_automatic) = (issuer, false);
    tx.put(certificate);
    Ok(())
}

fn remove_certificate(tx: &mut Tx<'_>, name: &HostName, force: bool) -> Result<(), ControlError> {
    let is_wanted = certificates::wanted(tx)
        .iter()
        .any(|wanted| wanted.name == *name);
    if find(tx, name)?.is_automatic && is_wanted {
        return Err(ControlError::FailedPrecondition(format!(
            "certificate {name} is in use by a route, and would be ordered again: to replace it, \
             run \"orchctl certificate renew {name}\""
        )));
    }
    let before = secured_hosts(tx);
    tx.remove(ObjectKey::Certificate(name.clone()));
    match before.difference(&secured_hosts(tx)).next() {
        Some(host) if !force => Err(ControlError::FailedPrecondition(format!(
            "certificate {name} is the only valid one of the route {host}: create another one \
             first, or add --force"
        ))),
        Some(_) | None => Ok(()),
    }
}

/// The routed names that have a valid certificate.
fn secured_hosts(tx: &Tx<'_>) -> BTreeSet<HostName> {
    let mut hosts = certificates::by_host(tx);
    hosts.retain(|_, certificate| certificate.is_some_and(Certificate::is_valid));
    hosts.into_keys().cloned().collect()
}
