//! API tokens, and the switch of the API over TLS.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use orch_units::Digest;
use serde::{Deserialize, Serialize};

use super::ControlError;
use crate::base::ids::TokenId;
use crate::base::time::Timestamp;
use crate::objects::net::Protocol;
use crate::objects::token::{ALL_STACKS, Grants, RemoteApi, Rights, Role, pattern_prefix};
use crate::objects::{Cluster, Token};
use crate::store::{ObjectKey, State, Tx};
use crate::validate::is_dns_name;

/// Tokens that a cluster can have.
const MAX_TOKENS: usize = 1000;
/// Entries of each list in a token, and names of the API.
const MAX_ENTRIES: usize = 100;
const MAX_NAME_LEN: usize = 64;
/// A use is recorded only if the last one is older, so that reads rarely write to the log.
const USE_PRECISION: Duration = Duration::from_secs(300);

/// A change of who can call the API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenCommand {
    /// Stores a token. The manager that was asked has made its secret, and keeps no copy.
    Create(Box<Token>),
    /// Changes a token, which keeps its secret and its certificate.
    Update(Box<TokenUpdate>),
    /// Gives a token another client certificate, which revokes its previous one.
    SetCertificate {
        /// The token.
        id: TokenId,
        /// The hash of the new certificate.
        certificate: Digest,
    },
    /// Revokes a token.
    Remove(TokenId),
    /// Records that a token is in use.
    RecordUse(TokenId),
    /// Replaces the settings of the API over TLS, if these are still the `previous` ones.
    SetRemoteApi {
        /// What the user has changed.
        previous: Option<Box<RemoteApi>>,
        /// The result.
        next: Box<RemoteApi>,
    },
}

/// The differences of a token, so that concurrent updates do not undo each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenUpdate {
    /// The token.
    pub id: TokenId,
    /// Stacks that it gets.
    pub added_stacks: BTreeSet<String>,
    /// Stacks that it loses.
    pub removed_stacks: BTreeSet<String>,
    /// Grants that it gets.
    pub added: Grants,
    /// Grants that it loses.
    pub removed: Grants,
    /// When it expires afterwards.
    pub expiry: Expiry,
}

/// When an updated token expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiry {
    /// As before.
    Unchanged,
    /// Not at all.
    Never,
    /// At this time.
    At(Timestamp),
}

pub(super) fn run(tx: &mut Tx<'_>, command: TokenCommand) -> Result<(), ControlError> {
    let may_revoke = matches!(
        command,
        TokenCommand::Update(_) | TokenCommand::SetCertificate { .. } | TokenCommand::Remove(_)
    );
    if may_revoke {
        crate::cluster::cluster_backup::save_soon(tx);
    }
    match command {
        TokenCommand::Create(token) => create(tx, *token)?,
        TokenCommand::Update(change) => update(tx, &change)?,
        TokenCommand::SetCertificate { id, certificate } => {
            let missing = || ControlError::not_found("token", &id);
            let mut token = Token::clone(tx.token(&id).ok_or_else(missing)?);
            token.certificate = Some(certificate);
            tx.put(token);
        }
        TokenCommand::Remove(id) => {
            let missing = || ControlError::not_found("token", &id);
            tx.token(&id).ok_or_else(missing)?;
            tx.remove(ObjectKey::Token(id));
        }
        TokenCommand::RecordUse(id) => {
            if let Some(token) = tx.token(&id).filter(|it| is_use_due(it, tx.now())) {
                tx.put(Token {
                    last_used: Some(tx.now()),
                    ..Token::clone(token)
                });
            }
        }
        TokenCommand::SetRemoteApi { previous, next } => set_remote_api(tx, previous, next)?,
    }
    Ok(())
}

/// Whether a use of the token at this time is worth recording.
pub fn is_use_due(token: &Token, now: Timestamp) -> bool {
    let last = token.last_used;
    last.is_none_or(|last| last.awaited(USE_PRECISION, now).is_none())
}

/// The token with this name or id.
pub fn find_token<'a>(state: &'a State, text: &str) -> Result<&'a Token, ControlError> {
    let mut tokens = state.tokens().map(AsRef::as_ref);
    let found = tokens.find(|token| token.name == text || token.id.as_str() == text);
    found.ok_or_else(|| ControlError::not_found("token", text))
}

fn create(tx: &mut Tx<'_>, token: Token) -> Result<(), ControlError> {
    check_name("token", &token.name)?;
    check_rights(&token.rights)?;
    if find_token(tx, &token.name).is_ok() {
        return Err(ControlError::AlreadyExists {
            kind: "token".into(),
            name: token.name,
        });
    }
    if tx.tokens().count() >= MAX_TOKENS {
        return Err(ControlError::FailedPrecondition(format!(
            "the cluster has reached its limit of {MAX_TOKENS} tokens: remove unused or expired ones"
        )));
    }
    tx.put(token);
    Ok(())
}

fn update(tx: &mut Tx<'_>, change: &TokenUpdate) -> Result<(), ControlError> {
    let missing = || ControlError::not_found("token", &change.id);
    let mut token = Token::clone(tx.token(&change.id).ok_or_else(missing)?);
    let (name, rights) = (&token.name, &mut token.rights);
    // A mistyped removal must not look as if it had taken a right away.
    let mut unknown = &change.removed.flags() - &rights.grants.flags();
    let unknown_stacks = change.removed_stacks.difference(&rights.stacks);
    unknown.extend(unknown_stacks.map(|stack| format!("--stack {stack}")));
    if !unknown.is_empty() {
        return Err(ControlError::FailedPrecondition(format!(
            "token {name} does not have {}: see \"orchctl token ls\"",
            Vec::from_iter(unknown).join(", ")
        )));
    }
    let stacks = &(&rights.stacks - &change.removed_stacks) | &change.added_stacks;
    if stacks.is_empty() != rights.stacks.is_empty() {
        let reason = match stacks.is_empty() {
            true => "cannot lose its last stack: add another, or remove the token",
            false => "has all stacks already: to limit it, create another token with --stack",
        };
        return Err(ControlError::FailedPrecondition(format!(
            "token {name} {reason}"
        )));
    }
    rights.stacks = stacks;
    rights.grants = rights.grants.changed(&change.removed, &change.added);
    check_rights(rights)?;
    token.expires_at = match change.expiry {
        Expiry::Unchanged => token.expires_at,
        Expiry::Never => None,
        Expiry::At(end) => Some(end),
    };
    tx.put(token);
    Ok(())
}

