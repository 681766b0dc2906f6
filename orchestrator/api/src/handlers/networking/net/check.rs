//! `/orch/policy/check`: what network policy says about a connection.

use std::collections::BTreeSet;
use std::net::IpAddr;

use axum::Json;
use axum::extract::State;
use http::StatusCode;
use orch_api_types::orch;
use orch_api_types::text::short_list;
use orch_core::networking::network::policy::{Finding, Identity, Server, Traffic, resolve};
use orch_core::networking::network::{self, DesiredNetwork, Protocol, Vni};
use orch_core::store::State as Store;
use orch_dataplane::trace::Transport;

use super::target::{Target, resolve_outside};
use crate::context::Api;
use crate::error::ApiError;
use crate::server::turns::Turns;
use crate::wire::extract::Params;

/// `GET /orch/policy/check?from=SERVICE&to=DST[:PORT][/PROTO]`.
pub async fn check(
    State(api): State<Api>,
    turns: Turns,
    params: Params,
) -> Result<Json<orch::PolicyCheck>, ApiError> {
    let state = api.manager()?.state();
    let turn = turns.encoder().await;
    let (from, target) = (params.text("from"), Target::parse(params.text("to"))?);
    let missing =
        |name: &str| ApiError::new(StatusCode::NOT_FOUND, format!("no such service: {name}"));
    let check = Check {
        desired: network::common(&state),
        client: End::find(&state, None, from).ok_or_else(|| missing(from))?,
        traffic: match target.transport {
            Transport::Ping => Traffic::Icmp,
            Transport::Port(protocol, port) => Traffic::Port(protocol, port),
        },
    };
    drop(turn);
    let (name, mut warnings) = (target.dns_name(), Vec::from_iter(lagging(&state)));
    let verdict = if let Ok(address) = name.parse() {
        check.address(address)
    } else if is_route(&state, from, &target) {
        let reason = "a route leads there; only its middlewares restrict the clients";
        (true, vec![reason.to_owned()])
    } else if let Some(verdict) = check.cluster_name(&name) {
        verdict
    } else if let Some(server) = End::find(&state, check.client.identity.stack(), &target.name) {
        check.service(&server)
    } else if name.contains('.') {
        check.outside_name(&name, &mut warnings).await
    } else {
        return Err(missing(&target.name));
    };
    let (allowed, mut reasons) = verdict;
    if reasons.is_empty() {
        reasons.push("no policy applies to it".to_owned());
    }
    Ok(Json(orch::PolicyCheck {
        allowed,
        reasons,
        warnings,
    }))
}

/// Whether the client is the HTTP proxy, and the target a routed port.
fn is_route(state: &Store, client: &str, target: &Target) -> bool {
    let ends = (
        state.service_by_name(client),
        state.service_by_name(&target.name),
    );
    let ((Some(client), Some(server)), Transport::Port(Protocol::Tcp, port)) =
        (ends, target.transport)
    else {
        return false;
    };
    client.spec.task.container.options().http_proxy && server.endpoint.routes.contains_key(&port)
}

/// A service, or the containers that are not tasks.
struct End {
    identity: Identity,
    /// See [`network::names_key`].
    names_key: Option<String>,
    networks: Vec<Vni>,
}

impl End {
    fn find(state: &Store, stack: Option<&str>, name: &str) -> Option<Self> {
        if name == "containers" {
            let networks = state
                .networks()
                .filter(|it| it.spec.attachable)
                .map(|it| it.vni);
            return Some(Self {
                identity: Identity::Container,
                names_key: None,
                networks: networks.collect(),
            });
        }
        let found = state.service_by_name(&resolve(state, stack, name));
        let found = found.or_else(|| state.service_by_name(name))?;
        let spec = &state.network_holder(found).spec;
        let networks = state.networks_of(spec).into_iter();
        let identity = network::identity_of(&spec.name, &spec.labels);
        let project = identity.stack().filter(|_| spec.is_of_project());
        Some(Self {
            names_key: project.map(|project| network::names_key(project, &spec.task)),
            identity,
            networks: networks
                .filter_map(|(id, _)| Some(state.network(id)?.vni))
                .collect(),
        })
    }
}

/// Whether a connection is allowed, and the reasons.
type Verdict = (bool, Vec<String>);

struct Check {
    desired: DesiredNetwork,
    client: End,
    traffic: Traffic,
}

