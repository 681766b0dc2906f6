//! What all benchmarks in a lab share: the rounds, the orchestrators to compare, and final checks.

use std::collections::BTreeSet;

use anyhow::Result;
use orch_lab::lab::Lab;
use orch_lab::lab::wiring::congestion;
use orch_lab::releases::Optimised;

use super::swarm::Kind;

/// One run of a benchmark.
#[derive(Debug, Default)]
pub struct Run {
    pub rounds: u32,
    /// The value of `--only`.
    pub only: Option<String>,
    /// The build of `--against`.
    pub earlier: Option<Optimised>,
    /// The TCP congestion control algorithms that were found in the run's labs.
    pub algorithms: BTreeSet<String>,
    /// Why a lab did not end cleanly. It fails the run once the results are written.
    pub failure: Option<anyhow::Error>,
}

impl Run {
    /// The numbers of the rounds, from 1. Announces each.
    pub fn each_round(&self) -> impl Iterator<Item = u32> + use<> {
        let rounds = self.rounds;
        (1..=rounds).inspect(move |round| println!("bench: round {round} of {rounds}"))
    }

    /// orchd, the earlier commit if there is one, and Docker Swarm.
    pub fn orchestrators(&self) -> Vec<Kind> {
        let earlier = self.earlier.clone().map(Kind::Earlier);
        [Kind::Orchd]
            .into_iter()
            .chain(earlier)
            .chain([Kind::Docker])
            .collect()
    }

    /// Notes the congestion control that a lab has used, and removes the lab.
    pub fn end(&mut self, lab: Lab) -> Result<()> {
        self.algorithms.extend(congestion::in_use(lab.hosts())?);
        if let Err(error) = lab.down() {
            self.failure.get_or_insert(error);
        }
        Ok(())
    }
}
