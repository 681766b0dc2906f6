//! The state of a stack that sleeps.

use orch_api_types::orch::{Sleep, SleepPhase};

use crate::format::bytes_size;

/// `3h`: a duration in its largest unit, rounded down.
fn short_duration(seconds: u64) -> String {
    match seconds {
        ..120 => format!("{seconds}s"),
        120..7200 => format!("{}m", seconds / 60),
        7200..172_800 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

fn size(bytes: u64) -> String {
    bytes_size(i64::try_from(bytes).unwrap_or(i64::MAX))
}

/// `asleep for 3h`.
pub fn sleep_state(sleep: &Sleep) -> String {
    match sleep.phase {
        SleepPhase::Asleep if sleep.setback.is_none() => {
            return format!("asleep for {}", short_duration(sleep.seconds));
        }
        SleepPhase::Asleep | SleepPhase::Refused => "could not wake",
        SleepPhase::Awake => "awake",
        SleepPhase::Closing => "falling asleep",
        SleepPhase::Queued => "waiting to wake",
        SleepPhase::Waking => "waking",
    }
    .to_owned()
}

/// The state, with its cause.
pub fn sleep_status(sleep: &Sleep) -> String {
    match &sleep.setback {
        Some(setback) => format!("{}: {setback}", sleep_state(sleep)),
        None => sleep_state(sleep),
    }
}

/// The lines of `why`.
pub(super) fn sleep_lines(sleep: &Sleep) -> String {
    let outlook = match (sleep.phase.is_stopped(), sleep.needed_memory) {
        (true, 0) => "wakes when a client connects".to_owned(),
        (true, bytes) => format!(
            "wakes when a client connects, and then needs {}",
            size(bytes)
        ),
        (false, _) => format!(
            "falls asleep after {} without a connection",
            short_duration(sleep.after_seconds)
        ),
    };
    let obstacle = sleep
        .obstacle
        .as_ref()
        .map(|obstacle| format!(", but not while {obstacle}"))
        .unwrap_or_default();
    let client = sleep.last_client.as_deref().unwrap_or("none");
    let origin = sleep.last_client_origin.as_ref();
    let origin = origin.map(|text| format!(" ({text})")).unwrap_or_default();
    let evictions = match sleep.evictions {
        0 => String::new(),
        count => format!("evictions for lack of memory in the last 30 minutes: {count}\n"),
    };
    format!(
        "{}\n{} {outlook}{obstacle}; last client: {client}{origin}\n{evictions}",
        sleep_status(sleep),
        sleep.name
    )
}

/// The note below `stack ls`, if the size of a sleeping stack is known.
pub fn sleeping_memory(groups: &[Sleep]) -> Option<String> {
    let asleep = groups.iter().filter(|sleep| sleep.phase.is_stopped());
    let bytes = asleep
        .map(|sleep| sleep.needed_memory)
        .fold(0, u64::saturating_add);
    (bytes > 0).then(|| format!("The sleeping stacks would need {} of memory.", size(bytes)))
}
