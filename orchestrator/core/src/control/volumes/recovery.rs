//! The checks and warnings of a service that asks for automatic recovery.

use std::time::Duration;

use crate::control::membership::manager::wanted_members;
use crate::objects::ServiceSpec;
use crate::objects::options::volumes::{
    BACKUP, CONSISTENCY, Consistency, RECOVER_AFTER, RECOVER_MAX_LOSS, Recover,
};
use crate::store::State;

/// Why a service cannot have automatic recovery. Managers are counted only when it is turned on, so
/// that a demotion blocks no other change.
pub(crate) fn refusal(
    state: &State,
    old: Option<&ServiceSpec>,
    spec: &ServiceSpec,
) -> Option<String> {
    let options = &spec.options().volumes;
    let Some(Recover { max_loss, after }) = options.recover else {
        let is_partial = spec.labels.contains_key(RECOVER_AFTER);
        return is_partial.then(|| format!("label {RECOVER_AFTER} needs {RECOVER_MAX_LOSS}"));
    };
    let is_new = old.is_none_or(|old| old.options().volumes.recover.is_none());
    let managers = wanted_members(state).len();
    let reason = if let Some(part) = spec.fencing_obstacle() {
        format!("cannot be used with {part}: a lease could not keep a replaced task from writing")
    } else if options.schedule.is_none() {
        format!("needs a backup schedule in {BACKUP}")
    } else if max_loss <= after {
        format!(
            "must be longer than {RECOVER_AFTER} ({after:?}), because a node that is cut off \
             takes writes for that long"
        )
    } else if is_new && managers < Recover::MIN_MANAGERS {
        format!(
            "needs at least three managers, and this cluster has {managers}: add some with \
             \"orchctl node promote\""
        )
    } else {
        return None;
    };
    Some(format!("label {RECOVER_MAX_LOSS} {reason}"))
}

pub(crate) fn warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let options = &spec.options().volumes;
    let Some(Recover { max_loss, after }) = options.recover else {
        return Vec::new();
    };
    let mut warnings = vec![format!(
        "automatic recovery can lose {max_loss:?} of acknowledged writes. This service's tasks, \
         and those that share its volumes or placement group, go silent within {after:?} without \
         a quorum or a running, unlocked orchd on their node. A paused VM may write late"
    )];
    if let Some(gap) = longest_gap(state, spec).filter(|gap| *gap + after >= max_loss) {
        warnings.push(format!(
            "the last backup will at times be too old for an automatic recovery: back up more \
             often, or raise {RECOVER_MAX_LOSS} above {:?}",
            gap + after
        ));
    }
    if matches!(
        options.method.consistency,
        Consistency::Hook | Consistency::None
    ) {
        warnings.push(format!(
            "automatic recovery loads no dump, and starts tasks on files that were read while \
             they changed: prefer {CONSISTENCY}=pause"
        ));
    }
    warnings
}

/// The longest time between two backups, in a sample of the schedule.
fn longest_gap(state: &State, spec: &ServiceSpec) -> Option<Duration> {
    const SAMPLE: usize = 300;
    let (schedule, cluster) = (spec.options().volumes.schedule.as_ref()?, state.cluster()?);
    let next = |time: &_| schedule.after(*time, &cluster.spec.options().cron_zone);
    let times = std::iter::successors(next(&cluster.meta.created_at), next);
    let times = Vec::from_iter(times.take(SAMPLE));
    times.windows(2).map(|pair| pair[1].since(pair[0])).max()
}
