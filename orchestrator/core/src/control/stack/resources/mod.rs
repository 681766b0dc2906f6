//! Gives a deployment its networks, secrets and configs.
//!
//! They are stored in the transaction that accepts the plan. So a refused request leaves none of
//! them behind, and no plan holds the content of a secret. Only a network that is replaced has to
//! wait, until its services have stopped.

mod files;
mod networks;
mod outcome;
pub(super) mod replacement;
mod request;
mod settings;

use std::collections::BTreeMap;

use orch_project::plan::Kind;
use orch_project::request::Deployment;
use outcome::Provider;
pub use outcome::Refusal;
pub(super) use outcome::{Provided, run_as};
pub use request::{PlannedNetwork, Resources};

use crate::control::Actor;
use crate::objects::FileKind;
use crate::objects::stack::PlannedService;
use crate::store::Tx;

impl Resources {
    /// Creates and changes all that it can. The caller must drop `tx` if something was refused.
    pub(super) fn provide(
        &self,
        tx: &mut Tx<'_>,
        actor: &Actor,
        stack: &str,
        deployment: &Deployment,
        services: &BTreeMap<String, PlannedService>,
    ) -> Provided {
        let mut provider = Provider {
            tx,
            actor,
            stack,
            deployment,
            provided: Provided::default(),
        };
        for (name, network) in &self.networks {
            let result = networks::provide(&mut provider, name, network);
            provider.note(Kind::Network, name, result);
        }
        for kind in [FileKind::Secret, FileKind::Config] {
            for (name, spec) in self.files(kind) {
                let result = files::store(&mut provider, kind, spec);
                provider.note(files::kind_of(kind), name, result);
            }
        }
        files::check_external(&mut provider, self, services);
        provider.provided
    }
}
