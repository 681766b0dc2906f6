//! Network policy and bans.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// An element of `GET /orch/bans`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Ban {
    /// An address or a CIDR.
    pub range: String,
    pub reason: String,
    pub updated_at: String,
    /// `null` for never.
    pub expires_at: Option<String>,
    /// The fields above are those of the owner whose ban lasts longest.
    pub owners: Vec<BanOwner>,
}

/// One owner's ban of a range.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BanOwner {
    pub name: String,
    pub reason: String,
    /// `null` for never.
    pub expires_at: Option<String>,
}

/// The body of `POST /orch/bans`. That of `POST /orch/bans/remove` has only ranges.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct BanSpec {
    pub ranges: Vec<String>,
    /// `null` for a permanent ban.
    pub seconds: Option<u64>,
    pub reason: String,
}

/// The response to `POST /orch/bans/remove`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Unbanned {
    /// The ranges that had no ban.
    pub missing: Vec<String>,
}

/// The body of `POST /orch/networks/{id}/only`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct Restriction {
    /// The value of the label `orch.only`; empty removes it.
    pub only: String,
}

/// The response to `GET /orch/policy/check`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PolicyCheck {
    pub allowed: bool,
    /// What each label says.
    pub reasons: Vec<String>,
    pub warnings: Vec<String>,
}

/// The response to `GET /orch/stacks/{name}/policy`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Suggestion {
    /// By the services' names in the stack file.
    pub services: BTreeMap<String, SuggestedPolicy>,
    /// The seconds since the first connection that was counted.
    pub seconds: u64,
    /// Why it may be incomplete.
    pub warnings: Vec<String>,
}

/// The values of a service's labels.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SuggestedPolicy {
    pub from: String,
    pub to: String,
}
