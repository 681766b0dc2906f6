//! Interprets what the supported versions of restic print.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use orch_core::base::time::Timestamp;
use serde::Deserialize;

use super::contents::Contents;
use super::retries::FailedRequest;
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
/// How the backends say that `config` does not exist. Before 0.17, the exit code and the rest of
/// the message are the same for a server that fails.
const NOT_FOUND: [&str; 11] = [
    // A directory, SFTP, and REST or rclone.
    "/config: no such file or directory",
    "Lstat: file does not exist",
    "> does not exist",
    // S3.
    "The specified key does not exist",
    "The specified bucket does not exist",
    // Google, Swift and B2.
    "storage: object doesn't exist",
    "Object Not Found",
    "b2_download_file_by_name: 404",
    // Azure.
    "StatusCode=404",
    "BlobNotFound",
    "ContainerNotFound",
];
/// How restic begins a line about something that it skips.
const SKIPPED: [&str; 2] = ["ignoring error for ", "unable to remove "];
/// What restic says of a key that does not belong to `config`.
const STRAY_KEY: [&str; 3] = [
    "repository already contains keys",
    "config cannot be loaded: ciphertext verification failed",
    "is damaged: ciphertext verification failed",
];
const STRAY_KEY_ADVICE: &str = ". If the repository has no files in \"snapshots\" and \"data\", \
    its creation was interrupted: delete \"keys\" and \"config\" there";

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
    /// The last request that it was going to repeat.
    retried: Option<FailedRequest>,
    /// The first line about a file that it did not restore or delete.
    pub skipped: Option<String>,
    /// The first file that was deleted before restic could read it.
    deleted: Option<String>,
    /// The files that it could not read for other reasons.
    unread: Vec<Unread>,
}

impl Errors {
    /// Returns the request that restic is going to repeat, if the line says so.
    pub(super) fn add(&mut self, line: &str) -> Option<FailedRequest> {
        let message = Message::parse(line);
        match message.message_type.as_str() {
            // The scan only estimates the size.
            "error" if message.during == "scan" => {}
            "error" => self.add_file(message),
            "exit_error" => self.add_text(&message.message),
            _ => {
                self.add_text(line);
                self.retried = Some(FailedRequest::parse(line)?);
                return self.retried.clone();
            }
        }
        None
    }

    fn add_text(&mut self, text: &str) {
        if self.skipped.is_none() && SKIPPED.iter().any(|start| text.starts_with(start)) {
            self.skipped = Some(sandbox::summary(text));
        }
        if self.messages.len() < MAX_MESSAGES || text.contains("Fatal:") {
            self.messages.extend([text, "\n"]);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.deleted.is_none() && self.unread.is_empty()
    }

    pub(super) fn mentions(&self, text: &str) -> bool {
        self.messages.contains(text)
    }

    pub(super) fn is_retrying_a_snapshot(&self) -> bool {
        let retried = self.retried.as_ref();
        retried.is_some_and(|failed| failed.request.starts_with("Load(<snapshot/"))
    }

    /// restic's own words for what went wrong, as one line.
    pub(super) fn cause(&self) -> String {
        // A stack trace may follow the error.
        let is_message = |line: &&str| !line.starts_with("github.com/");
        let lines = self.messages.lines().take_while(is_message);
        let mut lines = Vec::from_iter(lines.filter(|line| FailedRequest::parse(line).is_none()));
        lines.dedup();
        let mut parts = match self.messages.lines().find(|line| line.contains("Fatal:")) {
            Some(fatal) => vec![
                sandbox::summary(fatal),
                self.skipped.clone().unwrap_or_default(),
            ],
            None => vec![sandbox::summary(&lines.join("\n"))],
        };
        if let Some(failed) = &self.retried
            && !parts.iter().any(|part| part.contains(&failed.cause))
        {
            parts.push(failed.to_string());
        }
        parts.retain(|part| !part.is_empty());
        match parts.is_empty() {
            true => "restic has named no cause".to_owned(),
            false => parts.join("; "),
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

/// Why orchd has stopped restic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    /// A request kept failing.
    Retrying,
    Stalled(Duration),
    TimedOut(Duration),
}

/// How restic has ended.
#[derive(Default)]
pub(super) struct Exit {
    pub code: Option<i32>,
    pub stop: Option<Stop>,
    /// Without the lines that report progress.
    pub output: String,
    /// In place of `output`, if that is a list of files or an archive.
    pub contents: Contents,
    pub errors: Errors,
}

impl Exit {
    pub(super) fn has_failed(&self) -> bool {
        self.code != Some(0)
    }

    /// The output, or why restic has failed.
    pub(super) fn success(self) -> Result<String> {
        self.check()?;
        Ok(self.output)
    }

    /// Fails if restic has failed.
    pub(super) fn check(&self) -> Result<()> {
        if !self.has_failed() {
            return Ok(());
        } else if let Some(lock) = self.lock() {
            return Err(Failure::Locked(lock).into());
        }
        let mut error = match self.stop {
            Some(Stop::Stalled(time)) => format!(
                "the repository does not respond (no progress for {time:?}): check its server"
            ),
            Some(Stop::TimedOut(time)) => format!("restic has not finished within {time:?}"),
            None if self.code.is_none() => "restic was killed, perhaps for lack of memory".into(),
            Some(Stop::Retrying) | None => "restic has failed".to_owned(),
        };
        if !self.errors.messages.is_empty() {
            error = format!("{error}: {}", self.errors.cause());
        }
        if STRAY_KEY.iter().any(|text| self.errors.mentions(text)) {
            error.push_str(STRAY_KEY_ADVICE);
        }
        match self.has_no_repository() {
            true => Err(Failure::NoRepository(error).into()),
            false => Err(anyhow!(error)),
        }
    }

    /// Whether the backend has responded that the repository's `config` does not exist.
    pub(super) fn has_no_repository(&self) -> bool {
        let said = self
            .errors
            .messages
            .split_once("unable to open config file:");
        let said = said.and_then(|(_, rest)| rest.split_once("Is there a repository at"));
        let is_said =
            said.is_some_and(|(cause, _)| NOT_FOUND.iter().any(|text| cause.contains(text)));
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
        for line in lines {
            errors.add(line);
        }
        let copy = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(copy.path().join("_data/present")).unwrap();
        Exit {
            code: Some(code),
            errors: errors.check_against(copy.path()),
            ..Exit::default()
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
    fn repository_is_missing_only_if_its_backend_says_so() {
        for (cause, is_missing) in [
            ("stat /r/config: no such file or directory", true),
            ("<config/> does not exist", true),
            ("Stat: The specified key does not exist.", true),
            ("stat /r/config: input/output error", false),
            ("open /root/token: no such file or directory", false),
            ("Stat: 503 Service Unavailable", false),
            ("Stat: The Access Key Id you provided does not exist", false),
        ] {
            let fatal = format!("Fatal: unable to open config file: {cause}");
            let exit = exit(
                1,
                &[&fatal, "Is there a repository at the following location?"],
            );
            assert_eq!(exit.has_no_repository(), is_missing, "{cause}");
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
