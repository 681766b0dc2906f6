//! `ban ls`.

use jiff::Timestamp;
use orch_api_types::orch::Ban;

use crate::format::{Column, Listing, Row};
use crate::view::access::expiry;
use crate::view::volume::ago;

const BANS: Listing = Listing {
    columns: &[
        Column::new("Range", "RANGE"),
        Column::new("Banned", "BANNED"),
        Column::new("Expires", "EXPIRES"),
        Column::new("Reason", "REASON"),
        Column::new("Owners", "OWNERS"),
        Column::new("BannedAt", "BANNED AT"),
        Column::new("ExpiresAt", "EXPIRES AT"),
    ],
    table: "{{.Range}}\t{{.Banned}}\t{{.Expires}}\t{{.Reason}}\t{{.Owners}}",
    quiet: "{{.Range}}",
    raw: "range: {{.Range}}\nexpires: {{.Expires}}\n",
};

/// The columns of `ban ls`. The table has the owners only if they are in use.
pub fn ban_listing(bans: &[Ban]) -> Listing {
    let mut owners = bans.iter().flat_map(|ban| &ban.owners);
    let table = match owners.all(|owner| owner.name == "manual") {
        true => BANS.table.trim_end_matches("\t{{.Owners}}"),
        false => BANS.table,
    };
    Listing { table, ..BANS }
}

/// One row for each range, or for each one that `owner` has banned.
pub fn ban_rows(bans: Vec<Ban>, owner: Option<&str>, now: Timestamp) -> Vec<Row> {
    let row = |ban: Ban| {
        let names = Vec::from_iter(ban.owners.iter().map(|owner| owner.name.as_str())).join(", ");
        let (expires_at, reason) = match owner {
            Some(name) => {
                let own = ban.owners.into_iter().find(|owner| owner.name == name)?;
                (own.expires_at, own.reason)
            }
            None => (ban.expires_at, ban.reason),
        };
        let (banned, expires) = (
            ago(&ban.updated_at, now),
            expiry(expires_at.as_deref(), now),
        );
        Some(vec![
            ban.range,
            banned,
            expires,
            reason,
            names,
            ban.updated_at,
            expires_at.unwrap_or_default(),
        ])
    };
    bans.into_iter().filter_map(row).collect()
}
