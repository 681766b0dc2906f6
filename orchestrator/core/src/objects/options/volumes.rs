//! Options of services with volumes: what happens when a task must leave its node, and backups.

use std::collections::BTreeMap;
use std::time::Duration;

pub use orch_common::labels::volumes::{
    BACKUP, CONSISTENCY, HOOK, KEEP, MAX_PAUSE, MOUNTS, POLICY, RECOVER_AFTER, RECOVER_MAX_LOSS,
    REPOSITORY, VERIFY,
};
use serde::{Deserialize, Serialize};

use super::{Errors, Labels, OptionError, Parse, parse_option_time};
use crate::objects::timetable::Timetable;

pub(super) const LABELS: [&str; 11] = [
    POLICY,
    MOUNTS,
    BACKUP,
    REPOSITORY,
    KEEP,
    VERIFY,
    HOOK,
    MAX_PAUSE,
    CONSISTENCY,
    RECOVER_MAX_LOSS,
    RECOVER_AFTER,
];

const DEFAULT_MAX_PAUSE: Duration = Duration::from_secs(30);
/// restic has an option `--keep-PERIOD` for each.
const PERIODS: [&str; 6] = ["last", "hourly", "daily", "weekly", "monthly", "yearly"];

/// What happens when a task cannot run on the node with its volumes. The strictest one is last.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Policy {
    /// It starts elsewhere, without its data.
    #[default]
    Prefer,
    /// The data moves with it. If that is impossible, it waits.
    Move,
    /// It waits.
    Wait,
}

impl Policy {
    /// Its value in a label.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Prefer => "prefer",
            Self::Move => "move",
            Self::Wait => "wait",
        }
    }

    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let mut all = [Self::Prefer, Self::Move, Self::Wait].into_iter();
        all.find(|policy| policy.as_str().eq_ignore_ascii_case(text))
            .ok_or("\"prefer\", \"wait\" or \"move\"")
    }

    /// For [`MOUNTS`], whose data orchd cannot move.
    pub(super) fn parse_for_mounts(text: &str) -> Result<Self, &'static str> {
        let policy = Self::parse(text).ok();
        policy
            .filter(|policy| *policy != Self::Move)
            .ok_or("\"prefer\" or \"wait\"")
    }
}

/// How a backup gets a consistent view of files that tasks write.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consistency {
    /// The tasks are frozen while a local copy is completed.
    #[default]
    Pause,
    /// The tasks are stopped while a local copy is completed.
    Stop,
    /// A command in the task writes a dump, and then the live files are read.
    Hook,
    /// The live files are read.
    None,
}

impl Consistency {
    fn parse(text: &str) -> Result<Self, &'static str> {
        match text.to_ascii_lowercase().as_str() {
            "pause" => Ok(Self::Pause),
            "stop" => Ok(Self::Stop),
            "hook" => Ok(Self::Hook),
            "none" => Ok(Self::None),
            _ => Err("\"pause\", \"stop\", \"hook\" or \"none\""),
        }
    }
}

/// How volumes are backed up. Volumes that belong together and agree in this are saved at once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupMethod {
    /// See [`REPOSITORY`]. Empty if the service names none.
    pub repository: String,
    /// See [`Consistency`].
    pub consistency: Consistency,
    /// How long the tasks may be frozen or stopped for the local copy.
    pub max_pause: Duration,
    /// The number of snapshots to keep, by restic's name of the period. Empty keeps all.
    pub keep: BTreeMap<String, u32>,
}

impl Default for BackupMethod {
    fn default() -> Self {
        Self {
            repository: String::new(),
            consistency: Consistency::default(),
            max_pause: DEFAULT_MAX_PAUSE,
            keep: BTreeMap::new(),
        }
    }
}

/// When the leader restores the volumes of a lost node by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recover {
    /// The longest time from the backup to the end of the lost node's lease.
    pub max_loss: Duration,
    /// The length of that lease.
    pub after: Duration,
}

impl Recover {
    /// With fewer managers, the loss of one ends the quorum, and with it all leases.
    pub const MIN_MANAGERS: usize = 3;
    /// Outlasts most reboots.
    pub const DEFAULT_AFTER: Duration = Duration::from_mins(2);
    /// Outlasts an election.
    const MIN_AFTER: Duration = Duration::from_secs(10);

