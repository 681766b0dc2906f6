//! Where the variables of a service come from. A `.env` is usually not in the repository, so
//! neither another checkout nor an earlier deployment knows its values.

use serde::{Deserialize, Serialize};

use crate::Names;

/// What a checkout says about the variables of one service. It has no values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Variables {
    /// The entries of its environment whose values are not written in the Compose files.
    pub external: Names,
    /// Of the variables that the files use without a default, those that have a value.
    pub assigned: Names,
    /// Those that are set, but empty.
    pub empty: Names,
    /// Those that are not set.
    pub unset: Names,
    /// What its `env_file` gives it.
    pub files: EnvFiles,
}

/// The `env_file` of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EnvFiles {
    /// As the Compose files write them.
    pub paths: Names,
    /// The entries of its environment that come from there.
    pub names: Names,
}

/// What the record keeps of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct KnownVariables {
    /// See [`Variables::external`].
    pub external: Names,
    /// The variables that deployments have given a value, and have not emptied since.
    pub assigned: Names,
    /// See [`Variables::files`].
    pub files: EnvFiles,
}

/// What a rollback does with the external variables that differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum VariableChoice {
    /// They stay as they are today.
    Keep,
    /// They go back too.
    Restore,
}

impl KnownVariables {
    /// Takes up a deployment. That may fail, so it forgets no variable that the files have dropped.
    pub fn follow(&mut self, new: &Variables) {
        self.external.clone_from(&new.external);
        self.files.clone_from(&new.files);
        self.assigned = &(&self.assigned | &new.assigned) - &new.empty;
    }
}
