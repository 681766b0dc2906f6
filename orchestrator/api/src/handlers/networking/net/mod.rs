//! `/orch/net/...`: what this host's data plane does and holds.
//!
//! Counters, flows and maps are those of the host that is asked; a node does not answer for others.
//! Only a trace covers several hosts, because it is computed.

mod check;
pub mod ejections;
mod flows;
pub mod policy;
mod target;
mod trace;
pub mod traffic;

use axum::Json;
use axum::extract::State;
use orch_api_types::orch;
use orch_dataplane::{Difference, Inspection, MapContent};
use orchd_daemon::Membership;
use orchd_node::netplane::{self, NetPlane};
use orchd_trust::seal::SealError;

use crate::context::Api;
use crate::error::ApiError;
use crate::wire::extract::Params;

pub use flows::{flows, services};
pub use trace::trace;

impl Api {
    /// This host's data plane, or why it has none.
    pub(crate) fn plane(&self) -> Result<NetPlane, ApiError> {
        if let Some(plane) = self.daemon.plane() {
            return Ok(plane);
        }
        let why = match self.daemon.membership() {
            Membership::Inactive => "this host is not part of a swarm: run \"orchctl swarm init\" \
                 or \"orchctl swarm join\" to start its data plane"
                .to_owned(),
            Membership::Locked => SealError::Locked.to_string(),
            Membership::Error(reason) => {
                format!("this node cannot take part in its swarm: {reason}")
            }
            Membership::Pending | Membership::Member(_) => {
                "the data plane of this host is starting or stopping; try again in a moment"
                    .to_owned()
            }
        };
        Err(ApiError::new(http::StatusCode::SERVICE_UNAVAILABLE, why))
    }
}

/// `GET /orch/net/drops`: how many packets were dropped here since the maps were made, by reason.
pub async fn drops(State(api): State<Api>) -> Result<Json<Vec<orch::DropCount>>, ApiError> {
    let drops = api.plane()?.look(|plane| plane.drops()).await?;
    let shown = drops.into_iter().map(|(reason, packets)| orch::DropCount {
        reason: reason.name().to_owned(),
        packets,
        meaning: reason.meaning().to_owned(),
    });
    Ok(Json(shown.collect()))
}

/// `GET /orch/net/tables?map=NAME`: compares the maps with what orchd wrote into them. With a map's
/// name, also returns its entries.
pub async fn tables(
    State(api): State<Api>,
    params: Params,
) -> Result<Json<orch::Tables>, ApiError> {
    let inspection = api.plane()?.look(|plane| plane.inspect(false)).await?;
    show(&inspection, params.text("map"), false)
}

/// `POST /orch/net/tables?map=NAME`: the same, and restores entries that differ.
pub async fn heal(State(api): State<Api>, params: Params) -> Result<Json<orch::Tables>, ApiError> {
    let inspection = api.plane()?.look(|plane| plane.inspect(true)).await?;
    netplane::log_healed(&inspection);
    show(&inspection, params.text("map"), true)
}

fn show(inspection: &Inspection, map: &str, healed: bool) -> Result<Json<orch::Tables>, ApiError> {
    let known: Vec<_> = inspection.maps.iter().map(|found| found.map).collect();
    let wanted = |found: &&MapContent| found.map.eq_ignore_ascii_case(map);
    let entries = match (map, inspection.maps.iter().find(wanted)) {
        ("", _) => None,
        (_, Some(found)) => Some(show_entries(found)),
        (_, None) => {
            let known = known.join(", ");
            let message = format!("there is no map {map}: use one of {known}");
            return Err(ApiError::new(http::StatusCode::NOT_FOUND, message));
        }
    };
    let differences: Vec<_> = inspection.differences.iter().map(show_difference).collect();
    let maps: Vec<_> = inspection
        .maps
        .iter()
        .map(|found| {
            let of_map = inspection.differences.iter().filter(|d| d.map == found.map);
            orch::MapSummary {
                map: found.map.to_owned(),
                wanted: found.wanted,
                found: found.entries.len(),
                differences: of_map.count(),
            }
        })
        .collect();
    Ok(Json(orch::Tables {
        maps,
        differences,
        healed,
        entries,
    }))
}

fn show_entries(found: &MapContent) -> Vec<orch::Entry> {
    let entries = found.entries.iter();
    entries
        .map(|(key, value)| orch::Entry {
            key: key.clone(),
            value: value.clone(),
        })
        .collect()
}

fn show_difference(difference: &Difference) -> orch::Difference {
    orch::Difference {
        map: difference.map.to_owned(),
        kind: difference.kind().to_owned(),
        key: difference.key.clone(),
        found: difference.found.clone(),
        wanted: difference.wanted.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn inspection() -> Inspection {
        Inspection {
            maps: vec![MapContent {
                map: "PEERS",
                wanted: 2,
                entries: vec![("192.0.2.1".into(), "1".into())],
            }],
            differences: vec![Difference {
                map: "PEERS",
                key: "192.0.2.2".into(),
                found: None,
                wanted: Some("1".into()),
            }],
        }
    }

    #[test]
    fn inspected_bpf_map_is_shown_with_its_entry_counts_and_differences() {
        let shown = json!(show(&inspection(), "", true).unwrap().0);
        assert_eq!(
            shown["maps"][0],
            json!({ "map": "PEERS", "wanted": 2, "found": 1, "differences": 1 })
        );
        assert_eq!(shown["differences"][0]["kind"], "missing");
        assert_eq!(
            (&shown["healed"], &shown["entries"]),
            (&json!(true), &Value::Null)
        );
    }

    #[test]
    fn bpf_map_entries_are_shown_for_a_named_map_and_unknown_names_are_refused() {
        let Json(shown) = show(&inspection(), "peers", false).unwrap();
        assert_eq!(shown.entries.unwrap()[0].key, "192.0.2.1");
        assert!(show(&inspection(), "PEARS", false).is_err());
    }
}
