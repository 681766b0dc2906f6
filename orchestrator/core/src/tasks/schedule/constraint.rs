//! Compares a node with placement constraints.

use crate::objects::Node;
use crate::objects::node::Role;
use crate::objects::options::Parsed;
use crate::objects::options::constraint::{Constraint, Constraints, Subject};

impl Parsed<Constraints> {
    /// The expressions that a node does not meet.
    pub fn unmet_by<'a>(&'a self, node: &'a Node) -> impl Iterator<Item = &'a String> {
        let all = self.iter().zip(&self.options().0);
        all.filter(|(_, constraint)| !constraint.holds(node))
            .map(|(expression, _)| expression)
    }

    /// Whether a task may remain on a node. A constraint that cannot be read evicts none.
    pub(crate) fn allow(&self, node: &Node) -> bool {
        let mut all = self.options().0.iter();
        all.all(|constraint| constraint.subject == Subject::Unreadable || constraint.holds(node))
    }
}

impl Constraint {
    /// Whether the node meets the condition. Values are compared without regard to case; a missing
    /// label is not equal to any value.
    pub fn holds(&self, node: &Node) -> bool {
        let description = node.description.as_ref();
        let same = |has: Option<&str>| has.is_some_and(|h| h.eq_ignore_ascii_case(&self.value));
        let matches = match &self.subject {
            Subject::Id => node.id.as_str() == self.value,
            Subject::Hostname => same(description.map(|d| d.hostname.as_str())),
            Subject::Address(range) => node.status.address.is_some_and(|a| range.contains(&a)),
            Subject::Role => same(Some(match node.spec.role {
                Role::Worker => "worker",
                Role::Manager => "manager",
            })),
            Subject::Os => same(description.map(|d| d.os.as_str())),
            Subject::Architecture => same(description.map(|d| d.architecture.as_str())),
            Subject::NodeLabel(name) => same(node.spec.labels.get(name).map(String::as_str)),
            Subject::EngineLabel(name) => same(
                description
                    .and_then(|d| d.engine_labels.get(name))
                    .map(String::as_str),
            ),
            Subject::Unreadable => false,
        };
        matches == self.equal
    }
}
