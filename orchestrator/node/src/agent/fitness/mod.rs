//! Checks whether this node can work, and reports that to the leader.
//!
//! The engine, the disks and the tunnels are probed independently, because a probe may never
//! return. [`orch_core::cluster::fitness::report_fitness`] draws the conclusions.

mod check;
mod disk;
mod engine;
mod tunnel;

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use orch_core::cluster::fitness::FitnessReport;
use orch_core::objects::node::StorageFault;
use orchd_link::ManagerClient;
use orchd_link::reported::Reported;
use orchd_loops::{Loops, Periodic};
use tokio::sync::watch;

use crate::engine::Engine;
use crate::netplane::NetPlane;
use crate::options::Options;
use crate::{loop_faults, usage};
use check::{Check, STEP};

pub use check::Status;
pub use disk::disk_fault;
pub use engine::EngineInfo;

const REPORT_LOOP: &str = "fitness report";

/// Time after which a probe that has not returned is a fault: 200 ticks, but at least 10 s.
pub fn probe_timeout(options: &Options) -> Duration {
    (options.tick * 200).max(Duration::from_secs(10))
}

/// The results of the checks, for other parts of the agent.
pub struct Fitness {
    /// The worst status of engine and disks. It changes every second unless all of them pass.
    pub host: watch::Receiver<Status>,
    /// The engine's latest description of its host.
    pub info: watch::Receiver<Option<EngineInfo>>,
}

/// Starts the checks of the node whose tunnels end at `address`.
pub(super) fn monitor(
    loops: &mut Loops,
    options: &Options,
    address: IpAddr,
    plane: &NetPlane,
    client: &ManagerClient,
) -> Fitness {
    let timeout = probe_timeout(options);
    let [ping, state_disk, engine_disk, tunnels, own_address] = [timeout; 5].map(Check::new);
    // The engine runs programs for its description, which takes long on a busy host.
    let describe = Check::new(2 * timeout);
    // Disks come first, because a stalled one may be why the engine hangs.
    let checks = [&state_disk, &engine_disk, &ping, &describe].map(Check::subscribe);
    let (worst, host) = watch::channel(Status::Unknown);
    loops.repeat("host status", Summary { checks, worst });
    let report = Report {
        statuses: [host.clone(), own_address.subscribe(), tunnels.subscribe()],
        engine_disk: engine_disk.subscribe(),
        reported: client.reported(),
        client: client.clone(),
        logged: None,
    };
    loops.repeat(REPORT_LOOP, report);
    let fallback = FallbackReport {
        client: client.clone(),
    };
    loops.repeat("fallback fitness report", fallback);

    let (described, info) = watch::channel(None);
    let engine = Engine::new(&options.engine_socket);
    let handles = (engine, ping, describe, described);
    loops.keep("engine probe", handles, |(engine, ping, describe, info)| {
        engine::watch(engine, ping, describe, info)
    });
    let handles = (state_disk, options.state_dir.clone());
    loops.keep("state disk probe", handles, |(check, directory)| {
        disk::watch(check, move || Some(directory.clone()))
    });
    loops.keep(
        "engine disk probe",
        (engine_disk, info.clone()),
        |(check, info)| disk::watch(check, move || data_root(&info)),
    );
    let handles = (plane.clone(), client.clone(), tunnels, own_address);
    loops.keep(
        "tunnel probe",
        handles,
        move |(plane, client, tunnels, own_address)| {
            tunnel::watch(plane, client, address, tunnels, own_address)
        },
    );
    Fitness { host, info }
}

/// The engine's data root, once it has described itself.
pub(super) fn data_root(info: &watch::Receiver<Option<EngineInfo>>) -> Option<PathBuf> {
    info.borrow().as_ref()?.1.first().cloned()
}

/// Combines the checks of engine and disks.
struct Summary {
    checks: [watch::Receiver<Status>; 4],
    worst: watch::Sender<Status>,
}

impl Periodic for Summary {
    const PERIOD: Duration = STEP;

    async fn round(&mut self) {
        let statuses = self.checks.iter().map(|check| check.borrow().clone());
        let status = statuses.fold(Status::Passing, Status::or_worse);
        if status != Status::Passing || *self.worst.borrow() != status {
            self.worst.send_replace(status);
        }
    }
}

