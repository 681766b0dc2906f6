//! Placement constraints: `node.labels.zone==a`.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;

use super::{Errors, OptionError, Parse};

/// A placement constraint that is not valid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidConstraint {
    /// It does not have exactly one operator.
    #[error("constraint \"{0}\": expected one operator from ==, !=")]
    NoOperator(String),
    /// Its key is unknown.
    #[error(
        "constraint \"{0}\": unknown key; use node.id, node.hostname, node.ip, node.role, \
         node.platform.os, node.platform.arch, node.labels.NAME or engine.labels.NAME"
    )]
    UnknownKey(String),
    /// The key cannot have this value.
    #[error("constraint \"{0}\": value \"{1}\" is invalid")]
    InvalidValue(String, String),
}

/// A condition on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Constraint {
    pub(crate) subject: Subject,
    pub(crate) equal: bool,
    pub(crate) value: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Subject {
    Id,
    Hostname,
    Address(IpNet),
    Role,
    Os,
    Architecture,
    NodeLabel(String),
    EngineLabel(String),
    /// Only a newer orchd can read it.
    Unreadable,
}

/// The constraints of a placement, in the order of their expressions.
#[derive(Debug)]
pub struct Constraints(pub Vec<Constraint>);

impl Parse for Constraints {
    type Source = Vec<String>;

    /// No node meets one that cannot be read: the task must not start on just any node.
    fn parse(expressions: &Vec<String>, errors: &mut Errors) -> Self {
        let parse = |expression: &String| {
            let parsed = errors.note(Constraint::parse(expression).map_err(OptionError::from));
            parsed.unwrap_or(Constraint {
                subject: Subject::Unreadable,
                equal: true,
                value: String::new(),
            })
        };
        Self(expressions.iter().map(parse).collect())
    }
}

impl Constraint {
    /// Parses an expression as the user wrote it.
    pub fn parse(expression: &str) -> Result<Self, InvalidConstraint> {
        let (key, value, equal) = split(expression)
            .ok_or_else(|| InvalidConstraint::NoOperator(expression.to_owned()))?;
        let bad_value = || InvalidConstraint::InvalidValue(expression.to_owned(), value.to_owned());
        if value.is_empty() || value.chars().any(char::is_control) {
            return Err(bad_value());
        }
        let subject = match key.to_lowercase().as_str() {
            "node.id" => Subject::Id,
            "node.hostname" => Subject::Hostname,
            "node.ip" => Subject::Address(parse_range(value).ok_or_else(bad_value)?),
            "node.role" if matches!(value.to_lowercase().as_str(), "worker" | "manager") => {
                Subject::Role
            }
            "node.role" => return Err(bad_value()),
            "node.platform.os" => Subject::Os,
            "node.platform.arch" => Subject::Architecture,
            _ => label(key).ok_or_else(|| InvalidConstraint::UnknownKey(expression.to_owned()))?,
        };
        Ok(Self {
            subject,
            equal,
            value: value.to_owned(),
        })
    }
}

impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operator = if self.equal { "==" } else { "!=" };
        write!(f, "{:?} {operator} {}", self.subject, self.value)
    }
}

fn split(expression: &str) -> Option<(&str, &str, bool)> {
    let with = |operator: &str| expression.split_once(operator);
    let (key, value, equal) = match (with("=="), with("!=")) {
        (Some((key, value)), None) => (key, value, true),
        (None, Some((key, value))) => (key, value, false),
        _ => return None,
    };
    Some((key.trim(), value.trim(), equal))
}

fn parse_range(value: &str) -> Option<IpNet> {
    value
        .parse()
        .ok()
        .or_else(|| value.parse::<IpAddr>().ok().map(IpNet::from))
}

fn label(key: &str) -> Option<Subject> {
    let named = |prefix: &str| {
        let head = key.get(..prefix.len())?;
        let name = key.get(prefix.len()..)?;
        (head.eq_ignore_ascii_case(prefix) && !name.is_empty()).then(|| name.to_owned())
    };
    named("node.labels.")
        .map(Subject::NodeLabel)
        .or_else(|| named("engine.labels.").map(Subject::EngineLabel))
}
