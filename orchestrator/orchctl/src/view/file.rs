//! `secret ls` and `config ls`.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;

use super::{natural_order, seconds_since};
use crate::{
    format::{Column, Listing, Row, go_time, human_duration},
    model::StoredFile,
};

const COLUMNS: &[Column] = &[
    Column {
        field: "ID",
        header: "ID",
    },
    Column {
        field: "Name",
        header: "NAME",
    },
    Column {
        field: "CreatedAt",
        header: "CREATED",
    },
    Column {
        field: "UpdatedAt",
        header: "UPDATED",
    },
    Column {
        field: "Labels",
        header: "LABELS",
    },
    Column {
        field: "Driver",
        header: "DRIVER",
    },
];

const RAW: &str = "id: {{.ID}}\nname: {{.Name}}\n";

/// The columns of `secret ls`.
pub const SECRETS: Listing = Listing {
    columns: COLUMNS,
    table: "{{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.CreatedAt}}\t{{.UpdatedAt}}",
    quiet: "{{.ID}}",
    raw: RAW,
};

/// The columns of `config ls`.
pub const CONFIGS: Listing = Listing {
    // Only secrets have drivers.
    columns: COLUMNS.split_at(COLUMNS.len() - 1).0,
    table: "{{.ID}}\t{{.Name}}\t{{.CreatedAt}}\t{{.UpdatedAt}}",
    quiet: "{{.ID}}",
    raw: RAW,
};

/// One row per secret or config by name, with its labels.
pub fn file_rows(
    mut files: Vec<StoredFile>,
    now: Timestamp,
) -> Vec<(Row, BTreeMap<String, String>)> {
    files.sort_by(|a, b| natural_order(&a.spec.name, &b.spec.name));
    let ago = |time: &str| human_duration(seconds_since(time, now)) + " ago";
    let row = |file: StoredFile| {
        let labels = file.spec.labels.iter();
        let labels: Vec<String> = labels
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        let row = vec![
            file.id.clone(),
            file.spec.name.clone(),
            ago(&file.created_at),
            ago(&file.updated_at),
            labels.join(","),
            file.spec.driver.name.clone(),
        ];
        (row, file.spec.labels)
    };
    files.into_iter().map(row).collect()
}

/// `secret inspect --pretty`
pub fn secret_pretty(secret: &StoredFile) -> String {
    format!(
        "ID:              {}\nName:              {}\n{}Driver:            {}\n\
         Created at:        {}\nUpdated at:        {}",
        secret.id,
        secret.spec.name,
        label_lines(secret),
        secret.spec.driver.name,
        pretty_time(&secret.created_at),
        pretty_time(&secret.updated_at),
    )
}

/// `config inspect --pretty`, which also shows the content.
pub fn config_pretty(config: &StoredFile) -> Result<String> {
    let data = STANDARD.decode(&config.spec.data);
    let data = data.context("the daemon's copy of the config is not base64")?;
    Ok(format!(
        "ID:\t\t\t{}\nName:\t\t\t{}\n{}Created at:            \t{}\n\
         Updated at:            \t{}\nData:\n{}",
        config.id,
        config.spec.name,
        label_lines(config),
        pretty_time(&config.created_at),
        pretty_time(&config.updated_at),
        String::from_utf8_lossy(&data),
    ))
}

fn label_lines(file: &StoredFile) -> String {
    let label = |(key, value): (&String, &String)| match value.as_str() {
        "" => format!(" - {key}\n"),
        value => format!(" - {key}={value}\n"),
    };
    let lines: String = file.spec.labels.iter().map(label).collect();
    match lines.as_str() {
        "" => lines,
        _ => format!("Labels:\n{lines}"),
    }
}

/// docker writes these times in small letters.
fn pretty_time(time: &str) -> String {
    go_time(time).to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::decode;

    #[test]
    fn secrets_and_configs_are_shown_in_pretty_form() {
        let file: StoredFile = decode(
            r#"{"ID": "abc", "CreatedAt": "2026-01-01T00:00:00.5Z",
                "UpdatedAt": "2026-01-02T00:00:00Z",
                "Spec": {"Name": "s", "Labels": {"a": "1", "b": ""}, "Data": "aGVsbG8K"}}"#,
        )
        .unwrap();
        assert_eq!(
            secret_pretty(&file),
            "ID:              abc\nName:              s\nLabels:\n - a=1\n - b\nDriver:            \n\
             Created at:        2026-01-01 00:00:00.5 +0000 utc\n\
             Updated at:        2026-01-02 00:00:00 +0000 utc"
        );
        let config = config_pretty(&file).unwrap();
        assert!(config.ends_with("+0000 utc\nData:\nhello\n"), "{config:?}");
    }

    #[test]
    fn config_list_has_ages_and_only_secrets_have_a_driver_column() {
        let files = decode(
            r#"[{"ID": "abc", "CreatedAt": "2026-01-01T00:00:00Z",
                 "UpdatedAt": "2026-01-01T00:00:30Z", "Spec": {"Name": "key"}}]"#,
        );
        let rows = file_rows(files.unwrap(), "2026-01-01T00:03:00Z".parse().unwrap());
        assert_eq!(
            CONFIGS.render(&rows, None, false).unwrap(),
            "ID        NAME      CREATED         UPDATED\n\
             abc       key       3 minutes ago   2 minutes ago\n"
        );
        let driver = |listing: Listing| listing.render(&rows, Some("{{.Driver}}"), false);
        assert_eq!(driver(SECRETS).as_deref(), Ok("\n"));
        assert!(driver(CONFIGS).is_err());
    }
}
