//! One backup schedule, and automatic recovery, for all data of a project.
//!
//! This module reads the settings from `x-orch` and from the flags of `up`. `coverage` decides
//! which services get them as labels.

mod coverage;

use std::collections::BTreeMap;

use orch_common::labels::volumes::{
    BACKUP, KEEP, POLICY, RECOVER_AFTER, RECOVER_MAX_LOSS, REPOSITORY, VERIFY,
};
use orch_stack_file::Node;

use super::remembered::StoredFlags;
use super::{Project, Service};
use crate::args::ProtectionFlags;

/// The value that turns a setting off.
const OFF: &str = "off";

/// A setting of a project.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Setting {
    /// When backups begin.
    Schedule,
    /// The secret that describes their repository.
    Repository,
    /// Which of them are kept.
    Keep,
    /// When the newest one is read back.
    Verify,
    /// The writes that an automatic recovery may lose.
    MaxLoss,
    /// How long it waits for a node.
    After,
}

impl Setting {
    const ALL: [Self; 6] = [
        Self::Schedule,
        Self::Repository,
        Self::Keep,
        Self::Verify,
        Self::MaxLoss,
        Self::After,
    ];

    /// Its section of `x-orch`, and its key there.
    const fn key(self) -> (&'static str, &'static str) {
        match self {
            Self::Schedule => ("backup", "schedule"),
            Self::Repository => ("backup", "to"),
            Self::Keep => ("backup", "keep"),
            Self::Verify => ("backup", "verify"),
            Self::MaxLoss => ("recover", "max-loss"),
            Self::After => ("recover", "after"),
        }
    }

    const fn flag(self) -> &'static str {
        match self {
            Self::Schedule => "backup",
            Self::Repository => "backup-to",
            Self::Keep => "backup-keep",
            Self::Verify => "backup-verify",
            Self::MaxLoss => "recover-max-loss",
            Self::After => "recover-after",
        }
    }

    fn value_in(self, flags: &ProtectionFlags) -> Option<&str> {
        match self {
            Self::Schedule => flags.backup.as_deref(),
            Self::Repository => flags.backup_to.as_deref(),
            Self::Keep => flags.backup_keep.as_deref(),
            Self::Verify => flags.backup_verify.as_deref(),
            Self::MaxLoss => flags.recover_max_loss.as_deref(),
            Self::After => flags.recover_after.as_deref(),
        }
    }

    const fn label(self) -> &'static str {
        match self {
            Self::Schedule => BACKUP,
            Self::Repository => REPOSITORY,
            Self::Keep => KEEP,
            Self::Verify => VERIFY,
            Self::MaxLoss => RECOVER_MAX_LOSS,
            Self::After => RECOVER_AFTER,
        }
    }

    /// The setting without which it has no effect.
    const fn needs(self) -> Option<Self> {
        match self {
            Self::Schedule => Some(Self::Repository),
            Self::Repository | Self::Keep | Self::Verify => Some(Self::Schedule),
            Self::MaxLoss => None,
            Self::After => Some(Self::MaxLoss),
        }
    }

    fn describe(self) -> String {
        let (section, key) = self.key();
        format!("x-orch.{section}.{key} (--{})", self.flag())
    }
}

/// The project's settings that a service declines.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct OptOut {
    backup: bool,
    recover: bool,
    pub data_from: bool,
}

impl Service {
    /// Reads a service's `x-orch: {backup: false, recover: false, data-from: false}`.
    pub(super) fn read_opt_out(&mut self, extension: &Node) {
        let Some(entries) = extension.as_map() else {
            let refusal = "x-orch must be a map, such as {backup: false}";
            return self.refusals.push(refusal.to_owned());
        };
        for (key, value) in entries {
            let is_wanted = value.as_text().and_then(|text| text.parse::<bool>().ok());
            match (key.as_str(), is_wanted) {
                ("backup", Some(is_wanted)) => self.opt_out.backup = !is_wanted,
                ("recover", Some(is_wanted)) => self.opt_out.recover = !is_wanted,
                ("data-from", Some(is_wanted)) => self.opt_out.data_from = !is_wanted,
                _ => self.refusals.push(format!(
                    "x-orch.{key}: a service can only have \"backup: false\", \"recover: false\" \
                     and \"data-from: false\"; the rest of x-orch belongs at the top level of the file"
                )),
            }
        }
    }
}