fn check_name(kind: &str, name: &str) -> Result<(), ControlError> {
    let is_valid = name.len() <= MAX_NAME_LEN
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
    is_valid.then_some(()).ok_or_else(|| {
        ControlError::invalid(format!(
            "invalid {kind} name {name:?}: use up to {MAX_NAME_LEN} letters, digits and _.-, \
             beginning with a letter or digit"
        ))
    })
}

fn check_stacks(Rights { role, stacks, .. }: &Rights) -> Result<(), ControlError> {
    let refusal = if !stacks.is_empty() && !matches!(role, Role::Viewer | Role::Deployer) {
        format!("the role {role} cannot be limited to stacks: use viewer or deployer")
    } else if stacks.is_empty() && *role == Role::Deployer {
        "a deployer's token must name its stacks: add --stack NAME, or --stack '*' for all stacks \
         with their data and secrets"
            .to_owned()
    } else if stacks.contains(ALL_STACKS) && stacks.len() > 1 {
        "'*' covers all stacks, so the other names would not limit the token: leave it out, or \
         remove it with --stack-rm '*'"
            .to_owned()
    } else {
        return Ok(());
    };
    Err(ControlError::invalid(refusal))
}

fn check_rights(rights: &Rights) -> Result<(), ControlError> {
    let (role, grants) = (rights.role, &rights.grants);
    check_stacks(rights)?;
    if grants.logs && role != Role::Viewer {
        return Err(ControlError::invalid(format!(
            "the role {role} cannot have --logs: it is for viewers; higher roles include it"
        )));
    }
    let only_logs = Grants {
        logs: grants.logs,
        ..Grants::default()
    };
    if *grants != only_logs && role != Role::Deployer {
        return Err(ControlError::invalid(format!(
            "the role {role} cannot have these grants: they are for deployers"
        )));
    }
    let named = [
        ("stack", &rights.stacks),
        ("network", &grants.networks),
        ("secret", &grants.secrets),
        ("config", &grants.configs),
        ("source stack", &grants.data_sources),
    ];
    let lengths = named.iter().map(|(_, names)| names.len());
    if lengths
        .chain([grants.images.len(), grants.ports.len(), grants.hosts.len()])
        .any(|n| n > MAX_ENTRIES)
    {
        return Err(ControlError::invalid(format!(
            "a token can have at most {MAX_ENTRIES} stacks, and as many grants of each kind"
        )));
    }
    for image in &grants.images {
        if super::pushed_name(image)? != format!("{image}:latest") {
            return Err(ControlError::invalid(format!(
                "invalid image grant {image:?}: give a repository such as team/app, without a tag \
                 and without docker.io/"
            )));
        }
    }
    let mut names = named
        .iter()
        .flat_map(|(kind, names)| names.iter().map(move |it| (kind, it)));
    names.try_for_each(
        |(kind, name)| match *kind == "stack" && name.contains('*') {
            true if name == ALL_STACKS => Ok(()),
            true => check_pattern(name),
            false => check_name(kind, name),
        },
    )
}

fn check_pattern(pattern: &str) -> Result<(), ControlError> {
    let prefix = pattern_prefix(pattern).ok_or_else(|| {
        ControlError::invalid(format!(
            "invalid stack pattern {pattern:?}: use lowercase letters, digits and hyphens, and end \
             with \"-*\", as in shop-*"
        ))
    })?;
    check_name("stack", prefix)
}

fn set_remote_api(
    tx: &mut Tx<'_>,
    previous: Option<Box<RemoteApi>>,
    next: Box<RemoteApi>,
) -> Result<(), ControlError> {
    let cluster = tx.cluster().filter(|it| it.remote_api == previous);
    let mut cluster = Cluster::clone(cluster.ok_or(ControlError::OutOfSequence)?);
    let is_valid = |name: &&String| is_dns_name(name) || name.parse::<IpAddr>().is_ok();
    if let Some(name) = next.names.iter().find(|name| !is_valid(name)) {
        return Err(ControlError::invalid(format!(
            "invalid name {name:?}: expected a DNS name or an IP address, without a port"
        )));
    }
    if next.names.len() > MAX_ENTRIES {
        return Err(ControlError::invalid(format!(
            "the API can have at most {MAX_ENTRIES} names"
        )));
    }
    let port = next.port;
    let is_of_swarm = tx
        .nodes()
        .flat_map(|node| &node.manager)
        .any(|it| it.address.port() == port);
    let user = match tx.publishers(Protocol::Tcp, port).next() {
        Some(service) => Some(format!("service {}", service.spec.name)),
        None => is_of_swarm.then(|| "the swarm".to_owned()),
    };
    if let Some(user) = user.filter(|_| next.is_enabled) {
        return Err(ControlError::FailedPrecondition(format!(
            "port {port} is in use by {user}: choose another one with --port"
        )));
    }
    cluster.remote_api = Some(next);
    tx.put(cluster);
    Ok(())
}
