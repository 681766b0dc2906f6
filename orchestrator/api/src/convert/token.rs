//! Tokens and their rights.

use orch_api_types::orch;
use orch_core::objects::token::{Grants, PortRange, Rights, Role};
use orch_core::objects::{HostName, Token};

use super::ConvertError;
use super::scalar::rfc3339;

pub fn decode_rights(wire: orch::Rights) -> Result<Rights, ConvertError> {
    let role = Role::parse(&wire.role).ok_or_else(|| {
        let roles = Role::ALL.map(Role::as_str).join(", ");
        ConvertError::invalid("Role", format!("{:?} is not one of {roles}", wire.role))
    })?;
    let ports = wire.ports.iter().map(|port| port.parse::<PortRange>());
    let ports = ports.collect::<Result<_, _>>();
    let hosts: Result<_, _> = wire
        .hosts
        .iter()
        .map(|host| host.trim().parse::<HostName>())
        .collect();
    Ok(Rights {
        role,
        stacks: wire.stacks.into_iter().collect(),
        grants: Grants {
            networks: wire.networks.into_iter().collect(),
            secrets: wire.secrets.into_iter().collect(),
            configs: wire.configs.into_iter().collect(),
            images: wire.images.into_iter().collect(),
            ports: ports.map_err(|reason| ConvertError::invalid("Ports", reason))?,
            hosts: hosts.map_err(|reason| ConvertError::invalid("Hosts", reason))?,
            traefik_labels: wire.traefik_labels,
        },
    })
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
        traefik_labels: grants.traefik_labels,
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
