//! Interprets what the supported versions of restic print.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context as _, Result, anyhow};
use orch_core::time::Timestamp;
use serde::Deserialize;

use super::{Deletions, Failure, Listed};
use crate::volumes::layout::DATA;
use crate::volumes::sandbox;

/// The exit code of a backup that could not read every file.
const INCOMPLETE: i32 = 3;
/// These two exit codes exist since 0.17. Older versions only have their messages.
const NO_REPOSITORY: i32 = 10;
const LOCKED: i32 = 11;
const ENOENT: i64 = nix::errno::Errno::ENOENT as i64;
/// Bytes of messages that are kept.
const MAX_MESSAGES: usize = 64 << 10;
/// With this many errors that do not say that their file is gone, a backup has failed in any case.
const MAX_UNREAD: usize = 10_000;

/// A line that `--json` causes.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Message {
    message_type: String,
    bytes_done: u64,
    total_bytes_processed: u64,
    snapshot_id: String,
    message: String,
    during: String,
    item: String,
    /// Go's error value before 0.17, which is often empty; later an object with a `message`.
    error: serde_json::Value,
}

impl Message {
    fn parse(line: &str) -> Self {
        serde_json::from_str(line).unwrap_or_default()
    }
}

/// The bytes that a backup has read, if the line reports that.
pub(super) fn progress(line: &str) -> Option<u64> {
    let message = Message::parse(line);
    (message.message_type == "status").then_some(message.bytes_done)
}

/// A file that a backup lacks.
#[derive(Debug)]
struct Unread {
    path: String,
    /// `None` if restic has given none.
    cause: Option<String>,
}

/// What restic has written to its standard error.
#[derive(Debug, Default)]
pub(super) struct Errors {
    messages: String,
    /// The first file that was deleted before restic could read it.
    deleted: Option<String>,
    /// The files that it could not read for other reasons.
    unread: Vec<Unread>,
}

impl Errors {
    pub(super) fn add(&mut self, line: &str) {
        let message = Message::parse(line);
        let text = match message.message_type.as_str() {
            // The scan only estimates the size.
            "error" if message.during == "scan" => return,
            "error" => return self.add_file(message),
            "exit_error" => &message.message,
            _ => line,
        };
        if self.messages.len() < MAX_MESSAGES || text.contains("Fatal:") {
            self.messages.extend([text, "\n"]);
        }
    }

    fn add_file(&mut self, Message { item, error, .. }: Message) {
        let (number, text) = (error["Err"].as_i64(), error["message"].as_str());
        if number == Some(ENOENT)
            || text.is_some_and(|text| text.ends_with(": no such file or directory"))
        {
            self.deleted.get_or_insert(item);
        } else if self.unread.len() < MAX_UNREAD {
            let number = number.and_then(|number| i32::try_from(number).ok());
            let described = number.map(|code| std::io::Error::from_raw_os_error(code).to_string());
            let cause = text.map(str::to_owned).or(described);
            self.unread.push(Unread { path: item, cause });
        }
    }

    /// Counts a file as deleted if its error has no cause, and it is no longer in the copy. Blocks.
    pub(super) fn check_against(mut self, copy: &Path) -> Self {
        let is_gone = |file: &mut Unread| {
            let found = file.path.split_once(&format!("{DATA}/"));
            let found = found.map(|(_, path)| copy.join(DATA).join(path).symlink_metadata());
            file.cause.is_none()
                && !file.path.contains(char::REPLACEMENT_CHARACTER)
                && matches!(found, Some(Err(error)) if error.kind() == ErrorKind::NotFound)
        };
        if self.unread.len() < MAX_UNREAD {
            for file in self.unread.extract_if(.., is_gone) {
                self.deleted.get_or_insert(file.path);
            }
        }
        self
    }
}

/// How restic has ended.
pub(super) struct Exit {
    pub code: Option<i32>,
    /// Without the lines that report progress.
    pub output: String,
    pub errors: Errors,
}

impl Exit {
    pub(super) fn has_failed(&self) -> bool {
        self.code != Some(0)
    }

    /// The output, or why restic has failed.
    pub(super) fn success(self) -> Result<String> {
        if !self.has_failed() {
            return Ok(self.output);
        } else if let Some(lock) = self.lock() {
            return Err(Failure::Locked(lock).into());
        }
        let messages = &self.errors.messages;
        let fatal = messages.lines().find(|line| line.contains("Fatal:"));
        let cause = sandbox::summary(fatal.unwrap_or(messages));
        let error = format!("restic has failed: {cause}");
        match self.has_no_repository() {
            true => Err(Failure::NoRepository(error).into()),
            false => Err(anyhow!(error)),
        }
    }

    pub(super) fn has_no_repository(&self) -> bool {
        let is_said = self.errors.messages.contains("Is there a repository at");
        self.code == Some(NO_REPOSITORY) || (self.code == Some(1) && is_said)
    }

