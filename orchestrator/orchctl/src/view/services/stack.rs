//! `stack ls`.

use std::collections::BTreeMap;

use crate::format::{Column, Listing, Row};
use crate::view::natural_order;

/// The columns of `stack ls`.
pub const STACKS: Listing = Listing {
    columns: &[
        Column::new("Name", "NAME"),
        Column::new("Services", "SERVICES"),
    ],
    table: "{{.Name}}\t{{.Services}}",
    quiet: "{{.Name}}",
    raw: "name: {{.Name}}\n",
};

/// One row per stack by name, with the number of its services.
pub fn stack_rows(stacks: &BTreeMap<String, usize>) -> Vec<Row> {
    let mut rows: Vec<Row> = stacks
        .iter()
        .map(|(name, services)| vec![name.clone(), services.to_string()])
        .collect();
    rows.sort_by(|a, b| natural_order(&a[0], &b[0]));
    rows
}
