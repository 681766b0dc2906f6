//! Tokens and their rights.

use std::collections::BTreeSet;
use std::time::Duration;

use orch_api_types::orch;
use orch_core::base::ids::TokenId;
use orch_core::base::time::Timestamp;
use orch_core::control::{Expiry, TokenUpdate};
use orch_core::objects::token::{Grants, PortRange, Rights, Role};
use orch_core::objects::{HostName, Token};

use super::ConvertError;
use super::scalar::rfc3339;

pub fn decode_rights(wire: orch::Rights) -> Result<Rights, ConvertError> {
    let role = Role::parse(&wire.role).ok_or_else(|| {
        let roles = Role::ALL.map(Role::as_str).join(", ");
        ConvertError::invalid("Role", format!("{:?} is not one of {roles}", wire.role))
    })?;
    let (stacks, grants) = decode_limits(wire)?;
    Ok(Rights {
        role,
        stacks,
        grants,
    })
}

pub fn decode_update(
    id: TokenId,
    wire: orch::TokenUpdate,
    now: Timestamp,
) -> Result<TokenUpdate, ConvertError> {
    if !wire.add.role.is_empty() || !wire.remove.role.is_empty() {
        return Err(ConvertError::invalid(
            "Role",
            "it cannot be changed: create another token",
        ));
    }
    let expiry = match (wire.lifetime, wire.never_expires) {
        (None, false) => Expiry::Unchanged,
        (None, true) => Expiry::Never,
        (Some(seconds @ 1..), false) => Expiry::At(now + Duration::from_secs(seconds)),
        (Some(_), _) => {
            return Err(ConvertError::invalid(
                "Lifetime",
                "give either at least one second, or NeverExpires",
            ));
        }
    };
    let (added_stacks, added) = decode_limits(wire.add)?;
    let (removed_stacks, removed) = decode_limits(wire.remove)?;
    Ok(TokenUpdate {
        id,
        added_stacks,
        removed_stacks,
        added,
        removed,
        expiry,
    })
}

/// The stacks and the grants.
fn decode_limits(wire: orch::Rights) -> Result<(BTreeSet<String>, Grants), ConvertError> {
    let ports = wire.ports.iter().map(|port| port.parse::<PortRange>());
    let ports = ports.collect::<Result<_, _>>();
    let hosts: Result<_, _> = wire
        .hosts
        .iter()
        .map(|host| host.trim().parse::<HostName>())
        .collect();
    let grants = Grants {
        networks: wire.networks.into_iter().collect(),
        secrets: wire.secrets.into_iter().collect(),
        configs: wire.configs.into_iter().collect(),
        images: wire.images.into_iter().collect(),
        ports: ports.map_err(|reason| ConvertError::invalid("Ports", reason))?,
        hosts: hosts.map_err(|reason| ConvertError::invalid("Hosts", reason))?,
        data_sources: wire.data_from.into_iter().collect(),
        traefik_labels: wire.traefik_labels,
        logs: wire.logs,
    };
    Ok((wire.stacks.into_iter().collect(), grants))
}

pub fn render_rights(rights: &Rights) -> orch::Rights {
    let Rights {
        role,
        stacks,
        grants,
    } = rights.clone();
    orch::Rights {
        role: role.to_string(),
        stacks: stacks.into_iter().collect(),
        networks: grants.networks.into_iter().collect(),
        secrets: grants.secrets.into_iter().collect(),
        configs: grants.configs.into_iter().collect(),
        images: grants.images.into_iter().collect(),
        ports: grants.ports.iter().map(PortRange::to_string).collect(),
        hosts: grants.hosts.iter().map(HostName::to_string).collect(),
        data_from: grants.data_sources.into_iter().collect(),
        traefik_labels: grants.traefik_labels,
        logs: grants.logs,
    }
}

pub fn render(token: &Token) -> orch::Token {
    orch::Token {
        id: token.id.to_string(),
        name: token.name.clone(),
        rights: render_rights(&token.rights),
        has_certificate: token.certificate.is_some(),
        created_at: rfc3339(token.meta.created_at),
        expires_at: token.expires_at.map(rfc3339),
        last_used_at: token.last_used.map(rfc3339),
    }
}
