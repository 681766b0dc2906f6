//! How long the engine takes to answer orchd's own requests, for metrics.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

/// The label of a histogram.
pub type Route = [(&'static str, &'static str); 1];

/// The times until an answer begins. The buckets go from 1 ms to 16 s.
pub static REQUEST_SECONDS: LazyLock<Family<Route, Histogram>> = LazyLock::new(|| {
    Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.001, 4.0, 8)))
});

/// The routes with a histogram of their own: the first and the last part of a path.
const ROUTES: [&str; 8] = [
    "containers/create",
    "containers/json",
    "containers/start",
    "containers/stop",
    "images/create",
    "images/json",
    "networks/create",
    "info",
];

/// The route of the ping that comes before each request.
pub(super) const PING: &str = "ping";

/// The route of a path. The names of objects are left out, so that the number of routes is fixed.
pub(super) fn route(path: &str) -> &'static str {
    let parts = || (path.split('/')).filter(|part| !part.is_empty() && !part.starts_with("v1."));
    let fits = |route: &&str| {
        parts().next() == route.split('/').next()
            && parts().next_back() == route.split('/').next_back()
    };
    ROUTES.into_iter().find(fits).unwrap_or("other")
}

/// A request that is dropped after this time has stalled. Earlier ones count as canceled.
const SLOW: Duration = Duration::from_secs(30);

/// A request that waits for the engine. A timeout drops it, so that records the stall.
struct Pending {
    route: &'static str,
    began: Instant,
    has_response: bool,
}

impl Drop for Pending {
    fn drop(&mut self) {
        let (route, waited) = (self.route, self.began.elapsed());
        let has_stalled = !self.has_response && waited >= SLOW;
        if has_stalled {
            tracing::warn!(
                route,
                ?waited,
                "the container engine did not respond to a request"
            );
        }
        // Requests that were canceled early would make the engine look faster than it is.
        if self.has_response || has_stalled {
            (REQUEST_SECONDS.get_or_create(&[("route", route)])).observe(waited.as_secs_f64());
        }
    }
}

/// Waits for an answer, and records the time.
pub(super) async fn timed<T>(route: &'static str, answer: impl Future<Output = T>) -> T {
    let mut pending = Pending {
        route,
        began: Instant::now(),
        has_response: false,
    };
    let answer = answer.await;
    pending.has_response = true;
    answer
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_that_times_out_is_recorded_but_one_that_is_canceled_early_is_not() {
        for (route, waited, is_recorded) in [("stall", SLOW, true), ("early", SLOW / 10, false)] {
            drop(Pending {
                route,
                began: Instant::now().checked_sub(waited).unwrap(),
                has_response: false,
            });
            let histogram = REQUEST_SECONDS.get(&[("route", route)]);
            assert_eq!(histogram.is_some(), is_recorded, "{route}");
        }
    }

    #[test]
    fn routes_have_no_names_of_objects() {
        assert_eq!(route("/v1.51/containers/abc/start"), "containers/start");
        assert_eq!(route("/images/registry/team/app:1/json"), "images/json");
        assert_eq!(route("/v1.41/info"), "info");
        assert_eq!(route("/v1.51/volumes/info"), "other");
    }
}
