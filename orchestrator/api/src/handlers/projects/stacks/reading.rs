//! Turns a posted request into a [`Submission`], as the routes for single objects would.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::extract::FromRequest;
use futures_util::{StreamExt as _, stream};
use http::Request;
use orch_api_types::orch::{PlanRequest, PlanResources, Refusal};
use orch_core::base::ids::FileId;
use orch_core::control::stack::{PlannedNetwork, Resources, Submission, current_stack};
use orch_core::control::{self, ControlError};
use orch_core::objects::FileSpec;
use orch_core::objects::stack::PlannedService;
use orch_project::history::Origin;
use orch_project::labels::PROJECT;
use orch_project::plan::Kind;
use orch_project::planner::check_size;
use orch_project::request::Operation;
use serde_json::Value;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::services::{ignored, registry};
use crate::convert::{file, network};
use crate::engine::engine_networks::is_engines_own;
use crate::error::ApiError;
use crate::handlers::networking::net::ejections::check_canary;
use crate::handlers::networking::networks::find_in_engine;
use crate::handlers::workloads::images::{self, Posted};
use crate::handlers::workloads::services;
use crate::wire::extract;
use crate::wire::version::ClientVersion;

/// How many images of one request are looked up at a time.
const LOOKUPS: usize = 8;
/// The largest request in bytes. It has all secrets and configs of a project.
const BODY_LIMIT: usize = 32 << 20;

/// The body of a request for a project.
pub(super) struct PlanBody(pub PlanRequest<Value>);

impl<S: Send + Sync> FromRequest<S> for PlanBody {
    type Rejection = ApiError;

    async fn from_request(request: Request<Body>, _: &S) -> Result<Self, ApiError> {
        let (parts, body) = request.into_parts();
        let bytes = extract::read_within(BODY_LIMIT, body).await?;
        let posted = serde_json::from_value(extract::parse(&parts.headers, &bytes)?);
        posted.map(Self).map_err(invalid)
    }
}

/// What a request is read for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Submit,
    /// Invalid objects are listed and left out, and no registry is asked.
    Preview,
}

/// A request that the leader can try.
pub(super) struct Read {
    pub submission: Submission,
    pub warnings: Vec<String>,
    /// The objects that a preview has left out.
    pub refusals: Vec<Refusal>,
}

/// A service with the warnings about it.
struct ReadService {
    planned: PlannedService,
    warnings: Vec<String>,
}

struct Reader<'a> {
    api: &'a Api,
    caller: &'a Caller,
    stack: &'a str,
    purpose: Purpose,
    resources: Resources,
    warnings: Vec<String>,
    refusals: Vec<Refusal>,
}

fn invalid(reason: impl std::fmt::Display) -> ApiError {
    ApiError::bad_request(format!("invalid plan: {reason}"))
}

fn name_of(object: &Value) -> Result<String, ApiError> {
    let name = object["Name"].as_str().map(str::to_owned);
    name.ok_or_else(|| invalid("each service, network, secret and config needs a Name"))
}

pub(super) async fn read(
    api: &Api,
    caller: &Caller,
    stack: String,
    mut posted: PlanRequest<Value>,
    purpose: Purpose,
) -> Result<Read, ApiError> {
    let listed = std::mem::take(&mut posted.resources);
    let networks = listed.networks.len() + listed.external_networks.len();
    let count = networks + listed.secrets.len() + listed.configs.len();
    let record = current_stack(&api.manager()?.state(), &stack).record;
    check_size(&record, &posted.request, count).map_err(ControlError::InvalidArgument)?;
    let mut reader = Reader {
        api,
        caller,
        stack: &stack,
        purpose,
        resources: Resources::default(),
        warnings: Vec::new(),
        refusals: Vec::new(),
    };
    reader.read_resources(listed).await?;
    let services = reader.read_services(&mut posted).await?;
    Ok(Read {
        warnings: reader.warnings,
        refusals: reader.refusals,
        submission: Submission {
            resources: reader.resources,
            stack,
            version: posted.version,
            request: posted.request,
            services,
            actor: caller.actor().clone(),
            origin: Origin {
                user: caller.identity().name.clone(),
                commit: posted.commit.map(parse_commit).transpose()?,
                ..Origin::default()
            },
        },
    })
}

