//! Warns of `x-orch` in a stack file. Like `docker stack deploy`, a stack ignores it.

use orch_common::labels::volumes::{BACKUP, RECOVER_MAX_LOSS, REPOSITORY};
use orch_stack_file::{Diagnostic, Node};

/// A warning for each key of `x-orch` in a file as it was written.
pub fn ignored_extensions(file: &Node) -> Vec<Diagnostic> {
    let services = file.get("services").and_then(Node::as_map);
    let services = services.into_iter().flat_map(|services| services.values());
    let sections = [file].into_iter().chain(services);
    let entries = sections
        .filter_map(|section| section.get("x-orch")?.as_map())
        .flatten();
    // A service that opts out gets what it asks for.
    let settings = entries.filter(|(_, value)| value.as_text() != Some("false"));
    let warnings = settings.map(|(key, value)| {
        let advice = match key.as_str() {
            "backup" => format!(
                ", and backs up nothing: set {BACKUP} and {REPOSITORY} in deploy.labels, or"
            ),
            "recover" => {
                format!(", and recovers nothing: set {RECOVER_MAX_LOSS} in deploy.labels, or")
            }
            _ => ":".to_owned(),
        };
        value.fault(format!(
            "x-orch.{key} is ignored in a stack{advice} deploy the file with \"orchctl compose\""
        ))
    });
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use orch_stack_file::Source;

    use super::*;

    #[test]
    fn settings_are_named_but_opting_out_is_not() {
        let bytes = b"x-orch: {backup: {to: offsite}}
services:
  cache: {x-orch: {backup: false}}
  db: {x-orch: {recover: {max-loss: 1h}}}";
        let file = orch_stack_file::parse(Source { name: "", bytes }).unwrap();
        let warnings = ignored_extensions(&file);
        assert_eq!(warnings.len(), 2);
        assert!(warnings[0].words.contains(REPOSITORY));
        assert!(warnings[1].words.contains(RECOVER_MAX_LOSS));
    }
}
