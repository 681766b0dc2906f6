//! The leader's metrics of HTTP routes and their certificates.

use std::collections::BTreeMap;

use orch_core::base::time::Timestamp;
use orch_core::networking::http::{certificates, status};
use orch_core::store::State;
use orchd_cluster::manager::now;

use super::sheet::{Sheet, label};
use crate::convert::https::expiry;

pub fn describe(state: &State, sheet: &mut Sheet) {
    let now = now();
    let wanted = sheet.bounded("certificates", certificates::wanted(state));
    let labeled = wanted
        .iter()
        .map(|wanted| (label("certificate", wanted.name.as_str()), wanted));
    sheet.gauge(
        "orchd_http_certificate_expiry_timestamp_seconds",
        "When a certificate of the HTTP proxy expires.",
        labeled.clone().filter_map(|(labels, certificate)| {
            Some((
                labels,
                expiry(certificate)?.since(Timestamp::default()).as_secs(),
            ))
        }),
    );
    sheet.gauge(
        "orchd_http_certificate_failing",
        "Whether a certificate of the HTTP proxy cannot be issued or renewed.",
        labeled.map(|(labels, certificate)| {
            let problem = status::certificate_problem(state, certificate, now);
            (labels, u64::from(problem.is_some()))
        }),
    );
    let mut problems = BTreeMap::<&str, u64>::new();
    for status in status::routes(state, now) {
        let count = problems.entry(&status.route.service.spec.name).or_default();
        *count += u64::from(status.problem.is_some());
    }
    let problems = sheet.bounded("routed services", problems).into_iter();
    sheet.gauge(
        "orchd_http_route_problems",
        "The HTTP routes of a service that have a problem.",
        problems.map(|(service, count)| (label("service", service), count)),
    );
}
