//! The caller of one request, as handlers know it. Commands reach the leader only through it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::extract::FromRequestParts;
use http::request::Parts;
use orch_core::control::{Actor, Command};
use orch_core::objects::task::TaskOwner;
use orch_core::objects::token::{Role, Scope, stack_of};
use orch_core::objects::{FileKind, Labels, Network, StoredFile, Task};
use orch_core::store::State;
use orchd_cluster::rpc::control::{Control, Freshness};

use crate::access::identity::Identity;
use crate::audit::{Change, is_without_effect};
use crate::error::ApiError;

/// Clones belong to the same request.
#[derive(Clone)]
pub struct Caller(Arc<Request>);

struct Request {
    identity: Identity,
    scope: Scope,
    /// What the audit log says about it.
    change: Mutex<Change>,
}

impl Caller {
    pub fn new(identity: Identity) -> Self {
        Self(Arc::new(Request {
            scope: identity.actor.rights.scope(),
            identity,
            change: Mutex::default(),
        }))
    }

    pub fn identity(&self) -> &Identity {
        &self.0.identity
    }

    pub fn actor(&self) -> &Actor {
        &self.0.identity.actor
    }

    pub fn scope(&self) -> &Scope {
        &self.0.scope
    }

    /// Whether it sees every object of the cluster.
    pub fn sees_all(&self) -> bool {
        self.0.scope == Scope::Cluster
    }

    /// Whether it may use this node's engine, which makes it root here.
    pub fn may_use_engine(&self) -> bool {
        self.identity().role().includes(Role::Operator)
    }

    /// Refuses a field that makes a request one for this node's engine.
    pub fn check_engine(&self, field: &str, what: &str) -> Result<(), ApiError> {
        match self.may_use_engine() {
            true => Ok(()),
            false => Err(ApiError::field(
                field,
                format!("{what} needs the role operator"),
            )),
        }
    }

    /// Fails unless it sees the object with these labels. Does not name the object's stack.
    pub fn check_sees(&self, what: &str, labels: &Labels) -> Result<(), ApiError> {
        self.0
            .scope
            .has(labels)
            .then_some(())
            .ok_or_else(|| self.outside(what))
    }

    /// The refusal of an object that it does not see.
    pub fn outside(&self, what: &str) -> ApiError {
        let name = &self.identity().name;
        ApiError::forbidden(format!(
            "{what} is not in a stack of {name}: it needs a token with --stack for that stack"
        ))
    }

    pub fn sees_task(&self, state: &State, task: &Task) -> bool {
        self.sees_all() || self.0.scope.has_stack(stack_of_task(state, task))
    }

    pub fn sees_network(&self, network: &Network) -> bool {
        let granted = &self.actor().rights.grants.networks;
        self.0.scope.has(&network.spec.labels) || granted.contains(&network.spec.name)
    }

    pub fn sees_file(&self, file: &StoredFile) -> bool {
        let granted = match file.kind {
            FileKind::Secret => &self.actor().rights.grants.secrets,
            FileKind::Config => &self.actor().rights.grants.configs,
        };
        self.0.scope.has_stack(stack_of(&file.spec.labels)) || granted.contains(&file.spec.name)
    }

    /// Has the leader authorize and run a command; see [`Control::run`].
    pub async fn run(
        &self,
        manager: &Control,
        command: Command,
    ) -> Result<Option<String>, ApiError> {
        let before = manager.state();
        self.change().merge(Change::of(&before, &command));
        let created = manager.run(self.actor().clone(), command.clone()).await?;
        let is_same = || is_without_effect(&command, &before, &manager.state());
        let is_confirmed = is_same() && manager.catch_up().await == Freshness::Current && is_same();
        self.change().is_without_effect = is_confirmed;
        Ok(created)
    }

    /// The object and the fields for the audit log.
    pub fn change(&self) -> MutexGuard<'_, Change> {
        self.0.change.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The stack of a task, which may have outlived its service.
pub fn stack_of_task<'a>(state: &'a State, task: &'a Task) -> Option<&'a str> {
    let TaskOwner::Service { id, labels, .. } = &task.owner else {
        return None;
    };
    stack_of(
        state
            .service(id)
            .map_or(labels, |service| &service.spec.labels),
    )
}

/// Fails for a request that has not passed the gate.
impl<S: Send + Sync> FromRequestParts<S> for Caller {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        let caller = parts.extensions.get::<Self>().cloned();
        caller.ok_or_else(|| ApiError::forbidden("the caller of this request is not known"))
    }
}
