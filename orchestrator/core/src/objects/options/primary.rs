//! The check that says which task of a service is its primary.

use std::fmt;

use serde::{Deserialize, Serialize};

pub use orch_common::labels::endpoint::PRIMARY;

/// How a node asks a task whether it is the primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PrimaryCheck {
    /// A `GET` to the task's own address returns a status from 200 to 299.
    Http {
        /// The port inside the task.
        port: u16,
        /// The path with its query: a slash, then visible ASCII characters.
        path: String,
    },
    /// A shell command in the task exits with 0.
    Command(String),
}

impl PrimaryCheck {
    pub(super) fn parse(value: &str) -> Result<Self, &'static str> {
        const RIGHT: &str = "\"http://:PORT/PATH\" (without a host) or \"exec:COMMAND\"";
        if let Some(command) = value.strip_prefix("exec:").map(str::trim) {
            let is_valid = !command.is_empty() && !command.contains('\0');
            return is_valid
                .then(|| Self::Command(command.to_owned()))
                .ok_or(RIGHT);
        }
        let rest = value.strip_prefix("http://:").ok_or(RIGHT)?;
        let (port, path) = rest.split_once('/').unwrap_or((rest, ""));
        match port.parse() {
            Ok(port @ 1..) if path.bytes().all(|byte| byte.is_ascii_graphic()) => {
                let path = format!("/{path}");
                Ok(Self::Http { port, path })
            }
            Ok(_) | Err(_) => Err(RIGHT),
        }
    }
}

/// The result of a [`PrimaryCheck`]. It never has the task's output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PrimaryAnswer {
    /// The check has passed.
    Primary,
    /// The response had this status.
    Status(u16),
    /// The command had this exit code.
    Exit(i64),
    /// The connection was refused, or ended without an HTTP response.
    Refused,
    /// The check took too long.
    TimedOut,
}

impl PrimaryAnswer {
    /// What an HTTP status means.
    pub fn of_status(status: u16) -> Self {
        match status {
            200..300 => Self::Primary,
            _ => Self::Status(status),
        }
    }

    /// What an exit code means.
    pub fn of_exit(code: i64) -> Self {
        match code {
            0 => Self::Primary,
            _ => Self::Exit(code),
        }
    }
}

/// What a sentence says after the task's name.
impl fmt::Display for PrimaryAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Primary => f.write_str("passes the check"),
            Self::Status(status) => write!(f, "returns HTTP {status}"),
            Self::Exit(code) => write!(f, "returns exit code {code}"),
            Self::Refused => f.write_str("does not serve HTTP on that port"),
            Self::TimedOut => f.write_str("times out"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn primary_check_names_only_a_port_and_a_path_or_a_command() {
        for (value, path) in [("http://:80", "/"), ("http://:80/a/b?c=d", "/a/b?c=d")] {
            let (port, path) = (80, path.to_owned());
            assert_eq!(
                PrimaryCheck::parse(value),
                Ok(PrimaryCheck::Http { port, path })
            );
        }
        let command = PrimaryCheck::Command("test -e /x".to_owned());
        assert_eq!(PrimaryCheck::parse("exec: test -e /x"), Ok(command));
        for value in [
            "true",
            "exec: ",
            "https://:80/",
            "http://other:80/",
            "http://:80@other/",
            "http://:0/",
            "http://:65536/",
            "http://:80/a b",
            "http://:80/\r\nHost:other",
        ] {
            assert!(PrimaryCheck::parse(value).is_err(), "{value}");
        }
    }
}