fn parse_commit(commit: String) -> Result<String, ApiError> {
    let hash = commit.strip_suffix("-dirty").unwrap_or(&commit);
    if (4..=64).contains(&hash.len()) && hash.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(commit);
    }
    Err(invalid(
        "Commit must be a Git hash, with or without \"-dirty\"",
    ))
}

impl Reader<'_> {
    /// Fails unless it is a preview.
    fn refuse(&mut self, kind: Kind, name: String, error: &ApiError) -> Result<(), ApiError> {
        if self.purpose == Purpose::Submit {
            let message = format!("{} {name}: {error}", kind.noun());
            return Err(ApiError::new(error.status(), message));
        }
        let message = error.to_string();
        self.refusals.push(Refusal {
            kind,
            name,
            message,
        });
        Ok(())
    }

    async fn read_resources(&mut self, posted: PlanResources) -> Result<(), ApiError> {
        for network in posted.external_networks {
            let needs_encryption = network.needs_encryption;
            if let Err(error) = self.check_engine(&network.name, true).await {
                self.refuse(Kind::Network, network.name.clone(), &error)?;
            }
            let planned = PlannedNetwork::External { needs_encryption };
            self.resources.networks.insert(network.name, planned);
        }
        for request in posted.networks {
            let name = name_of(&request)?;
            let planned = match self.read_network(&name, request).await {
                Ok(planned) => planned,
                Err(error) => {
                    self.refuse(Kind::Network, name.clone(), &error)?;
                    // Its services can still be read.
                    let needs_encryption = false;
                    PlannedNetwork::External { needs_encryption }
                }
            };
            self.resources.networks.insert(name, planned);
        }
        self.resources.secrets = self.read_files(Kind::Secret, &posted.secrets)?;
        self.resources.configs = self.read_files(Kind::Config, &posted.configs)?;
        Ok(())
    }

    async fn read_network(
        &mut self,
        name: &str,
        mut request: Value,
    ) -> Result<PlannedNetwork, ApiError> {
        let warnings = ignored::strip_network(&mut request);
        let planned = PlannedNetwork::Declared(network::decode(&request)?);
        // Several keys of a file can name one network.
        if let Some(other @ PlannedNetwork::Declared(_)) = self.resources.networks.get(name)
            && *other != planned
        {
            return Err(ApiError::bad_request(
                "it is declared twice, with different settings",
            ));
        }
        self.check_engine(name, false).await?;
        if self.api.manager()?.state().network_by_name(name).is_none() {
            self.warnings.extend(warnings);
        }
        Ok(planned)
    }

    /// Fails if only this node's engine has a network with the name. Containers could not say which
    /// of the two they want.
    async fn check_engine(&self, name: &str, is_external: bool) -> Result<(), ApiError> {
        if self.api.manager()?.state().network_by_name(name).is_some() {
            return Ok(());
        }
        let Ok(found) = find_in_engine(&self.api.upstream, name).await else {
            return Ok(());
        };
        // After the preview, the client removes those that Docker Compose has made for the project.
        let is_former = self.purpose == Purpose::Preview && found["Labels"][PROJECT] == self.stack;
        if found["Name"] != name || !is_engines_own(&found) || (is_former && !is_external) {
            return Ok(());
        }
        let advice = if is_external {
            format!("then \"orchctl network create --driver overlay --attachable {name}\"")
        } else {
            "or choose another \"name\"".to_owned()
        };
        Err(ApiError::bad_request(format!(
            "network {name} exists, but only on one node: run \"docker network rm {name}\" there, \
             {advice}"
        )))
    }

    fn read_files(
        &mut self,
        kind: Kind,
        posted: &[Value],
    ) -> Result<BTreeMap<String, FileSpec>, ApiError> {
        let mut files = BTreeMap::new();
        for body in posted {
            let name = name_of(body)?;
            match file::decode(body) {
                Ok(spec) => drop(files.insert(name, spec)),
                Err(error) => self.refuse(kind, name, &error.into())?,
            }
        }
        Ok(files)
    }

    async fn read_services(
        &mut self,
        posted: &mut PlanRequest<Value>,
    ) -> Result<BTreeMap<String, PlannedService>, ApiError> {
        let specs = std::mem::take(&mut posted.services);
        let names: Vec<_> = specs.iter().map(name_of).collect::<Result<_, _>>()?;
        let reading = Vec::from_iter(
            specs
                .into_iter()
                .map(|spec| self.read_service(spec, posted)),
        );
        let results: Vec<_> = stream::iter(reading).buffered(LOOKUPS).collect().await;
        let mut services = BTreeMap::new();
        for (name, result) in names.into_iter().zip(results) {
            match result {
                Ok(read) => {
                    services.insert(name, read.planned);
                    self.warnings.extend(read.warnings);
                }
                Err(error) => {
                    if let Operation::Deploy(deployment) = &mut posted.request.operation {
                        deployment.services.remove(&name);
                    }
                    self.refuse(Kind::Service, name, &error)?;
                }
            }
        }
        Ok(services)
    }

    async fn read_service(
        &self,
        mut body: Value,
        request: &PlanRequest<Value>,
    ) -> Result<ReadService, ApiError> {
        let (manager, caller) = (self.api.manager()?, self.caller);
        let state = manager.state();
        mark_unlinked_files(&mut body);
        let (mut spec, ignored) =
            services::decode_with(&state, &self.resources, ClientVersion(None), body)?;
        // Whether its tasks change decides whether its image is looked up.
        self.resources.link(&state, &mut spec);
        let login = request.registry_auth.get(&spec.name);
        let credentials = login.map(|it| registry::decode(it)).transpose()?.flatten();
        let known = state.service_by_name(&spec.name).map(AsRef::as_ref);
        let known = known.filter(|known| caller.scope().has(&known.spec.labels));
        let rights = &caller.actor().rights;
        let mut warnings = control::drop_short_aliases((&state, rights), known, &mut spec);
        warnings.extend(ignored);
        let is_deployed = matches!(
            &request.request.operation,
            Operation::Deploy(deployment) if deployment.services.contains(&spec.name)
        );
        if is_deployed && self.purpose == Purpose::Submit {
            let reusable = known.filter(|known| caller.actor().may_reuse_login(&known.spec, &spec));
            let stored = reusable.and_then(|known| known.credentials.as_ref());
            let posted = Posted {
                state: &state,
                service: known,
                credentials: credentials.as_ref().or(stored),
                wants_digest: request.resolve_images.contains(&spec.name),
            };
            warnings.extend(control::login_warning(&spec, posted.credentials.is_some()));
            warnings.extend(images::pin(&self.api.upstream, &posted, &mut spec).await);
            if let Some(known) = known
                && control::promotes_canary(&state, known, &spec)
            {
                check_canary(&manager, &state, known).await?;
            }
        }
        Ok(ReadService {
            planned: PlannedService { spec, credentials },
            warnings,
        })
    }
}

/// Gives the secrets and configs that a spec only names the ID that stands for that.
fn mark_unlinked_files(spec: &mut Value) {
    for (list, field) in [
        ("/TaskTemplate/ContainerSpec/Secrets", "SecretID"),
        ("/TaskTemplate/ContainerSpec/Configs", "ConfigID"),
    ] {
        let references = spec.pointer_mut(list).and_then(Value::as_array_mut);
        for reference in references.into_iter().flatten() {
            if reference.is_object() && (reference[field].is_null() || reference[field] == "") {
                reference[field] = FileId::LOWEST.as_str().into();
            }
        }
    }
}
