//! Ends the minute in which a new task of a stack that can sleep is the OOM killer's first choice.

use std::fs;
use std::path::Path;
use std::time::Duration;

use orch_core::objects::Task;

/// Afterwards, the leader knows the task's size.
pub(crate) const PERIOD: Duration = Duration::from_secs(60);

/// Gives these processes a score, unless they have chosen one. Returns whether none had to change.
/// Otherwise one may have passed its former score on to a child meanwhile.
pub(crate) fn set_score(proc: &Path, pids: &[u64], wanted: i64) -> bool {
    let is_former = |score: i64| score != wanted && Task::PROBATION_SCORES.contains(&score);
    let mut has_ended = true;
    for pid in pids {
        let file = proc.join(format!("{pid}/oom_score_adj"));
        // A process can exit at any time.
        if fs::read_to_string(&file).is_ok_and(|score| score.trim().parse().is_ok_and(is_former))
            && fs::write(&file, wanted.to_string()).is_ok()
        {
            has_ended = false;
        }
    }
    has_ended
}
