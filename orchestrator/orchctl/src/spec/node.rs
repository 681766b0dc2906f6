//! `node update`, `promote`, `demote`: flags applied to a node's spec.

use orch_api_types::{NodeSpec, edit};
use orch_common::labels::node::DRAIN_MAX_UNAVAILABLE;
use orch_common::labels::node::DRAIN_ORDER;
use serde_json::Value;

use super::{SpecError, labels};
use crate::args::{NodeUpdate, TokenRole};
use crate::container_options::set;

/// Applies the typed flags; a label to remove must be there.
pub fn update(mut spec: Value, args: &NodeUpdate) -> Result<Value, SpecError> {
    edit(&mut spec, |spec: &mut NodeSpec| {
        let order = args.drain_order.map(|order| order.as_str().to_owned());
        let most = args.max_unavailable.map(|most| most.to_string());
        for (label, value) in [(DRAIN_ORDER, order), (DRAIN_MAX_UNAVAILABLE, most)] {
            if let Some(value) = value {
                spec.labels.insert(label.to_owned(), value);
            }
        }
        let role = args.role.map(|role| role.as_str().to_owned());
        set(&mut spec.role, role);
        let availability = args.availability.map(|typed| typed.as_str().to_owned());
        set(&mut spec.availability, availability);
        spec.labels.extend(labels(&args.label_add));
        for key in &args.label_rm {
            if spec.labels.remove(key).is_none() {
                return Err(SpecError::new(format!(
                    "key {key} doesn't exist in node's labels"
                )));
            }
        }
        Ok(())
    })?;
    Ok(spec)
}

/// The spec with another role, or `None` when it has that role already.
pub fn with_role(mut spec: Value, role: TokenRole) -> Result<Option<Value>, SpecError> {
    let before = spec.clone();
    edit(&mut spec, |spec: &mut NodeSpec| {
        spec.role = role.as_str().to_owned();
        Ok::<_, SpecError>(())
    })?;
    Ok((spec != before).then_some(spec))
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;
    use crate::args::{Cli, Command, MemberCommand, NodeCommand};

    fn updated(before: Value, line: &str) -> Result<Value, SpecError> {
        let words = ["orchctl", "node", "update"].into_iter();
        let cli = Cli::try_parse_from(words.chain(line.split_whitespace())).unwrap();
        let Command::Node(NodeCommand::Member(MemberCommand::Update(args))) = cli.command else {
            panic!()
        };
        update(before, &args)
    }

    #[test]
    fn drain_options_of_a_node_are_stored_as_labels() {
        let before = || json!({"Labels": {"zone": "a"}, "Availability": "active"});
        let line = "--availability drain --drain-order start-first --max-unavailable 2 n1";
        let expected = json!({
            "Labels": {
                "zone": "a", "orch.drain.order": "start-first", "orch.drain.max-unavailable": "2"
            },
            "Availability": "drain"
        });
        assert_eq!(updated(before(), line), Ok(expected));
        assert_eq!(
            updated(before(), "--label-rm colour n1")
                .unwrap_err()
                .to_string(),
            "key colour doesn't exist in node's labels"
        );
    }

    #[test]
    fn node_that_already_has_the_requested_role_is_not_changed() {
        let spec = json!({"Role": "worker", "Future": 1});
        assert_eq!(with_role(spec.clone(), TokenRole::Worker), Ok(None));
        let promoted = json!({"Role": "manager", "Future": 1});
        assert_eq!(with_role(spec, TokenRole::Manager), Ok(Some(promoted)));
    }
}
