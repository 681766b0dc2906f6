//! `token ls`, `api status` and `audit`.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use orch_api_types::orch::{AuditRecord, RemoteApi, Token};
use orch_api_types::text::printable;

use crate::format::{Column, Listing, Row, human_duration};
use crate::view::schedule::local_time;
use crate::view::time::seconds_since;
use crate::view::volume::ago;

/// The columns of `token ls`.
pub const TOKENS: Listing = Listing {
    columns: &[
        Column::new("ID", "ID"),
        Column::new("Name", "NAME"),
        Column::new("Role", "ROLE"),
        Column::new("Stacks", "STACKS"),
        Column::new("Grants", "GRANTS"),
        Column::new("CreatedAt", "CREATED"),
        Column::new("Expires", "EXPIRES"),
        Column::new("LastUsed", "LAST USED"),
        Column::new("CreatedTimestamp", "CREATED AT"),
        Column::new("ExpiresAt", "EXPIRES AT"),
        Column::new("LastUsedAt", "LAST USED AT"),
    ],
    table: "{{.Name}}\t{{.Role}}\t{{.Stacks}}\t{{.Grants}}\t{{.Expires}}\t{{.LastUsed}}",
    quiet: "{{.Name}}",
    raw: "name: {{.Name}}\nrole: {{.Role}}\n",
};

/// The columns of `audit`.
pub const AUDIT: Listing = Listing {
    columns: &[
        Column::new("Time", "TIME"),
        Column::new("Timestamp", "TIMESTAMP"),
        Column::new("Node", "NODE"),
        Column::new("Caller", "CALLER"),
        Column::new("Source", "SOURCE"),
        Column::new("Role", "ROLE"),
        Column::new("Action", "ACTION"),
        Column::new("Object", "OBJECT"),
        Column::new("Result", "RESULT"),
        Column::new("Fields", "FIELDS"),
    ],
    table: "{{.Time}}\t{{.Node}}\t{{.Caller}}\t{{.Source}}\t{{.Action}}\t{{.Object}}\t{{.Result}}\t\
            {{.Fields}}",
    quiet: "{{.Action}}",
    raw: "time: {{.Timestamp}}\ncaller: {{.Caller}}\naction: {{.Action}}\nobject: {{.Object}}\n",
};

/// `in 5 minutes`, for a time in RFC 3339 or for none.
pub(in crate::view) fn expiry(end: Option<&str>, now: Timestamp) -> String {
    match end.map(|end| -seconds_since(end, now)) {
        None => "never".to_owned(),
        Some(..=0) => "expired".to_owned(),
        Some(left) => format!("in {}", human_duration(left).to_lowercase()),
    }
}

/// One row for each token.
pub fn token_rows(tokens: &[Token], now: Timestamp) -> Vec<Row> {
    let row = |token: &Token| {
        let rights = &token.rights;
        let grants = [
            ("network", &rights.networks),
            ("port", &rights.ports),
            ("secret", &rights.secrets),
            ("config", &rights.configs),
            ("image", &rights.images),
            ("hostname", &rights.hosts),
            ("data-from", &rights.data_from),
        ];
        let grants = grants
            .iter()
            .flat_map(|(kind, all)| all.iter().map(move |it| format!("{kind} {it}")))
            .chain(rights.traefik_labels.then(|| "traefik-labels".to_owned()))
            .chain(rights.logs.then(|| "logs".to_owned()));
        vec![
            token.id.clone(),
            token.name.clone(),
            rights.role.clone(),
            Some(rights.stacks.join(", "))
                .filter(|it| !it.is_empty())
                .unwrap_or_else(|| "all".to_owned()),
            Vec::from_iter(grants).join(", "),
            ago(&token.created_at, now),
            expiry(token.expires_at.as_deref(), now),
            token
                .last_used_at
                .as_ref()
                .map_or("never".to_owned(), |time| ago(time, now)),
            token.created_at.clone(),
            token.expires_at.clone().unwrap_or_default(),
            token.last_used_at.clone().unwrap_or_default(),
        ]
    };
    tokens.iter().map(row).collect()
}

/// A record as a row. Strangers choose some of its texts, so control characters are escaped.
pub fn audit_row(record: &AuditRecord) -> Row {
    let texts = [
        &local_time(&record.time, &TimeZone::system()),
        &record.time,
        &record.node,
        &record.caller,
        &record.source,
        &record.role,
        &record.action,
        &record.object,
        &record.result,
        &record.fields.join(", "),
    ];
    texts.map(|text| printable(text)).into()
}

/// Where the managers listen.
pub fn remote_api(api: &RemoteApi) -> String {
    if !api.enabled {
        return "The API over TLS is disabled.\n".to_owned();
    }
    let listening = api
        .managers
        .iter()
        .filter(|manager| manager.error.is_empty());
    let managers: String = listening
        .map(|it| format!("  {} ({})\n", it.host, it.node))
        .collect();
    let names = match api.names.is_empty() {
        true => String::new(),
        false => format!("Names: {}\n", api.names.join(", ")),
    };
    format!(
        "The API over TLS is enabled on port {}:\n{managers}{names}",
        api.port
    )
}