impl Project {
    /// Reads `x-orch.backup` or `x-orch.recover`. The manager checks the values.
    pub(super) fn read_protection(&mut self, section: &str, written: &Node) {
        let own = Setting::ALL
            .into_iter()
            .filter(|setting| setting.key().0 == section);
        let known = BTreeMap::from_iter(own.map(|setting| (setting.key().1, setting)));
        let keys = Vec::from_iter(known.keys().copied()).join(", ");
        let Some(entries) = written.as_map() else {
            let refusal = format!("x-orch.{section} must be a map with the keys {keys}");
            return self.refusals.push(refusal);
        };
        for (key, value) in entries {
            let text = value.as_text().filter(|text| !text.is_empty());
            let fault = match (known.get(key.as_str()), text) {
                (Some(setting), Some(text)) => {
                    self.protection.insert(*setting, text.to_owned());
                    continue;
                }
                (Some(setting), None) => {
                    format!("must be a value of the label {}", setting.label())
                }
                (None, _) => format!("is not a known key: use {keys}"),
            };
            self.refusals
                .push(format!("x-orch.{section}.{key} {fault}"));
        }
    }

    /// Turns off the backups and the recovery in the files, which are meant for the original of a
    /// copy. Flags can still ask for them.
    pub fn disable_protection(&mut self) {
        for setting in [Setting::Schedule, Setting::MaxLoss] {
            self.protection.insert(setting, OFF.to_owned());
        }
        let prefix = format!("{POLICY}.");
        for service in self.services.values_mut() {
            if let Some(labels) = service.keys["deploy"]["labels"].as_object_mut() {
                labels.retain(|key, _| !key.starts_with(&prefix));
            }
        }
    }

    /// Applies the `given` flags, or else those that the services are `deployed` with, or had when
    /// they were removed. [`Self::check`] then refuses settings that are incomplete.
    pub fn set_protection_flags(
        &mut self,
        given: &ProtectionFlags,
        deployed: &StoredFlags,
        former: &StoredFlags,
    ) {
        let mut earlier = deployed.clone();
        for (name, flags) in former
            .iter()
            .filter(|(name, _)| self.services.contains_key(*name))
        {
            earlier.entry(name.clone()).or_insert(flags.clone());
        }
        for setting in Setting::ALL {
            self.remember(setting.flag(), setting.value_in(given), &earlier);
        }
        let refusals = Setting::ALL.map(|setting| {
            let needed = setting.needs()?;
            let mut users = self
                .services
                .values()
                .filter(|service| self.setting(service, setting).is_some());
            // `--backup off` is enough to turn backups off.
            let is_lacking = users.any(|service| match needed {
                Setting::Repository => self.setting(service, needed).is_none(),
                Setting::Schedule
                | Setting::Keep
                | Setting::Verify
                | Setting::MaxLoss
                | Setting::After => self.stated(service, needed).is_none(),
            });
            is_lacking.then(|| {
                format!(
                    "{} needs {}: add that, or set the former to \"{OFF}\"",
                    setting.describe(),
                    needed.describe()
                )
            })
        });
        self.refusals.extend(refusals.into_iter().flatten());
    }

    /// A flag goes before the file.
    fn stated<'a>(&'a self, service: &'a Service, setting: Setting) -> Option<&'a str> {
        let in_file = self.protection.get(&setting).map(String::as_str);
        service.remembered(setting.flag()).or(in_file)
    }

    fn setting<'a>(&'a self, service: &'a Service, setting: Setting) -> Option<&'a str> {
        self.stated(service, setting).filter(|value| *value != OFF)
    }

    /// Whether a service has `x-orch: {backup: false}`.
    pub(super) fn declines_backups(&self, name: &str) -> bool {
        let service = self.services.get(name);
        service.is_some_and(|service| service.opt_out.backup)
    }

    /// Whether any service is subject to this setting.
    pub fn has_setting(&self, setting: Setting) -> bool {
        let mut services = self.services.values();
        services.any(|service| self.setting(service, setting).is_some())
    }
}
