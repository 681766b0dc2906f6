//! The security problems of the HTTP proxy's own service.

use std::time::Duration;

use super::{Kind, Problem};
use crate::base::time::Timestamp;
use crate::networking::http::status;
use crate::objects::Service;
use crate::objects::options::http::NAME;
use crate::store::State;
use crate::usage::Reports;

const DAY: Duration = Duration::from_hours(24);
/// Traefik has several releases a month, many of them for security.
const MAX_IMAGE_DAYS: u64 = 90;
/// 2020. Reproducible builds have a fixed date, long before Traefik 3.
const EARLIEST_BUILD: Timestamp = Timestamp::from_nanos(1_577_836_800_000_000_000);

pub(super) fn problems(
    state: &State,
    reports: &Reports,
    service: &Service,
    now: Timestamp,
) -> Vec<Problem> {
    if service.spec.name != NAME {
        return Vec::new();
    }
    let hiding = status::ipv6_problem(state)
        .map(|detail| Problem::new(Kind::ProxyHidesClients, NAME, detail));
    let tasks = state
        .tasks_of(Some(&service.id))
        .filter(|task| task.is_serving());
    let builds = tasks.filter_map(|task| {
        let sample = &reports.get(task.node.as_ref()?)?.sample;
        sample.proxy_builds.get(&task.id).copied()
    });
    let oldest = builds.filter(|built| *built > EARLIEST_BUILD).min();
    let old = oldest.and_then(|built| old_image(now.since(built)));
    let found = hiding.into_iter().chain(old);
    found.map(|problem| problem.after_minutes(30)).collect()
}

fn old_image(age: Duration) -> Option<Problem> {
    let days = age.as_secs() / DAY.as_secs();
    (days > MAX_IMAGE_DAYS).then(|| {
        let detail = format!(
            "it was built {days} days ago, and probably lacks security fixes. Run \"orchctl http \
             enable --image traefik:3\", or name a newer image of your own"
        );
        Problem::new(Kind::ProxyImageOld, NAME, detail)
    })
}
