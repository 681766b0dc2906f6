//! Creates a project's networks, and applies or refuses changes of those that exist.

mod changes;
mod subnets;

use anyhow::{Context as _, Result};
use orch_api_types::NetworkRequest;
use orch_api_types::orch::Restriction;
use orch_common::labels::policy::ONLY;
use orch_project::Names;

use super::deploy::prepare::Purpose;
use crate::advice;
use crate::client::{self, Client, segment};
use crate::commands::stack::resources::create_network;
use crate::commands::warn;
use crate::model::asks_for_encryption;
use crate::output;
use crate::project::{PROJECT, Project};
use crate::stack::Stack;
use changes::{Changes, declared, has_same_owner, with_declared};

/// What a command does about the networks of its services.
#[derive(Default)]
pub struct Networks {
    steps: Vec<Step>,
    /// The names of those that the files declare, but that exist outside of the project.
    shared: Vec<String>,
    /// The names of the internal ones, once the steps are done.
    pub internal: Names,
    pub refusals: Vec<String>,
    pub warnings: Vec<String>,
}

enum Step {
    Create(NetworkRequest),
    Recreate(NetworkRequest),
    Restrict { name: String, only: String },
}

/// A network that the files declare and the cluster has.
struct Pair<'a> {
    key: String,
    wanted: NetworkRequest,
    existing: &'a NetworkRequest,
    is_unused: bool,
}

impl Networks {
    /// Changes nothing.
    pub async fn plan(
        client: &Client,
        project: &Project,
        stack: &Stack,
        purpose: Purpose,
    ) -> Result<Self> {
        let unused = r#"{"dangling": ["true"], "scope": ["swarm"]}"#;
        let (all, unused): (Vec<NetworkRequest>, Vec<NetworkRequest>) = tokio::try_join!(
            client.get("/networks").json(),
            client.get("/networks").query("filters", unused).json()
        )?;
        let mut requests = Vec::from_iter(
            stack
                .networks
                .iter()
                .filter_map(|network| Some((&network.name, network.request.clone()?))),
        );
        // Several keys can name one network.
        requests.sort_by_key(|(name, _)| *name);
        requests.dedup();
        let mut networks = Self::default();
        for (name, request) in requests {
            let (key, wanted) = (
                project.key_of("networks", name),
                with_declared(client::from_value(request)?)?,
            );
            let named = all.iter().filter(|network| network.name == *name);
            match named.max_by_key(|network| network.scope == "swarm") {
                Some(existing) if existing.scope == "swarm" => {
                    let is_unused = unused.iter().any(|network| network.name == *name);
                    let pair = Pair {
                        key,
                        wanted,
                        existing,
                        is_unused,
                    };
                    if has_same_owner(existing, &pair.wanted) {
                        networks.change(pair, purpose);
                    } else {
                        networks.share(&pair, &project.name);
                    }
                }
                // One that Docker Compose has made for this project is removed.
                Some(local) if local.labels.get(PROJECT) != Some(&project.name) => {
                    networks.refusals.push(format!(
                        "{key}: network {name} exists, but only on one node: choose another \
                         \"name\", or run \"docker network rm {name}\" there"
                    ));
                }
                Some(_) | None => networks.steps.push(Step::Create(wanted)),
            }
        }
        networks.check_subnets(project, &all);
        networks.find_internal(&all);
        Ok(networks)
    }

    fn find_internal(&mut self, all: &[NetworkRequest]) {
        let existing = all.iter().filter(|it| it.scope == "swarm" && it.internal);
        self.internal = existing.map(|network| network.name.clone()).collect();
        for step in &self.steps {
            if let Step::Create(network) | Step::Recreate(network) = step {
                self.internal.remove(&network.name);
                self.internal
                    .extend(network.internal.then(|| network.name.clone()));
            }
        }
    }

    /// The networks of single nodes do not count: one that Docker Compose has made is removed.
    fn check_subnets(&mut self, project: &Project, all: &[NetworkRequest]) {
        let mut others = Vec::from_iter(all.iter().filter(|network| network.scope == "swarm"));
        for step in &self.steps {
            if let Step::Create(network) | Step::Recreate(network) = step {
                if let Some(conflict) = subnets::conflict(network, others.iter().copied()) {
                    let key = project.key_of("networks", &network.name);
                    self.refusals.push(format!("{key}: {conflict}"));
                }
                others.retain(|other| other.name != network.name);
                others.push(network);
            }
        }
    }

    fn share(&mut self, pair: &Pair<'_>, project: &str) {
        let (key, name) = (&pair.key, &pair.wanted.name);
        self.shared.push(name.clone());
        match Changes::between(pair.existing, &pair.wanted).describe() {
            Some(difference) => self.refusals.push(format!(
                "{key}: network {name} {difference}, and does not belong to this project: choose \
                 another \"name\", or remove the setting to use the network as it is"
            )),
            None => self.warnings.push(format!(
                "a network with name {name} exists but was not created for project \
                 \"{project}\". Set `external: true` to use an existing network"
            )),
        }
    }

