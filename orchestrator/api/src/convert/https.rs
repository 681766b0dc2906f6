//! Routes and certificates as users see them. No key gets in here.

use std::collections::{BTreeMap, BTreeSet};

use orch_api_types::orch;
use orch_core::base::time::Timestamp;
use orch_core::monitoring::problems::Clients;
use orch_core::networking::http::renewal::{self, Action};
use orch_core::networking::http::{certificates, status};
use orch_core::objects::http::certificate::Issued;
use orch_core::objects::{Certificate, HostName, Service};
use orch_core::store::State;
use orch_core::usage::Reports;

use super::scalar::rfc3339;

/// The routes of some services.
pub fn routes(
    state: &State,
    reports: &Reports,
    now: Timestamp,
    is_shown: impl Fn(&Service) -> bool,
) -> Vec<orch::HttpRoute> {
    let clients = Clients::new(state, reports, now);
    let tls_offloaded = status::is_tls_offloaded(state);
    let all = status::routes(state, now).into_iter();
    all.filter(|status| is_shown(status.route.service))
        .map(|status| orch::HttpRoute {
            name: status.route.location.to_string(),
            service: status.route.service.spec.name.clone(),
            port: status.route.port,
            middlewares: status.route.middlewares.to_vec(),
            tls_offloaded,
            certificate: status
                .certificate
                .map(|used| used.name.to_string())
                .unwrap_or_default(),
            expires_at: status.certificate.and_then(expiry).map(rfc3339),
            problem: status.problem.unwrap_or_default(),
            outage: clients.outage(&status.route).unwrap_or_default(),
            traffic: clients
                .traffic(status.route.service, status.route.location)
                .map(|sample| {
                    let total = sample.total();
                    orch::HttpTraffic {
                        requests: total.requests,
                        errors: total.errors,
                    }
                }),
        })
        .collect()
}

/// The end of a certificate's current version.
pub fn expiry(certificate: &Certificate) -> Option<Timestamp> {
    Some(certificate.issued.as_ref()?.leaf.not_after)
}

/// What the leader intends to do about the certificates of a state.
pub struct Renewals<'a> {
    state: &'a State,
    now: Timestamp,
    wanted: BTreeSet<&'a HostName>,
    attempts: BTreeMap<HostName, Timestamp>,
}

impl<'a> Renewals<'a> {
    pub fn of(state: &'a State, now: Timestamp) -> Self {
        let wanted = certificates::wanted(state).into_iter();
        let jobs = renewal::schedule(state, now).into_iter();
        let attempts = jobs.filter(|(_, job)| job.action == Action::Issue);
        Self {
            state,
            now,
            wanted: wanted.map(|certificate| &certificate.name).collect(),
            attempts: attempts.map(|(time, job)| (job.name, time)).collect(),
        }
    }

    pub fn render(&self, certificate: &Certificate) -> orch::Certificate {
        let (state, renew_at, problem) = self.progress(certificate);
        orch::Certificate {
            name: certificate.name.to_string(),
            issuer: certificate.issuer.to_string(),
            automatic: certificate.is_automatic,
            state: state.to_owned(),
            expires_at: expiry(certificate).map(rfc3339),
            renew_at: renew_at.map(rfc3339),
            problem: problem.unwrap_or_default(),
        }
    }

    /// Its state, next attempt and problem. Clients wait while it is pending, so that must end.
    fn progress(
        &self,
        certificate: &Certificate,
    ) -> (&'static str, Option<Timestamp>, Option<String>) {
        if !self.wanted.contains(&certificate.name) {
            return (orch::Certificate::UNUSED, None, None);
        }
        // The leader's clock may be ahead of this manager's.
        let now = self.now.max(certificate.meta.updated_at);
        let problem = status::certificate_problem(self.state, certificate, now);
        let attempt = self.attempts.get(&certificate.name).copied();
        let Ok(source) = certificates::source(self.state, &certificate.issuer) else {
            return (orch::Certificate::FAILED, None, problem);
        };
        if let Some(failure) = certificate
            .failure
            .as_ref()
            .filter(|failure| failure.source == source)
        {
            let retry = attempt.map(|time| time.max(failure.retry_at));
            return (orch::Certificate::FAILED, retry, problem);
        }
        let is_current = |issued: &&Issued| {
            issued.source == source && issued.renew_at.is_none_or(|time| now < time)
        };
        if let Some(issued) = certificate.issued.as_ref().filter(is_current) {
            return (orch::Certificate::ISSUED, issued.renew_at, problem);
        }
        let obstacle = match attempt {
            Some(time) if time <= now => return (orch::Certificate::PENDING, attempt, problem),
            Some(_) => Some("the CA has rejected too many orders in the last hour"),
            None => status::proxy_problem(self.state),
        };
        (
            orch::Certificate::FAILED,
            attempt,
            obstacle.map(str::to_owned),
        )
    }
}
