//! `inspect` of any noun: the daemon's JSON as it came, or a template over it.

use anyhow::Result;
use serde::Serialize;

use super::fail_with;
use crate::{
    client::with_causes,
    format::{Data, Template, indent, render, render_whole},
    output,
};

/// Fetches each reference and prints it. Continues after a failure, and fails at the end. `fields`
/// has all fields that a template may name.
pub async fn inspect(
    references: &[String],
    format: Option<&str>,
    fields: &str,
    fetch: impl AsyncFn(&str) -> Result<String>,
) -> Result<()> {
    let template = match format {
        None | Some("" | "json") => None,
        Some(text) => Some(Template::parse(text)?),
    };
    let mut found = Vec::new();
    let mut failures = Vec::new();
    for reference in references {
        match fetch(reference).await {
            Ok(text) => found.push(text.trim().to_owned()),
            Err(error) => failures.push(with_causes(error.as_ref())),
        }
    }
    match (template, format) {
        (Some(template), _) => {
            let mut lines = Vec::new();
            for text in &found {
                match fill(&template, text, fields) {
                    Ok(line) => lines.push(line),
                    Err(error) => failures.push(with_causes(error.as_ref())),
                }
            }
            // Without any object there is an empty line, as in docker.
            output::line(&lines.join("\n"))?;
        }
        (None, Some("json")) => {
            let compact = Data::parse(&format!("[{}]", found.join(",")))?;
            output::line(&serde_json::to_string(&compact)?)?;
        }
        (None, _) => output::line(&indent(&format!("[{}]", found.join(","))))?,
    }
    fail_with(failures)
}

fn fill(template: &Template, text: &str, fields: &str) -> Result<String> {
    let data = Data::parse(text)?.completed(&Data::parse(fields)?);
    Ok(render_whole(template, &data)?)
}

/// Prints a value through `--format`.
pub fn print_value(value: &impl Serialize, format: &str) -> Result<()> {
    print_formatted(&serde_json::to_string(value)?, format)
}

/// Prints one document through `--format`.
pub fn print_formatted(text: &str, format: &str) -> Result<()> {
    print_completed(text, format, "{}")
}

/// The same, with `fields` that may be missing in the document. It may also have others.
pub fn print_completed(text: &str, format: &str, fields: &str) -> Result<()> {
    let data = Data::parse(text)?;
    let shown = match format {
        "json" => serde_json::to_string(&data)?,
        format => {
            let data = data.completed(&Data::parse(fields)?);
            render(&Template::parse(format)?, &data)?
        }
    };
    Ok(output::line(&shown)?)
}