    fn change(&mut self, pair: Pair<'_>, purpose: Purpose) {
        let (key, name) = (&pair.key, pair.wanted.name.clone());
        let changes = Changes::between(pair.existing, &pair.wanted);
        let subject = format!("{key}: network {name}");
        for line in &changes.kept {
            self.warnings.push(format!(
                "{subject} keeps \"{line}\", which the files do not have"
            ));
        }
        if !pair.existing.attachable {
            self.warnings.push(format!(
                "{subject} is not attachable, so \"docker run\" cannot use it"
            ));
        }
        match changes.describe() {
            Some(_) if pair.is_unused && declared(pair.existing).is_some() => {
                return self.steps.push(Step::Recreate(pair.successor(&changes)));
            }
            Some(difference) if purpose == Purpose::OneOff && !changes.lacks_isolation() => {
                self.warnings.push(format!("{subject} {difference}"));
            }
            Some(difference) => self.refusals.push(format!(
                "{subject} {difference}, and cannot be changed: {}",
                pair.hint()
            )),
            None => {}
        }
        match changes.only {
            Some(_) if purpose == Purpose::OneOff => self.warnings.push(format!(
                "{subject} gets its new {ONLY} with the next \"up\""
            )),
            Some(only) => self.steps.push(Step::Restrict { name, only }),
            None => {}
        }
    }

    /// Lets the checks take the shared networks for external ones, which need only a grant.
    pub fn mark_shared(&self, stack: &mut Stack) {
        for network in &mut stack.networks {
            if self.shared.contains(&network.name) {
                network.request = None;
            }
        }
    }

    /// Prints what [`Self::apply`] would do.
    pub fn describe(&self) -> Result<()> {
        for step in &self.steps {
            output::line(&match step {
                Step::Create(network) => format!("Would create network {}", network.name),
                Step::Recreate(network) => format!("Would recreate network {}", network.name),
                Step::Restrict { name, only } => {
                    format!("Would set {ONLY} of network {name} to \"{only}\"")
                }
            })?;
        }
        Ok(())
    }

    pub async fn apply(&self, client: &Client) -> Result<()> {
        let path = |name: &str| format!("/networks/{}", segment(name));
        for step in &self.steps {
            match step {
                Step::Create(network) => create(client, network).await?,
                Step::Recreate(network) => {
                    let name = &network.name;
                    output::line(&format!("Removing network {name}, whose settings changed"))?;
                    client.delete(&path(name)).done().await?;
                    create(client, network).await?;
                }
                Step::Restrict { name, only } => {
                    output::line(&format!("Setting {ONLY} of network {name} to \"{only}\""))?;
                    let call = client.post_orch(&format!("{}/only", path(name)));
                    let call = call.body(&Restriction { only: only.clone() })?;
                    let warnings = call.json::<Vec<String>>().await;
                    warn(&warnings.with_context(|| format!("cannot change network {name}"))?);
                }
            }
        }
        Ok(())
    }
}

/// Another command may have created the same network since the checks, for example during a build.
async fn create(client: &Client, network: &NetworkRequest) -> Result<()> {
    let Err(error) = create_network(client, &network.name, network).await else {
        return Ok(());
    };
    let call = client.get(&format!("/networks/{}", segment(&network.name)));
    match call.json::<NetworkRequest>().await {
        Ok(existing)
            if existing.labels == network.labels
                && (asks_for_encryption(&existing.options)
                    || !asks_for_encryption(&network.options)) =>
        {
            Ok(())
        }
        Ok(_) | Err(_) => Err(error),
    }
}

impl Pair<'_> {
    /// The wanted network, with the protection that `network update` has given the existing one.
    fn successor(self, changes: &Changes) -> NetworkRequest {
        let mut network = self.wanted;
        if asks_for_encryption(&self.existing.options) {
            network.options.entry("encrypted".to_owned()).or_default();
        }
        if let (None, Some(only)) = (&changes.only, self.existing.labels.get(ONLY)) {
            network.labels.insert(ONLY.to_owned(), only.clone());
        }
        network
    }

    fn hint(&self) -> String {
        let name = &self.wanted.name;
        if self.is_unused {
            return format!("nothing uses it, so run \"orchctl network rm {name}\" first");
        }
        let subnet = if self.wanted.ipam.config.is_empty() {
            ""
        } else {
            " and a free subnet"
        };
        format!(
            "give it \"name: {name}-2\"{subnet}, so that \"up\" moves the services to a new \
             network, or run \"{}\" first",
            advice::compose("down")
        )
    }
}
