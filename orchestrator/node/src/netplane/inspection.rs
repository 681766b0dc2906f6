//! The regular check whether another program has changed the maps.

use std::time::{Duration, Instant};

use orch_dataplane::{DataPlane, Inspection};

/// Shortest time between two checks.
pub(super) const PERIOD: Duration = Duration::from_secs(30);
/// Longest time between two checks.
const PERIOD_MAX: Duration = Duration::from_secs(600);
/// The pause after a check is this many times as long as the check. So the checks of a large
/// cluster's maps take only 0.1 % of a processor.
const PAUSE: u32 = 1_000;

/// Restores map entries that another program has changed. Returns the time until the next check.
pub(super) fn heal(plane: &mut DataPlane) -> Duration {
    let began = Instant::now();
    match plane.inspect(true) {
        Ok(inspection) => log_healed(&inspection),
        Err(error) => tracing::warn!(%error, "cannot check the BPF maps"),
    }
    (began.elapsed() * PAUSE).clamp(PERIOD, PERIOD_MAX)
}

/// Logs the map entries that another program had changed and that are restored.
pub fn log_healed(inspection: &Inspection) {
    for found in &inspection.differences {
        let (kind, key) = (found.kind(), &found.key);
        tracing::warn!(
            map = found.map,
            kind,
            key,
            "restored a map entry that another program changed"
        );
    }
}
