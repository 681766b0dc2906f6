//! `address ls`.

use orch_api_types::orch::Address;

use crate::format::{Column, Listing, Row};

/// The columns of `address ls`.
pub const ADDRESSES: Listing = Listing {
    columns: &[
        Column::new("Address", "ADDRESS"),
        Column::new("Announce", "ANNOUNCE"),
        Column::new("Holder", "HOLDER"),
        Column::new("State", "STATE"),
        Column::new("Services", "SERVICES"),
        Column::new("Constraints", "CONSTRAINTS"),
        Column::new("Error", "ERROR"),
    ],
    table: "{{.Address}}\t{{.Announce}}\t{{.Holder}}\t{{.State}}\t{{.Services}}\t{{.Error}}",
    quiet: "{{.Address}}",
    raw: "address: {{.Address}}\nholder: {{.Holder}}\n",
};

/// One row for each floating IP.
pub fn address_rows(addresses: &[Address]) -> Vec<Row> {
    let row = |ip: &Address| {
        vec![
            ip.address.to_string(),
            ip.announce.clone(),
            ip.holders.join(", "),
            ip.state.clone(),
            ip.services.join(", "),
            ip.constraints.join(", "),
            ip.problem.clone(),
        ]
    };
    addresses.iter().map(row).collect()
}
