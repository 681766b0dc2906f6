//! Random events about encrypted networks.

use proptest::prelude::*;
use proptest::sample::select;

use super::{NODES, nth};
use crate::control::{self, Switch};
use crate::objects::encryption::{EncryptionReport, Stage};
use crate::testing::fixture::Bench;
use crate::testing::fixture::encryption::{changing, faulty, tested};

/// An encrypted network that no service is on.
const UNUSED: &str = "encrypted";

/// Reports of a node with this key. Most are of working tunnels, because a network is switched on
/// only while all tunnels work.
const REPORTS: [fn(u8) -> Option<EncryptionReport>; 8] = [
    |key| Some(tested(key)),
    |key| Some(tested(key)),
    |key| Some(tested(key + 10)),
    |key| Some(tested(key + 20)),
    |key| Some(changing(key, key + 100, Stage::OfferingDetour)),
    |key| Some(changing(key, key + 100, Stage::LeavingMain)),
    |key| Some(faulty(key)),
    |_| None,
];

/// An event about encryption.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Event {
    /// The network [`UNUSED`] is created, or removed if it is there.
    Network,
    /// A user switches any network; its index is taken modulo the number of networks.
    Switch { network: usize, step: Switch },
    /// A node sends one of [`REPORTS`].
    Report { node: u8, report: usize },
}

pub(super) fn event() -> impl Strategy<Value = Event> {
    use Switch::{Cancel, Off, On, Prepare};
    let steps = select(vec![Prepare, Cancel, On, On, On, Off]);
    let reports = (0..NODES, 0..REPORTS.len());
    prop_oneof![
        1 => Just(Event::Network),
        5 => (0..100_usize, steps).prop_map(|(network, step)| Event::Switch { network, step }),
        3 => reports.prop_map(|(node, report)| Event::Report { node, report }),
    ]
}

/// Lets an event happen. A switch may be refused.
pub(super) fn happen(bench: &mut Bench, event: Event) {
    match event {
        Event::Network => {
            let known = bench.state.network_by_name(UNUSED).map(|n| n.id.clone());
            match known {
                Some(id) => bench.write(|tx| control::remove_network(tx, &id)).unwrap(),
                None => drop(bench.encrypted_network(UNUSED)),
            }
        }
        Event::Switch { network, step } => {
            let ids = bench.state.networks().map(|known| known.id.clone());
            let id = nth(ids, network).unwrap();
            bench.switch(&id, step).ok();
        }
        Event::Report { node, report } => {
            let report = REPORTS[report](node);
            bench.report_tunnel(node.into(), report).unwrap();
        }
    }
}