impl Check {
    fn judge(&self, server: Server<'_>) -> Verdict {
        let findings = self
            .desired
            .judge(&self.client.identity, server, self.traffic);
        let reasons = findings.iter().map(Finding::to_string).collect();
        (!findings.iter().any(Finding::denies), reasons)
    }

    /// Follows the client's DNS query. `None` if that gives no address.
    fn cluster_name(&self, name: &str) -> Option<Verdict> {
        let resolver = self
            .desired
            .resolver(Some(&self.client.identity), &self.client.networks)
            .in_project(self.client.names_key.as_deref());
        let (vni, addresses) = resolver.find(name).filter(|(_, found)| !found.is_empty())?;
        let servers = BTreeSet::from_iter(resolver.servers((vni, addresses)));
        let judge = |server: &&Identity| self.judge(Server::Inside(vni, server));
        let (allowed, mut reasons) = combined(servers.iter().map(judge));
        if servers.len() > 1 {
            let names = Vec::from_iter(servers.iter().map(|server| server.peer().to_string()));
            let network = &self.desired.networks.get(&vni)?.name;
            reasons.insert(
                0,
                format!("on {network}, {name} resolves to {}", names.join(" and ")),
            );
        }
        Some((allowed, reasons))
    }

    /// A server without a DNS name can be reached if one of the shared networks allows it.
    fn service(&self, server: &End) -> Verdict {
        let shared = self
            .client
            .networks
            .iter()
            .filter(|vni| server.networks.contains(vni));
        let verdicts = shared.map(|vni| self.judge(Server::Inside(*vni, &server.identity)));
        let best = verdicts.max_by_key(|(allowed, _)| *allowed);
        best.unwrap_or_else(|| (false, vec!["they share no network".to_owned()]))
    }

    fn address(&self, address: IpAddr) -> Verdict {
        for vni in &self.client.networks {
            if let Some(server) = self.desired.identities.get(&(*vni, address)) {
                return self.judge(Server::Inside(*vni, server));
            }
        }
        self.isolation()
            .unwrap_or_else(|| self.judge(Server::Outside(Some(address), &|_| false)))
    }

    async fn outside_name(&self, name: &str, warnings: &mut Vec<String>) -> Verdict {
        let (desired, client) = (&self.desired, &self.client.identity);
        if let Some(verdict) = self.isolation() {
            return verdict;
        }
        let (allowed, mut reasons) =
            self.judge(Server::Outside(None, &|domain| domain.matches(name)));
        if let Some(refusal) = desired.query_refusal(client, name) {
            reasons.push(refusal);
            warnings.push(format!(
                "{name} is allowed once a CNAME or SRV record of a listed name has led to it"
            ));
            return (false, reasons);
        }
        if reasons.is_empty() {
            return (allowed, reasons);
        }
        match resolve_outside(name).await {
            Ok(addresses) => {
                let judge = |address| {
                    let server = (address, desired.is_reserved(address));
                    desired.judge_resolved(client, name, server, self.traffic)
                };
                combined(addresses.into_iter().map(judge))
            }
            Err(error) => {
                warnings.push(format!("{error}; only the name was checked"));
                (allowed, reasons)
            }
        }
    }

    fn isolation(&self) -> Option<Verdict> {
        let own = &self.client.networks;
        let mut networks = own.iter().filter_map(|vni| self.desired.networks.get(vni));
        let is_isolated = !own.is_empty() && networks.all(|network| network.internal);
        is_isolated.then(|| (false, vec!["all its networks are internal".to_owned()]))
    }
}

/// A client may use any address of a name, so all must be allowed.
fn combined(verdicts: impl Iterator<Item = Verdict>) -> Verdict {
    let (allowed, reasons): (Vec<bool>, Vec<Vec<String>>) = verdicts.unzip();
    let (mut reasons, mut seen) = (reasons.concat(), BTreeSet::new());
    reasons.retain(|reason| seen.insert(reason.clone()));
    (!allowed.contains(&false), reasons)
}

/// A warning about nodes that may enforce older rules.
pub(super) fn lagging(state: &Store) -> Option<String> {
    let down = Vec::from_iter(
        state
            .nodes()
            .filter(|it| !it.may_serve())
            .map(|it| it.name()),
    );
    (!down.is_empty()).then(|| {
        format!(
            "nodes that are down keep their last rules: {}",
            short_list(down)
        )
    })
}