    fn parse(labels: &Labels) -> Result<Option<Self>, OptionError> {
        let read = |label: &str| {
            let parse = |value: &String| {
                let span = parse_option_time(value).ok();
                span.filter(|span| *span >= Self::MIN_AFTER)
                    .ok_or_else(|| OptionError::value(label, value, "a duration from 10s to 24h"))
            };
            labels.get(label).map(parse).transpose()
        };
        let after = read(RECOVER_AFTER)?.unwrap_or(Self::DEFAULT_AFTER);
        Ok(read(RECOVER_MAX_LOSS)?.map(|max_loss| Self { max_loss, after }))
    }
}

/// The volume options of a service.
#[derive(Debug, Clone, Default)]
pub struct VolumeOptions {
    /// `None` for the swarm's default.
    pub policy: Option<Policy>,
    /// The same for host paths and shared storage.
    pub mounts: Option<Policy>,
    /// When backups begin.
    pub schedule: Option<Timetable>,
    /// When the newest one is verified.
    pub verify: Option<Timetable>,
    /// How they are made.
    pub method: BackupMethod,
    /// The shell command for [`Consistency::Hook`].
    pub hook: Option<String>,
    /// `None` if only users recover its volumes.
    pub recover: Option<Recover>,
}

impl Parse for VolumeOptions {
    type Source = Labels;

    /// If one of them cannot be read, tasks wait for their data.
    fn parse(labels: &Labels, errors: &mut Errors) -> Self {
        let mut options = Self::default();
        for (label, value) in labels.iter().filter(|(label, _)| label.starts_with(POLICY)) {
            let refuse = |expected| OptionError::value(label, value, expected);
            if errors
                .note(options.set(label, value).map_err(refuse))
                .is_none()
            {
                return Self {
                    policy: Some(Policy::Wait),
                    ..Self::default()
                };
            }
        }
        options.recover = errors.note(Recover::parse(labels)).flatten();
        options
    }
}

impl VolumeOptions {
    /// Whether they name a repository.
    pub fn has_backups(&self) -> bool {
        !self.method.repository.is_empty()
    }

    /// What the options lack, or where they contradict each other.
    pub fn conflict(&self) -> Option<String> {
        let is_hook = self.method.consistency == Consistency::Hook;
        if self.schedule.is_some() && !self.has_backups() {
            Some(format!(
                "label {BACKUP} needs {REPOSITORY}, the name of a secret"
            ))
        } else if self.verify.is_some() && !self.has_backups() {
            Some(format!(
                "label {VERIFY} needs {REPOSITORY}, the name of a secret"
            ))
        } else if self.has_backups() && self.policy == Some(Policy::Prefer) {
            Some(format!("backups need {POLICY}=wait or move, not prefer"))
        } else if is_hook != self.hook.is_some() {
            Some(format!(
                "labels {CONSISTENCY}=hook and {HOOK} need each other"
            ))
        } else {
            None
        }
    }

    fn set(&mut self, label: &str, value: &str) -> Result<(), &'static str> {
        let text = |expected| match value.trim() {
            "" => Err(expected),
            text => Ok(text.to_owned()),
        };
        match label {
            POLICY => self.policy = Some(Policy::parse(value)?),
            MOUNTS => self.mounts = Some(Policy::parse_for_mounts(value)?),
            BACKUP => self.schedule = Some(Timetable::parse(value)?),
            VERIFY => self.verify = Some(Timetable::parse(value)?),
            REPOSITORY => self.method.repository = text("the name of a secret")?,
            KEEP => self.method.keep = parse_retention(value)?,
            HOOK => self.hook = Some(text("a shell command")?),
            MAX_PAUSE => self.method.max_pause = parse_option_time(value)?,
            CONSISTENCY => self.method.consistency = Consistency::parse(value)?,
            _ => {}
        }
        Ok(())
    }
}

/// Whether labels have one of these options.
pub fn has_options(labels: &Labels) -> bool {
    LABELS.iter().any(|label| labels.contains_key(*label))
}

/// Parses a list such as `daily=7,weekly=4`. The error says what would be valid.
pub fn parse_retention(text: &str) -> Result<BTreeMap<String, u32>, &'static str> {
    let rule = |rule: &str| {
        let (period, count) = rule.split_once('=')?;
        let period = period.trim().to_ascii_lowercase();
        let count = count.trim().parse().ok().filter(|count| *count > 0)?;
        PERIODS
            .contains(&period.as_str())
            .then_some((period, count))
    };
    text.split(',').map(rule).collect::<Option<_>>().ok_or(
        "a list such as daily=7,weekly=4, with last, hourly, daily, weekly, monthly or yearly",
    )
}
