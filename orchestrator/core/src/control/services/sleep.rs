//! Begins the phases of sleep groups. [`crate::projects::sleep`] takes them further.

use crate::control::ControlError;
use crate::objects::options::endpoint::{has_traefik_label, keeps_traefik_off_tasks};
use crate::objects::options::sleep::AFTER;
use crate::objects::service::EndpointMode;
use crate::objects::{ServiceSpec, SleepGroup, SleepPhase};
use crate::store::Tx;
use crate::tasks::orchestrate::sleep_obstacle;

/// Begins a phase, or the same one again.
pub(crate) fn begin_phase(tx: &mut Tx<'_>, name: &str, phase: SleepPhase, setback: Option<String>) {
    let (name, since, epoch) = (name.to_owned(), tx.now(), tx.random() as u64);
    let known = tx.sleep_group(&name).map(|known| SleepGroup::clone(known));
    let known = known.unwrap_or_default();
    let woke_at = match phase {
        SleepPhase::Waking => Some(since),
        SleepPhase::Awake | SleepPhase::Closing => known.woke_at,
        SleepPhase::Asleep | SleepPhase::Queued | SleepPhase::Refused => None,
    };
    tx.put(SleepGroup {
        name,
        phase,
        since,
        epoch,
        setback,
        woke_at,
        ..known
    });
}

/// Lets a group fall asleep, beginning with `next`. Only Closing spares its outside connections.
pub(crate) fn sleep(tx: &mut Tx<'_>, name: &String, next: SleepPhase) -> Result<(), ControlError> {
    let phase = phase_of(tx, name)?;
    if phase.is_stopped() || phase == next {
        return Ok(());
    }
    if let Some(obstacle) = sleep_obstacle(tx, name) {
        let message = format!("{name} cannot fall asleep: {obstacle}");
        return Err(ControlError::FailedPrecondition(message));
    }
    begin_phase(tx, name, next, None);
    Ok(())
}

/// Wakes a group. If it is awake, its idle time begins again.
pub(crate) fn wake(tx: &mut Tx<'_>, name: &String) -> Result<(), ControlError> {
    let notices = tx
        .sleepers(name)
        .map(|service| crate::control::membership::rehearsal::stopped_notice(tx, &service.spec));
    if let Some(notice) = Option::<Vec<_>>::from_iter(notices).and_then(|mut all| all.pop()) {
        return Err(ControlError::FailedPrecondition(notice));
    }
    let next = match phase_of(tx, name)? {
        SleepPhase::Awake | SleepPhase::Closing => SleepPhase::Awake,
        SleepPhase::Asleep | SleepPhase::Refused => SleepPhase::Queued,
        SleepPhase::Queued | SleepPhase::Waking => return Ok(()),
    };
    begin_phase(tx, name, next, None);
    Ok(())
}

fn phase_of(tx: &Tx<'_>, name: &String) -> Result<SleepPhase, ControlError> {
    let member = tx.sleepers(name).next().ok_or_else(|| {
        ControlError::FailedPrecondition(format!(
            "no service of {name} has the label {AFTER}: deploy it with --sleep-after"
        ))
    })?;
    Ok(tx.sleep_phase(member))
}

/// Connections to task addresses have no flows, so nodes neither see nor hold them.
pub(crate) fn warning(spec: &ServiceSpec) -> Option<String> {
    spec.sleep_group()?;
    let (clients, fix) = if spec.endpoint.mode == EndpointMode::DnsRoundRobin {
        ("DNS round robin", "use --endpoint-mode vip")
    } else if has_traefik_label(&spec.labels) && !keeps_traefik_off_tasks(&spec.labels) {
        ("Traefik", "add the label traefik.swarm.lbswarm=true")
    } else {
        return None;
    };
    Some(format!(
        "{clients} bypasses the virtual IP of service {}, so its connections neither wake the \
         service nor keep it awake: {fix}",
        spec.name
    ))
}
