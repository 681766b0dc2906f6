//! Probes the names of issued certificates. [`orch_core::networking::http::names`] judges the
//! results.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use orch_core::networking::http::names;
use orch_core::objects::HostName;
use orch_core::objects::http::certificate::NameCheck;
use orch_core::store::State;
use orchd_cluster::manager::ManagerHandle;
use orchd_loops::{round, tick};

use crate::probe::look;

const PERIOD: Duration = Duration::from_mins(1);
/// Each DNS query takes a thread.
const PARALLEL: usize = 8;

/// Runs until the manager stops.
pub async fn watch(manager: ManagerHandle) {
    manager.while_leading(|| lead(&manager)).await;
}

async fn lead(manager: &ManagerHandle) {
    let mut suspects = BTreeSet::new();
    loop {
        tick::wait(PERIOD).await;
        let mut changes = probe(&manager.state()).await;
        // One lost DNS query is not a fault.
        let failed = changes.iter().filter(|(_, check)| check.fault.is_some());
        let failed = BTreeSet::from_iter(failed.map(|(name, _)| name.clone()));
        changes.retain(|name, check| check.fault.is_none() || suspects.contains(name));
        suspects = failed;
        for (name, check) in changes {
            let written = manager.write(move |tx| {
                names::record(tx, &name, check);
                Ok(())
            });
            if let Err(error) = round(written).await {
                tracing::debug!(%error, "cannot record where a host name leads; will retry");
                break;
            }
        }
    }
}

async fn probe(state: &State) -> BTreeMap<HostName, NameCheck> {
    let mut changes = BTreeMap::new();
    let Some(account) = state.http().and_then(|http| http.account.as_ref()) else {
        return changes;
    };
    for batch in names::watched(state).chunks(PARALLEL) {
        let probes = Vec::from_iter(
            batch
                .iter()
                .map(|certificate| look(certificate.name.as_str(), &account.thumbprint)),
        );
        for (certificate, found) in batch.iter().zip(round(join_all(probes)).await) {
            if let Some(check) = names::change(certificate, found) {
                changes.insert(certificate.name.clone(), check);
            }
        }
    }
    changes
}
