//! `x-orch` in a stack file. A stack does not act on it, so it must not promise to protect data.

use orch_common::labels::volumes::{BACKUP, RECOVER_MAX_LOSS, REPOSITORY};
use orch_stack_file::{Diagnostic, Node};

/// A warning for each key of `x-orch` in a file as it was written.
///
/// # Errors
///
/// If the file asks for backups or for recovery.
pub fn ignored_extensions(file: &Node) -> Result<Vec<Diagnostic>, Diagnostic> {
    let services = file.get("services").and_then(Node::as_map);
    let services = services.into_iter().flat_map(|services| services.values());
    let sections = [file].into_iter().chain(services);
    let entries = sections
        .filter_map(|section| section.get("x-orch")?.as_map())
        .flatten();
    // A service that opts out gets what it asks for.
    let settings = entries.filter(|(_, value)| value.as_text() != Some("false"));
    let warnings = settings.map(|(key, value)| {
        let labels = match key.as_str() {
            "backup" => format!("{BACKUP} and {REPOSITORY}"),
            "recover" => RECOVER_MAX_LOSS.to_owned(),
            _ => {
                return Ok(value.fault(format!(
                    "x-orch.{key} is ignored in a stack: deploy the file with \"orchctl compose\""
                )));
            }
        };
        Err(value.fault(format!(
            "x-orch.{key} is not supported in a stack: set {labels} in deploy.labels instead, or \
             deploy the file with \"orchctl compose\""
        )))
    });
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use orch_stack_file::Source;

    use super::*;

    fn check(text: &str) -> Result<Vec<Diagnostic>, Diagnostic> {
        let (name, bytes) = ("", text.as_bytes());
        ignored_extensions(&orch_stack_file::parse(Source { name, bytes }).unwrap())
    }

    #[test]
    fn backups_and_recovery_are_refused_but_opting_out_is_not() {
        let refusal = check("x-orch: {backup: {to: offsite}}").unwrap_err();
        assert!(refusal.words.contains(REPOSITORY));
        let refusal = check("services: {db: {x-orch: {recover: {max-loss: 1h}}}}").unwrap_err();
        assert!(refusal.words.contains(RECOVER_MAX_LOSS));
        let warnings = check("services: {cache: {x-orch: {backup: false}}}").unwrap();
        assert!(warnings.is_empty());
        assert_eq!(check("x-orch: {data: [./db]}").unwrap().len(), 1);
    }
}
