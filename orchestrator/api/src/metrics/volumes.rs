//! The leader's metrics of tracked volumes.

use orch_core::base::time::Timestamp;
use orch_core::objects::Volume;
use orch_core::objects::options::volumes::Policy;
use orch_core::store::State;
use orch_core::volumes::volume_binding::unavailability;
use orch_core::volumes::volume_lifecycle::backup_deadline;

use super::sheet::{Sheet, label};

fn seconds(time: Timestamp) -> u64 {
    time.as_nanos() / 1_000_000_000
}

pub fn describe(state: &State, sheet: &mut Sheet) {
    let tracked = state
        .volumes()
        .filter(|volume| volume.policy != Policy::Prefer);
    let volumes = sheet.bounded("tracked volumes", tracked);
    let places = volumes.iter().filter_map(|volume| {
        let labels = [
            label("volume", &volume.name),
            label("node", &volume.current.as_ref()?.place.hostname),
            label("policy", volume.policy.as_str()),
        ];
        Some((labels.concat(), 1))
    });
    sheet.gauge(
        "orchd_volume_info",
        "The node and the policy of a volume.",
        places,
    );
    let mut gauge = |name, help, value: &dyn Fn(&Volume) -> Option<u64>| {
        let series = volumes.iter();
        let series = series.filter_map(|of| Some((label("volume", &of.name), value(of)?)));
        sheet.gauge(name, help, series);
    };
    gauge(
        "orchd_volume_size_bytes",
        "The approximate size of a volume.",
        &|of| of.size,
    );
    gauge(
        "orchd_volume_services",
        "The services that mount a volume.",
        &|of| {
            let services = of.users.iter().map(|user| &user.service);
            Some(std::collections::BTreeSet::from_iter(services).len() as u64)
        },
    );
    gauge(
        "orchd_volume_old_copies",
        "The copies that no task uses.",
        &|of| Some(of.old_copies.len() as u64),
    );
    gauge(
        "orchd_volume_available",
        "Whether tasks can use a volume.",
        &|of| Some(unavailability(state, of).is_none().into()),
    );
    let help = "Whether a volume must move, and the last attempt has failed.";
    gauge("orchd_volume_move_failed", help, &|of| {
        Some(of.retry.is_some().into())
    });
    let help = "When the last complete backup of a volume began.";
    gauge("orchd_volume_last_backup_timestamp_seconds", help, &|of| {
        Some(seconds(of.backups.last.as_ref()?.taken_at))
    });
    let help = "When a backup of a volume was last read back completely.";
    gauge(
        "orchd_volume_last_verification_timestamp_seconds",
        help,
        &|volume| Some(seconds(volume.backups.verified.as_ref()?.at)),
    );
    let help = "When the last complete backup is too old for the volume's schedule.";
    gauge(
        "orchd_volume_backup_deadline_timestamp_seconds",
        help,
        &|of| backup_deadline(state, of).map(seconds),
    );
}
