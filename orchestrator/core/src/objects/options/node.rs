//! Options of a node.

pub use orch_common::labels::node::{DRAIN_MAX_UNAVAILABLE, DRAIN_ORDER};

use super::{Errors, Labels, OptionError, Parse, options_of};

/// The options of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeOptions {
    /// What happens first when the node is drained.
    pub drain_order: DrainOrder,
    /// A running task may leave only while fewer of its service's tasks than this are missing or
    /// still starting, on any node; at least 1. `None` for no limit.
    pub max_unavailable: Option<usize>,
}

/// What happens first when a node is drained.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DrainOrder {
    /// As in the updates of a Compose service without data. All other tasks stop first.
    #[default]
    OfService,
    /// The task stops, then its replacement starts.
    StopFirst,
    /// The task stops once its replacement runs and is healthy.
    StartFirst,
}

impl Parse for NodeOptions {
    type Source = Labels;

    fn parse(labels: &Labels, errors: &mut Errors) -> Self {
        let mut options = Self::default();
        for (label, value) in options_of(labels) {
            if errors.note(options.set(label, value)).is_none() && label == DRAIN_MAX_UNAVAILABLE {
                options.max_unavailable = Some(1);
            }
        }
        options
    }
}

impl NodeOptions {
    fn set(&mut self, label: &str, value: &str) -> Result<(), OptionError> {
        let refuse = |expected| OptionError::value(label, value, expected);
        match label {
            DRAIN_ORDER => {
                self.drain_order = match value {
                    "stop-first" => DrainOrder::StopFirst,
                    "start-first" => DrainOrder::StartFirst,
                    _ => return Err(refuse("\"start-first\" or \"stop-first\"")),
                };
            }
            DRAIN_MAX_UNAVAILABLE => {
                let number = value.parse().ok().filter(|number| *number > 0);
                let number = number.ok_or_else(|| refuse("a positive integer"))?;
                self.max_unavailable = Some(number);
            }
            _ => {
                return Err(OptionError::UnknownOfNode {
                    label: label.to_owned(),
                });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::options::Parsed;

    fn parsed(label: &str, value: &str) -> Result<NodeOptions, String> {
        let labels = Labels::from([(label.to_owned(), value.to_owned())]);
        Parsed::<NodeOptions>::from(labels)
            .check()
            .copied()
            .map_err(|error| error.to_string())
    }

    #[test]
    fn drain_options_are_read_from_the_labels_of_a_node() {
        let order = |value| parsed(DRAIN_ORDER, value).map(|o| o.drain_order);
        assert_eq!(order("start-first"), Ok(DrainOrder::StartFirst));
        assert_eq!(order("stop-first"), Ok(DrainOrder::StopFirst));
        let limit = parsed(DRAIN_MAX_UNAVAILABLE, "2").map(|o| o.max_unavailable);
        assert_eq!(limit, Ok(Some(2)));
        assert_eq!(parsed("zone", "a"), Ok(NodeOptions::default()));
    }

    #[test]
    fn unreadable_drain_limit_of_a_node_allows_one_missing_task() {
        let labels = [
            (DRAIN_ORDER, "start-first"),
            (DRAIN_MAX_UNAVAILABLE, "25%"),
            ("orch.newer", "x"),
        ];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let expected = NodeOptions {
            drain_order: DrainOrder::StartFirst,
            max_unavailable: Some(1),
        };
        assert_eq!(
            NodeOptions::parse(&labels.into(), &mut Errors::default()),
            expected
        );
    }

    #[test]
    fn misspelled_node_labels_and_values_are_refused() {
        for (label, value, words) in [
            (DRAIN_ORDER, "start", "\"start\" is not \"start-first\" or"),
            (
                DRAIN_MAX_UNAVAILABLE,
                "0",
                "\"0\" is not a positive integer",
            ),
            (DRAIN_MAX_UNAVAILABLE, "half", "\"half\" is not a positive"),
            ("orch.drain", "yes", DRAIN_MAX_UNAVAILABLE),
        ] {
            let refused = parsed(label, value).unwrap_err();
            assert!(refused.contains(words), "{refused}");
        }
    }
}