/// Tells the leader.
struct Report {
    /// Of the host, its address and its tunnels.
    statuses: [watch::Receiver<Status>; 3],
    engine_disk: watch::Receiver<Status>,
    reported: Reported<FitnessReport>,
    client: ManagerClient,
    logged: Option<String>,
}

impl Periodic for Report {
    const PERIOD: Duration = STEP;

    async fn round(&mut self) {
        let statuses = self.statuses.each_ref();
        let [host, address, tunnels] = statuses.map(|status| status.borrow().clone());
        let storage = storage_fault(&host, &self.engine_disk.borrow());
        let internal = loop_faults::host_fault(&orchd_loops::statuses());
        let host = host.or_worse(internal.map_or(Status::Passing, Status::Failing));
        let Some(report) = conclusion(host.or_worse(address), tunnels) else {
            return;
        };
        let report = FitnessReport { storage, ..report };
        let cause = report.fault.as_ref().map(|fault| fault.cause.clone());
        match &cause {
            _ if cause == self.logged => {}
            Some(cause) => tracing::warn!(cause, "this node cannot run new tasks"),
            None => tracing::info!("this node can run new tasks again"),
        }
        self.logged = cause;
        let client = &self.client;
        let send = async |report: &FitnessReport| client.report_fitness(report).await;
        self.reported
            .send("this node's fitness", report, send)
            .await;
    }

    /// [`Summary`] has the same tick, so its result could otherwise wait for a whole step.
    async fn woken(&mut self) {
        let [host, ..] = &mut self.statuses;
        if host.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

/// Tells the leader that [`Report`] or the usage report fails, which they cannot do themselves.
struct FallbackReport {
    client: ManagerClient,
}

impl Periodic for FallbackReport {
    const PERIOD: Duration = Duration::from_secs(10);

    async fn round(&mut self) {
        let mut own = orchd_loops::statuses();
        usage::report_own_failure(&own, &self.client).await;
        own.retain(|name, _| *name == REPORT_LOOP);
        let Some(fault) = loop_faults::host_fault(&own) else {
            return;
        };
        let report = FitnessReport {
            fault: Some(fault),
            ..FitnessReport::default()
        };
        if let Err(error) = self.client.report_fitness(&report).await {
            tracing::debug!(%error, "cannot report this node's fitness");
        }
    }
}

fn storage_fault(host: &Status, engine_disk: &Status) -> Option<StorageFault> {
    match (host, engine_disk) {
        (Status::Failing(_), Status::Failing(_)) => Some(StorageFault::Disk),
        (Status::Failing(_), Status::Passing | Status::Unknown) => Some(StorageFault::Engine),
        (Status::Passing | Status::Unknown, _) => None,
    }
}

/// `None` while there is doubt: a restarted orchd must not clear a fault that still lasts.
fn conclusion(host: Status, tunnels: Status) -> Option<FitnessReport> {
    let is_certain = host.clone().or_worse(tunnels.clone()) != Status::Unknown;
    (is_certain && host != Status::Unknown).then(|| FitnessReport {
        fault: host.fault(),
        isolated_for: tunnels.fault().map(|fault| fault.age),
        storage: None,
    })
}

#[cfg(test)]
mod tests {
    use orch_core::cluster::fitness::HostFault;

    use super::*;

    #[test]
    fn doubt_clears_no_fault_and_hides_none_of_the_host() {
        use Status::{Failing, Passing, Unknown};
        let fault = HostFault {
            cause: "broken".to_owned(),
            age: STEP,
        };
        let failing = || Failing(fault.clone());
        for (host, tunnels, expected) in [
            (Passing, Passing, Some((false, false))),
            (Passing, failing(), Some((false, true))),
            (Passing, Unknown, None),
            (Unknown, Passing, None),
            (Unknown, failing(), None),
            (failing(), Unknown, Some((true, false))),
            (failing(), failing(), Some((true, true))),
        ] {
            let report = conclusion(host.clone(), tunnels.clone());
            let found =
                report.map(|report| (report.fault.is_some(), report.isolated_for.is_some()));
            assert_eq!(found, expected, "{host:?}, {tunnels:?}");
        }
    }
}
