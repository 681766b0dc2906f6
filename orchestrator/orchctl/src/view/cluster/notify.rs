//! `notify ls`.

use jiff::Timestamp;
use orch_api_types::orch::Receiver;

use crate::format::{Column, Listing, Row};
use crate::view::volume::ago;

/// The columns of `notify ls`.
pub const RECEIVERS: Listing = Listing {
    columns: &[
        Column::new("Name", "NAME"),
        Column::new("Format", "FORMAT"),
        Column::new("Host", "HOST"),
        Column::new("Problems", "PROBLEMS"),
        Column::new("LastMessage", "LAST MESSAGE"),
        Column::new("LastMessageAt", "LAST MESSAGE AT"),
        Column::new("Error", "ERROR"),
    ],
    table: "{{.Name}}\t{{.Format}}\t{{.Host}}\t{{.Problems}}\t{{.LastMessage}}\t{{.Error}}",
    quiet: "{{.Name}}",
    raw: "name: {{.Name}}\nformat: {{.Format}}\n",
};

/// One row for each receiver.
pub fn receiver_rows(receivers: &[Receiver], now: Timestamp) -> Vec<Row> {
    let row = |receiver: &Receiver| {
        let last = receiver.last_message_at.as_deref();
        vec![
            receiver.name.clone(),
            receiver.format.clone(),
            receiver.host.clone(),
            receiver.problems.to_string(),
            last.map(|time| ago(time, now)).unwrap_or_default(),
            last.unwrap_or_default().to_owned(),
            receiver.error.clone(),
        ]
    };
    receivers.iter().map(row).collect()
}
