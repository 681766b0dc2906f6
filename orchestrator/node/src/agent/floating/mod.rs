//! Reports to the leader whether this node can hold each floating IP, and does. For addresses with
//! `--announce hook`, also runs the hook.

mod hook;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use orch_core::cluster::dispatch::Assignment;
use orch_core::networking::network::Announce;
use orch_core::objects::floating::{AddressReports, Obstacle};
use orchd_link::ManagerClient;
use orchd_loops::round;
use tokio::sync::watch;

use crate::netplane::NetPlane;
use crate::options::Options;
use hook::{Hook, Outcomes};

/// Pause before a report that has failed is repeated.
const RETRY: Duration = Duration::from_secs(1);

/// Assignments as the leader sends them. The saved one is not among them: it may be outdated.
type Assignments = watch::Receiver<Option<Assignment>>;

/// Runs until the agent ends.
pub async fn keep(
    (plane, client, assignments): (NetPlane, ManagerClient, Assignments),
    node: IpAddr,
    options: Arc<Options>,
) {
    let outcomes = Outcomes::default();
    let hook = options.address_hook.clone().map(|path| Hook {
        path,
        timeout: options.address_hook_timeout,
        client: client.clone(),
        outcomes: outcomes.clone(),
    });
    tokio::select! {
        () = report(&plane, &client, &outcomes, hook.is_some()) => {}
        () = follow_session(&plane, &client) => {}
        () = run_hooks(hook.as_ref(), assignments, node) => {}
    }
}

async fn follow_session(plane: &NetPlane, client: &ManagerClient) {
    let mut connections = client.connections();
    loop {
        let has_session = connections.borrow_and_update().is_some();
        let sent = plane.look(move |plane| {
            plane.set_session(has_session);
            Ok(())
        });
        if round(sent).await.is_err() || connections.changed().await.is_err() {
            return;
        }
    }
}

async fn report(plane: &NetPlane, client: &ManagerClient, outcomes: &Outcomes, has_hook: bool) {
    let (mut of_plane, mut of_hook) = (plane.address_reports(), outcomes.subscribe());
    let mut connections = client.connections();
    // A cluster without floating IPs gets no reports.
    let mut known = Some(AddressReports::new());
    loop {
        let mut reports = of_plane.borrow_and_update().clone();
        for (address, report) in reports
            .iter_mut()
            .filter(|(_, it)| it.announce == Announce::Hook)
        {
            report.obstacle = (!has_hook).then_some(Obstacle::NoHook);
            if let Some(outcome) = of_hook.borrow().get(address) {
                (report.obstacle, report.claim) = (outcome.obstacle.clone(), outcome.claim.clone());
            }
        }
        if known.as_ref() != Some(&reports) {
            let sent = round(client.report_addresses(&reports)).await;
            known = sent.is_ok().then_some(reports);
        }
        tokio::select! {
            changed = of_plane.changed() => if changed.is_err() { return },
            Ok(()) = of_hook.changed() => {}
            // The cluster may have been restored.
            Ok(()) = connections.changed() => known = known.filter(AddressReports::is_empty),
            () = tokio::time::sleep(RETRY), if known.is_none() => {}
        }
    }
}

/// Keeps one run of the hook for each address that this node holds, and ends it with the epoch.
async fn run_hooks(hook: Option<&Hook>, mut assignments: Assignments, node: IpAddr) {
    let Some(hook) = hook else {
        return std::future::pending().await;
    };
    let mut runs = BTreeMap::new();
    loop {
        let held: Vec<(IpAddr, u32)> = {
            let assignment = assignments.borrow_and_update();
            let all = assignment.iter().flat_map(|of| &of.network.floating);
            let held =
                all.filter(|(_, ip)| ip.announce == Announce::Hook && ip.holders.contains(&node));
            held.map(|(address, ip)| (*address, ip.epoch)).collect()
        };
        runs.retain(|key, _| held.contains(key));
        for key in held {
            runs.entry(key).or_insert_with(|| hook.start(key));
        }
        if assignments.changed().await.is_err() {
            return;
        }
    }
}
