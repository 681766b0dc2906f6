//! What clients get from tasks that run: refused connections and 5xx responses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::service::{active_tasks, is_late, live_tasks, of_service};
use super::{Kind, Problem};
use crate::base::time::Timestamp;
use crate::monitoring::health::Health;
use crate::networking::http::routes::{self, Route};
use crate::networking::http::traffic::{self, Counts};
use crate::networking::primary;
use crate::objects::answer::Answer;
use crate::objects::net::Protocol;
use crate::objects::options::http::Location;
use crate::objects::{Service, Task};
use crate::store::State;
use crate::usage::{Refusal, Reports, RouteSample};

/// What the nodes have seen of the clients of all services.
#[derive(Debug)]
pub struct Clients<'a> {
    state: &'a State,
    reports: &'a Reports,
    now: Timestamp,
    refusals: BTreeSet<&'a Refusal>,
    routes: BTreeMap<&'a Location, Route<'a>>,
}

impl<'a> Clients<'a> {
    /// Prepares to look at any number of services.
    pub fn new(state: &'a State, reports: &'a Reports, now: Timestamp) -> Self {
        let refusals = reports.values().flat_map(|report| &report.sample.refusals);
        Self {
            state,
            reports,
            now,
            refusals: refusals.collect(),
            routes: routes::active(state),
        }
    }

    /// The problems of a service's ports and routes.
    pub fn problems(&self, service: &Service) -> Vec<Problem> {
        let published = service
            .endpoint
            .ports
            .iter()
            .filter(|port| port.protocol == Protocol::Tcp);
        let routed = service.spec.options().http.keys().copied();
        let mut ports = routed.chain(published.map(|port| port.target));
        let refusing = ports
            .find(|port| self.is_refusing(service, *port))
            .map(|port| {
                let detail = format!(
                    "no task accepts connections on port {port}. Check that the program uses this \
                 port, and listens on 0.0.0.0 rather than on localhost"
                );
                Problem::new(Kind::PortRefusing, &service.spec.name, detail).after_half_a_minute()
            });
        let failing = routes::locations(&service.spec).filter_map(|location| {
            let (errors, name) = (self.errors(service, location)?, &service.spec.name);
            let detail = format!("{errors}; see \"orchctl service logs {name}\"");
            Some(Problem::new(Kind::HttpRouteFailing, location.to_string(), detail).at_once())
        });
        let mut own = super::proxy::problems(self.state, self.reports, service, self.now);
        own.extend(super::ports::of_store(self.state, service));
        let found = refusing.into_iter().chain(failing).chain(own);
        found.map(|problem| problem.of(service)).collect()
    }

    /// Whether a service that should serve has no task that does, or its last visitors got errors.
    pub(super) fn is_unproven(&self, service: &Service) -> bool {
        let health = Health::of(self.state, service);
        let mut traffic =
            routes::locations(&service.spec).filter_map(|it| self.traffic(service, it));
        health.wanted > 0 && (health.running == 0 || traffic.any(|it| it.ends_badly()))
    }

    /// Why the visitors of a route get errors, in a few words.
    pub fn outage(&self, route: &Route<'_>) -> Option<String> {
        let problems = of_service(self.state, route.service, self.now);
        if self.is_refusing(route.service, route.port) {
            Some(format!(
                "no task accepts connections on port {}",
                route.port
            ))
        } else if problems
            .iter()
            .any(|problem| problem.key.kind == Kind::ServiceDown)
        {
            Some(format!("service {} is down", route.service.spec.name))
        } else {
            self.errors(route.service, route.location)
        }
    }

    /// The recent requests for a location, unless another service gets them.
    pub fn traffic(&self, service: &Service, location: &Location) -> Option<RouteSample> {
        if self.routes.get(location)?.service.id != service.id {
            return None;
        }
        traffic::of_route(self.reports, &location.to_string())
    }

    /// Errors count only if today's tasks have some too, so a stopped or sleeping service has none.
    /// Crashed tasks of the same version are among those, or each restart would hide them.
    fn errors(&self, service: &Service, location: &Location) -> Option<String> {
        let live = Vec::from_iter(live_tasks(self.state, service));
        let crashed = self.state.tasks_of(Some(&service.id)).filter(|task| {
            task.has_failed()
                && live
                    .iter()
                    .any(|live| live.spec_version == task.spec_version)
        });
        let tasks = active_tasks(self.state, service).chain(crashed.map(AsRef::as_ref));
        let starts = tasks.filter_map(|task| task.running_since);
        let uptime = self.now.since(starts.min()?);
        let Counts {
            requests, errors, ..
        } = self.traffic(service, location)?.failure(uptime)?;
        Some(format!(
            "{errors} of the last {requests} requests got a 5xx status or no response"
        ))
    }

    fn is_refusing(&self, service: &Service, port: u16) -> bool {
        let refuses = |task: &Task| self.refuses(task, service.routed_port_of(task, port));
        if let Some(primary) = primary::of(self.state, service) {
            return refuses(primary);
        }
        let mut backends = Vec::from_iter(active_tasks(self.state, service));
        if backends.iter().any(|task| task.is_serving()) {
            backends.retain(|task| task.is_serving());
        }
        !backends.is_empty() && backends.into_iter().all(refuses)
    }

    fn refuses(&self, task: &Task, port: u16) -> bool {
        if task.running_since.is_none() {
            return task.closed_port() == Some(port)
                && task.port_answer() == Answer::Refused
                && is_late(self.state, task, self.now);
        }
        // Many programs listen only on IPv4, and their clients fall back to it.
        let mut targets = task.attachments.iter().filter_map(|attachment| {
            Some(Refusal {
                vni: self.state.network(&attachment.network)?.vni,
                address: task.addresses_of(attachment).min_by_key(IpAddr::is_ipv6)?,
                port,
            })
        });
        targets.any(|target| self.refusals.contains(&target))
    }
}
