//! Ends the minute in which a new task of a stack that can sleep is the OOM killer's first choice.

use std::fs;
use std::path::Path;
use std::time::Duration;

/// Afterwards, the leader knows the task's size.
pub(crate) const PERIOD: Duration = Duration::from_secs(60);

/// Gives these processes the usual score, unless they have chosen one. Returns whether none had
/// the score `high`. Otherwise one may have passed that on to a child meanwhile.
pub(crate) fn end(proc: &Path, pids: &[u64], high: i64) -> bool {
    let mut has_ended = true;
    for pid in pids {
        let file = proc.join(format!("{pid}/oom_score_adj"));
        // A process can exit at any time.
        if fs::read_to_string(&file).is_ok_and(|score| score.trim().parse() == Ok(high))
            && fs::write(&file, "0").is_ok()
        {
            has_ended = false;
        }
    }
    has_ended
}
