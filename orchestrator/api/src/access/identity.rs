//! Who has sent a request.

use orch_core::base::time::Timestamp;
use orch_core::control::Actor;
use orch_core::objects::Token;
use orch_core::objects::token::Role;

use crate::access::table::{Effect, Route};
use crate::error::ApiError;

/// A client whose credentials were checked.
#[derive(Debug, Clone)]
pub struct Identity {
    /// Its name in the audit log.
    pub name: String,
    pub actor: Actor,
    pub limit: Limit,
    /// Whether it has come through `orchctl ui --forward`.
    pub is_forwarded: bool,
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
            is_forwarded: false,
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
            is_forwarded: false,
            expires_at: token.expires_at,
        }
    }

    pub fn role(&self) -> Role {
        self.actor.rights.role
    }

    /// The same client as a user of `orchctl ui --forward`. It never gains a right.
    pub fn forwarded(self, may_act: bool) -> Self {
        Self {
            name: format!("ui:{}", self.name),
            limit: if self.limit == Limit::None && !may_act {
                Limit::ReadOnly
            } else {
                self.limit
            },
            is_forwarded: true,
            ..self
        }
    }

    /// Fails unless it may use the web UI in this way.
    pub fn check_ui_login(&self, may_act: bool) -> Result<(), ApiError> {
        // Nothing could revoke a login that a task has made.
        if self.actor.token.is_none() && self.role() != Role::Admin {
            return Err(ApiError::forbidden(
                "a login to the web UI needs a token, or the role admin",
            ));
        }
        if may_act && !self.role().includes(Role::Deployer) {
            return Err(ApiError::field(
                "Actions",
                "a login with actions needs the role deployer",
            ));
        }
        Ok(())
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
