//! Checks of the work that the leader begins by itself: scheduled runs, and moves of rebalancing.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_core::base::ids::ServiceId;
use orch_core::base::time::Timestamp;
use orch_core::objects::{Move, Service};
use orch_core::store::State;

use super::user::options::PERIOD;
use super::{Check, Violation, ensure, memory};

/// Largest allowed number of moves of a service's tasks in one rebalancing. A service has up to
/// five tasks, and faults may crowd them on few nodes again meanwhile.
const MOST_MOVES: u64 = 20;
/// If the leader's clock goes back by more than this, a job's schedule continues from the new time,
/// so the job may run again for a time that already had a run.
const CORRECTION: Duration = Duration::from_secs(3 * 3600);

/// The scheduled runs and the moves of tasks in the raft log so far.
#[derive(Debug, Default)]
pub(super) struct Clockwork {
    /// For each job, the time of its last run or of its creation, divided by [`PERIOD`]. The next
    /// run must be later.
    runs: BTreeMap<ServiceId, u128>,
    /// The number of moves so far of each service that is being rebalanced.
    moves: BTreeMap<ServiceId, u64>,
}

/// The move of one of the service's tasks that a rebalancing has begun and not yet ended.
pub(super) fn moving(service: &Service) -> Option<&Move> {
    service.balance.as_ref()?.moving.as_ref()
}

impl Clockwork {
    /// Checks an entry of the log, by the states before and after it.
    pub(super) fn check(&mut self, before: &State, after: &State) -> Result<(), Violation> {
        for service in after.services() {
            let old = before.service(&service.id).map(AsRef::as_ref);
            self.run_starts_once(old, service)?;
            self.rebalancing_ends(old, service)?;
            if let Some(old) = old {
                memory::relief_moves_a_slot_once(after, old, service)?;
            }
        }
        let moves = after.services().filter_map(|s| moving(s)).count();
        ensure!(
            Check::OneMoveAtATime.given(moves > 0),
            moves <= 1,
            "{moves} moves are under way"
        );
        Ok(())
    }

    /// Checks that each run of a scheduled job is for a later time than the run before, or than the
    /// job's creation. If the clock goes back by more than `CORRECTION`, times may repeat.
    fn run_starts_once(&mut self, old: Option<&Service>, new: &Service) -> Result<(), Violation> {
        let Some(runs) = &new.runs else {
            return Ok(());
        };
        let time = |at: Timestamp| u128::from(at.as_nanos()) / PERIOD.as_nanos();
        let last = self.runs.entry(new.id.clone());
        let last = last.or_insert(time(new.meta.created_at));
        let known = old.and_then(|old| old.runs.as_ref());
        if known.is_some_and(|known| known.handled.since(runs.handled) > CORRECTION) {
            *last = time(runs.handled);
        }
        let start = |service: &Service| Some(service.job.as_ref()?.started_at);
        if let Some(at) = start(new).filter(|at| old.and_then(start) != Some(*at)) {
            ensure!(
                Check::RunStartsOnce,
                time(at) > *last,
                "a past time gets a run: {new:#?}"
            );
            *last = time(at);
        }
        Ok(())
    }

    /// Checks that one rebalancing makes at most `MOST_MOVES` moves of a service's tasks. The
    /// module `finally` checks that the last move ends.
    fn rebalancing_ends(&mut self, old: Option<&Service>, new: &Service) -> Result<(), Violation> {
        if !new.balance.as_ref().is_some_and(|balance| balance.is_asked) {
            self.moves.remove(&new.id);
        } else if moving(new).is_some() && moving(new) != old.and_then(moving) {
            let moves = self.moves.entry(new.id.clone()).or_default();
            *moves += 1;
            ensure!(
                Check::MovesAreBounded,
                *moves <= MOST_MOVES,
                "a rebalancing makes {moves} moves: {new:#?}"
            );
        }
        Ok(())
    }
}