    /// Describes the lock that has made restic fail.
    pub(super) fn lock(&self) -> Option<String> {
        let messages = &self.errors.messages;
        let start = messages.find("repository is already locked");
        if self.code != Some(LOCKED) && (self.code != Some(1) || start.is_none()) {
            return None;
        }
        // The first line has the kind, the process and the host, and the second one the age.
        let lines = Vec::from_iter(messages[start.unwrap_or(0)..].lines().take(2));
        Some(sandbox::summary(&lines.join("\n")))
    }

    pub(super) fn is_incomplete(&self) -> bool {
        self.code == Some(INCOMPLETE)
    }

    /// What an incomplete backup lacks; `None` if that is only files that may be deleted.
    pub(super) fn unreadable_file(&self, deletions: Deletions) -> Option<String> {
        let cause = match (self.errors.unread.first(), &self.errors.deleted) {
            (Some(Unread { path, cause }), _) => {
                format!("{path}: {}", cause.as_deref().unwrap_or("unknown error"))
            }
            (None, Some(_)) if deletions == Deletions::Expected => return None,
            (None, Some(path)) => format!("{path} was deleted"),
            (None, None) => self.errors.messages.clone(),
        };
        Some(sandbox::summary(&cause))
    }

    /// The snapshot that a backup has made, and the bytes of its files.
    pub(super) fn snapshot(&self) -> Option<(String, u64)> {
        let mut messages = self.output.lines().map(Message::parse);
        let summary = messages.find(|message| !message.snapshot_id.is_empty())?;
        Some((summary.snapshot_id, summary.total_bytes_processed))
    }
}

/// An element of `snapshots --json`.
#[derive(Deserialize)]
struct Snapshot {
    id: String,
    time: String,
    #[serde(default)]
    hostname: String,
    tags: Option<Vec<String>>,
    /// Since 0.17.
    summary: Option<Summary>,
}

#[derive(Deserialize)]
struct Summary {
    total_bytes_processed: Option<u64>,
}

pub(super) fn parse_snapshots(json: &str) -> Result<Vec<Listed>> {
    let snapshots: Option<Vec<Snapshot>> =
        serde_json::from_str(json).context("cannot read restic's list of snapshots")?;
    let convert = |snapshot: Snapshot| {
        let time: jiff::Timestamp = snapshot.time.parse().unwrap_or_default();
        Listed {
            id: snapshot.id,
            time: Timestamp::from_nanos(time.as_nanosecond().try_into().unwrap_or(0)),
            host: snapshot.hostname,
            tags: snapshot.tags.unwrap_or_default(),
            size: (snapshot.summary).and_then(|summary| summary.total_bytes_processed),
        }
    };
    Ok(snapshots.into_iter().flatten().map(convert).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exit(code: i32, lines: &[&str]) -> Exit {
        let mut errors = Errors::default();
        lines.iter().for_each(|line| errors.add(line));
        let copy = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(copy.path().join("_data/present")).unwrap();
        Exit {
            code: Some(code),
            output: String::new(),
            errors: errors.check_against(copy.path()),
        }
    }

    fn error(value: &str, name: &str) -> String {
        let item = format!("/run/orchd/sandbox/volume/_data/{name}");
        format!(r#"{{"message_type":"error","error":{value},"during":"archival","item":"{item}"}}"#)
    }

    #[test]
    fn backup_of_live_files_may_lack_only_deleted_ones() {
        let gone = &error(r#"{"Op":"lstat","Path":"_data/a","Err":2}"#, "a");
        let gone_since_17 = &error(r#"{"message":"open a: no such file or directory"}"#, "a");
        let broken = &error(r#"{"Op":"read","Path":"_data/b","Err":5}"#, "b");
        let broken_since_17 = &error(r#"{"message":"read b: input/output error"}"#, "b");
        let cases: [(&[&str], bool); 9] = [
            (&[gone], true),
            (&[gone_since_17], true),
            (&[gone, &error("{}", "absent")], true),
            (&[gone, &error("{}", "present")], false),
            (&[&error("{}", "caf\u{fffd}")], false),
            (&[gone, broken], false),
            (&[broken_since_17, gone], false),
            (
                &["Warning: at least one source file could not be read"],
                false,
            ),
            (&[], false),
        ];
        for (lines, is_accepted) in cases {
            let exit = exit(INCOMPLETE, lines);
            let lack = exit.unreadable_file(Deletions::Expected);
            assert_eq!(lack.is_none(), is_accepted, "{lines:?}");
            assert!(exit.unreadable_file(Deletions::Fail).is_some(), "{lines:?}");
        }
    }

    #[test]
    fn lock_is_described_in_both_formats() {
        let text = "unable to create lock in backend: repository is already locked exclusively by \
                    PID 7 on n2 by root (UID 0, GID 0)\nlock was created at 2026-01-01 00:00:00 \
                    (3s ago)\nstorage ID 7f5e6db8";
        let json = serde_json::json!({"message_type": "exit_error", "code": 11, "message": text});
        let old = exit(1, &Vec::from_iter(text.lines()));
        for exit in [old, exit(LOCKED, &[&json.to_string()])] {
            let lock = exit.lock().unwrap();
            assert!(lock.contains("exclusively by PID 7 on n2") && lock.ends_with("(3s ago)"));
        }
        assert_eq!(exit(1, &["Fatal: wrong password"]).lock(), None);
    }
}
