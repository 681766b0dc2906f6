//! What a user should know before a node becomes a manager.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use orch_core::control::find_node;
use orchd_node::netplane::probe;

use crate::context::Api;
use crate::error::ApiError;
use crate::wire::extract::Path;

/// The longest round trip between managers, in ticks. An election takes several round trips, and
/// should end well within its timeout.
const ROUND_TRIP_TICKS: u32 = 2;
/// A suggested tick is a multiple of this many milliseconds.
const TICK_STEP: u128 = 50;

/// `GET /orch/nodes/{id}/promotion/warnings`: measures whether the node is too far from this
/// manager for its tick.
pub async fn warnings(
    State(api): State<Api>,
    Path(id): Path,
) -> Result<Json<Vec<String>>, ApiError> {
    let node = find_node(&api.manager()?.state(), &id)?;
    let (Some(plane), Some(host)) = (api.daemon.plane(), node.underlay()) else {
        return Ok(Json(Vec::new()));
    };
    let prober = plane.look(|plane| Ok(plane.prober())).await?;
    let measured = probe(move |nonce| prober.round_trips(&[host].into(), nonce)).await?;
    let tick = api.daemon.options().tick;
    let warnings = measured
        .into_values()
        .filter_map(|round_trip| distance_warning(node.name(), round_trip, tick));
    Ok(Json(warnings.collect()))
}

fn distance_warning(node: &str, round_trip: Duration, tick: Duration) -> Option<String> {
    if round_trip <= tick * ROUND_TRIP_TICKS {
        return None;
    }
    let suggested = ((round_trip / ROUND_TRIP_TICKS).as_millis() + 1).next_multiple_of(TICK_STEP);
    Some(format!(
        "Warning: a round trip to {node} takes {} ms, which is more than {ROUND_TRIP_TICKS} ticks \
         of {} ms, so leader elections may fail. On every node, add `--tick {suggested}ms` to \
         ORCHD_OPTS in /etc/default/orchd, and restart orchd.",
        round_trip.as_millis(),
        tick.as_millis(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_beyond_two_ticks_gets_a_tick_that_ends_the_warning() {
        let warning = |round_trip, tick| {
            distance_warning(
                "n3",
                Duration::from_millis(round_trip),
                Duration::from_millis(tick),
            )
        };
        assert_eq!(warning(100, 50), None);
        for (round_trip, tick) in [(101, 100), (199, 100), (201, 150), (301, 200)] {
            let text = warning(round_trip, 50).unwrap();
            assert!(text.contains(&format!("`--tick {tick}ms`")), "{text}");
            assert_eq!(warning(round_trip, tick), None);
        }
    }
}
