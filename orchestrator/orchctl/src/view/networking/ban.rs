//! `ban ls`.

use jiff::Timestamp;
use orch_api_types::orch::Ban;

use crate::format::{Column, Listing, Row};
use crate::view::access::expiry;
use crate::view::volume::ago;

/// The columns of `ban ls`.
pub const BANS: Listing = Listing {
    columns: &[
        Column::new("Range", "RANGE"),
        Column::new("Banned", "BANNED"),
        Column::new("Expires", "EXPIRES"),
        Column::new("Reason", "REASON"),
    ],
    table: "{{.Range}}\t{{.Banned}}\t{{.Expires}}\t{{.Reason}}",
    quiet: "{{.Range}}",
    raw: "range: {{.Range}}\nexpires: {{.Expires}}\n",
};

/// One row for each ban.
pub fn ban_rows(bans: Vec<Ban>, now: Timestamp) -> Vec<Row> {
    let row = |ban: Ban| {
        let expires = expiry(ban.expires_at.as_deref(), now);
        vec![ban.range, ago(&ban.updated_at, now), expires, ban.reason]
    };
    bans.into_iter().map(row).collect()
}
