//! The leader's metrics of floating IPs.

use orch_core::networking::floating::is_available;
use orch_core::objects::FloatingIp;
use orch_core::store::State;

use super::sheet::{Sheet, label};
use crate::convert::address::holders;

pub fn describe(state: &State, sheet: &mut Sheet) {
    let address = |ip: &FloatingIp| label("address", ip.address.to_string());
    let available = state
        .floating_ips()
        .map(|ip| (address(ip), u64::from(is_available(state, ip))));
    sheet.gauge(
        "orchd_floating_ip_available",
        "Whether a node announces a floating IP.",
        available,
    );
    let held = state.floating_ips().flat_map(|ip| {
        let nodes = holders(state, ip).into_iter();
        nodes.map(|node| ([address(ip), label("node", node)].concat(), 1))
    });
    let held = sheet.bounded("holders of floating IPs", held);
    sheet.gauge(
        "orchd_floating_ip_holder",
        "The nodes that hold a floating IP.",
        held,
    );
}
