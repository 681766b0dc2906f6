//! Who has sent a request.

use orch_core::control::Actor;
use orch_core::objects::Token;
use orch_core::objects::token::Role;
use orch_core::time::Timestamp;

use crate::access::table::{Effect, Route};

/// A client whose credentials were checked.
#[derive(Debug, Clone)]
pub struct Identity {
    /// Its name in the audit log.
    pub name: String,
    pub actor: Actor,
    pub limit: Limit,
    /// When its credential expires, if ever.
    pub expires_at: Option<Timestamp>,
}

/// What a credential allows, within its role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    None,
    /// The token of `--read-token-file`.
    ReadToken,
    /// A login to the web UI without actions.
    ReadOnly,
}

impl Identity {
    /// A client without a token.
    pub fn with_role(name: String, role: Role) -> Self {
        Self {
            name,
            actor: Actor::with_role(role),
            limit: Limit::None,
            expires_at: None,
        }
    }

    pub fn of_token(token: &Token) -> Self {
        Self {
            name: format!("token:{}", token.name),
            actor: Actor {
                token: Some(token.id.clone()),
                rights: token.rights.clone(),
            },
            limit: Limit::None,
            expires_at: token.expires_at,
        }
    }

    pub fn role(&self) -> Role {
        self.actor.rights.role
    }

    /// Why it may not call a route, or with `None` a request that is not listed.
    pub fn objection(&self, route: Option<&Route>) -> Option<String> {
        let needed = route.map_or(Role::Admin, |route| route.role);
        match self.limit {
            Limit::ReadToken if !route.is_some_and(|route| route.is_for_read_token) => {
                Some("is not allowed with the read-only token: use a client certificate".to_owned())
            }
            Limit::ReadOnly if route.is_none_or(|route| route.effect != Effect::Read) => {
                Some("needs a login from `orchctl ui --actions`".to_owned())
            }
            // Clients of every role begin with a ping.
            Limit::None if route.is_some_and(|route| route.action == "ping") => None,
            Limit::None | Limit::ReadOnly
                if self.role() == Role::Viewer && route.is_some_and(|route| route.is_for_logs) =>
            {
                (!self.actor.rights.may_read_logs())
                    .then(|| "needs a token with --logs: see \"orchctl token update\"".to_owned())
            }
            Limit::None | Limit::ReadToken | Limit::ReadOnly => (!self.role().includes(needed))
                .then(|| format!("needs the role {needed}; {} is {}", self.name, self.role())),
        }
    }
}
