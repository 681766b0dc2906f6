//! `POST /orch/logs`: the logs of many services and tasks in one stream. The request and the
//! response have one JSON value on each line.

use serde::{Deserialize, Serialize};

use super::FailedTask;

/// A line of the request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogRequest {
    /// Adds the tasks of a service, and what the nodes have kept of its failed ones.
    Service(LogSource),
    /// Adds one task.
    Task(LogSource),
    /// Ends followed logs at the lines that exist by now.
    Finish,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct LogSource {
    /// A service's name will do too.
    #[serde(rename = "ID")]
    pub id: String,
    /// The only replica of a service that is wanted.
    pub slot: Option<u64>,
    /// Whether `since` and `tail` do not apply to it.
    pub whole: bool,
}

/// A line of the response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase")]
pub enum LogEvent {
    /// The next lines of a task.
    Lines {
        origin: LogOrigin,
        lines: Vec<LogLine>,
    },
    /// A failed task whose container is gone.
    Failed { origin: LogOrigin, task: FailedTask },
    /// What may be missing.
    Warning(String),
    /// Why the stream ends before its end.
    Error(String),
}

/// The task that has written some lines. A name is the ID if its object is gone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LogOrigin {
    #[serde(rename = "TaskID")]
    pub task_id: String,
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    pub service: String,
    /// The replica's number; 0 in a global service.
    pub slot: u64,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub host: String,
    pub terminal: bool,
}

/// A line of a log, or a part of a long one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LogLine {
    /// In RFC 3339.
    pub time: String,
    pub stderr: bool,
    /// What the log driver records: `KEY=VALUE,...`, each escaped as in a URL.
    pub details: String,
    /// In Base64, with its newline.
    pub data: String,
}
