//! Gets and renews the certificates of the HTTP proxy, while this manager leads.
//!
//! [`orch_core::networking::http::renewal`] decides what is due. Each job commits its progress, so
//! it can be dropped at any point, and continued by the next leader.
//!
//! | Module | Subject |
//! |---|---|
//! | `worker` | what a job can use, and how it fails |
//! | `local` | certificates from secrets and from the cluster's own CAs |
//! | `account`, `order` | ACME |
//! | `client` | HTTPS to the CA |
//! | `probe`, `names` | whether a name leads to the proxy, before an order and between orders |

mod account;
mod client;
mod local;
pub mod names;
mod order;
mod probe;
mod worker;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use orch_core::networking::http::certificates::Upkeep;
use orch_core::networking::http::renewal::{self, Action, Job, Progress};
use orch_core::objects::HostName;
use orch_core::objects::http::certificate::Source;
use orch_core::store::State;
use orchd_cluster::manager::{ManagerHandle, now};
use orchd_loops::{Round, long_round, observe, round};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use worker::{Shared, Worker};

/// Jobs are due by the wall clock, which may be set meanwhile.
const LONGEST_SLEEP: Duration = Duration::from_secs(600);
/// The pause after a write that has failed, or a job that has panicked.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Runs until the manager stops.
pub async fn keep(manager: ManagerHandle, dns_hook: Option<PathBuf>) {
    let shared = Arc::new(Shared::new(manager, dns_hook));
    shared.manager.while_leading(|| lead(&shared)).await;
}

/// Returns when the manager has stopped. Dropping it ends all jobs.
async fn lead(shared: &Arc<Shared>) {
    let (mut states, mut jobs) = (shared.manager.watch(), Jobs::default());
    loop {
        let round = Round::begin();
        let mut seen = shared.manager.state();
        if !Upkeep::of(&seen, now()).is_empty() {
            let written = shared.manager.write(|tx| {
                Upkeep::apply(tx);
                Ok(())
            });
            if written.await.is_err() {
                sleep(RETRY_PAUSE).await;
            }
            continue;
        }
        let pause = jobs.follow(shared, &seen);
        let pause = Upkeep::due(&seen).map_or(pause, |due| pause.min(due.since(now())));
        drop(round);
        let is_relevant = |state: &State| {
            let before = std::mem::replace(&mut seen, state.clone());
            orch_core::networking::http::has_changed(&before, state)
                || state.changed_files(&before).next().is_some()
        };
        let changed = async { states.wait_for(is_relevant).await.is_ok() };
        tokio::select! {
            is_running = changed => if !is_running { return },
            () = jobs.next_end() => {}
            () = sleep(pause) => {}
        }
    }
}

/// The jobs in progress, one at most for each certificate.
#[derive(Default)]
struct Jobs {
    tasks: JoinSet<()>,
    running: BTreeMap<HostName, (Job, AbortHandle)>,
}

impl Jobs {
    /// Runs exactly the jobs that are due. Returns the time until the next one.
    fn follow(&mut self, shared: &Arc<Shared>, state: &State) -> Duration {
        let (now, mut pause) = (now(), LONGEST_SLEEP);
        let mut obsolete = std::mem::take(&mut self.running);
        for (time, job) in renewal::schedule(state, now) {
            if time > now {
                pause = pause.min(time.since(now));
            } else if obsolete
                .get(&job.name)
                .is_some_and(|(known, _)| *known == job)
            {
                self.running.extend(obsolete.remove_entry(&job.name));
            } else {
                let worker = Worker {
                    shared: Arc::clone(shared),
                    job: job.clone(),
                };
                // An order waits for its name to resolve, and for its turn.
                let working = observe("certificate orders", long_round(work(worker)));
                let task = self.tasks.spawn(working);
                self.running.insert(job.name.clone(), (job, task));
            }
        }
        obsolete.values().for_each(|(_, task)| task.abort());
        pause
    }

    /// A job is forgotten only here, so that the state which is read next has its result.
    async fn next_end(&mut self) {
        let Some(ended) = self.tasks.join_next().await else {
            return std::future::pending().await;
        };
        self.running.retain(|_, (_, task)| !task.is_finished());
        if ended.is_err_and(|error| error.is_panic()) {
            sleep(RETRY_PAUSE).await;
        }
    }
}

async fn work(worker: Worker) {
    let result = match (worker.job.action, &worker.job.source) {
        (Action::CheckRenewal, _) => Ok(account::advice(&worker).await),
        (Action::Issue, Source::Acme(_)) => order::issue(&worker).await.map(Progress::Issued),
        (Action::Issue, Source::Cluster) => local::sign(&worker).await.map(Progress::Issued),
        (Action::Issue, Source::Secret(id)) => local::read(&worker, id).map(Progress::Issued),
    };
    let progress =
        result.unwrap_or_else(|failure| Progress::Failed(failure.setback, failure.message));
    if round(worker.record(progress)).await.is_err() {
        sleep(RETRY_PAUSE).await;
    }
}
