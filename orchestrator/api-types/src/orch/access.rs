//! Tokens, the API over TLS, and the audit log.

use serde::{Deserialize, Serialize};

/// A role with its limits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct Rights {
    pub role: String,
    /// Empty for all.
    pub stacks: Vec<String>,
    /// Shared networks that a deployer may join.
    pub networks: Vec<String>,
    /// Secrets outside its stacks that it may use.
    pub secrets: Vec<String>,
    /// The same for configs.
    pub configs: Vec<String>,
    /// Repositories that it may push to and use.
    pub images: Vec<String>,
    /// What it may publish, as `PORT[-PORT][/PROTOCOL]`.
    pub ports: Vec<String>,
    /// Host names that it may route. A wildcard stands for one or more labels.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// Stacks whose data it may copy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub data_from: Vec<String>,
    /// Whether it may set `traefik.*` labels while the HTTP proxy follows them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub traefik_labels: bool,
    /// Whether a viewer may read logs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub logs: bool,
}

/// The body of `POST /orch/tokens/{name}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct TokenUpdate {
    /// Stacks and grants, without a role.
    pub add: Rights,
    pub remove: Rights,
    /// Seconds from now until it expires; `null` for no change.
    pub lifetime: Option<u64>,
    pub never_expires: bool,
}

/// The body of `POST /orch/stacks/check`: what a deployment is going to create and use.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct StackDraft {
    pub name: String,
    /// Specs, in which networks are given by name.
    pub services: Vec<crate::ServiceSpec>,
    /// The requests that create networks.
    pub networks: Vec<serde_json::Value>,
    pub secrets: Vec<FileDraft>,
    pub configs: Vec<FileDraft>,
    /// The names of the images to push.
    pub images: Vec<String>,
}

/// A secret or config of a [`StackDraft`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct FileDraft {
    pub name: String,
    pub external: bool,
}

/// An element of the response to a [`StackDraft`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MissingRight {
    /// `stack`, `services`, `networks`, `secrets`, `configs` or `images`.
    pub section: String,
    /// The object's name in the cluster.
    pub name: String,
    /// Its field, as the Engine API names it.
    pub field: String,
    pub reason: String,
    /// The flag of `orchctl token update` that would allow it.
    pub grant: Option<String>,
}

/// The body of `POST /orch/tokens`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct TokenSpec {
    pub name: String,
    pub rights: Rights,
    /// Seconds until it expires; `null` for never.
    pub lifetime: Option<u64>,
    /// Whether it also gets a client certificate.
    pub certificate: bool,
}

/// The response to `POST /orch/tokens`. The cluster keeps no copy of these secrets.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NewToken {
    #[serde(rename = "ID")]
    pub id: String,
    /// For `Authorization: Bearer`.
    pub secret: String,
    pub context: Option<TokenContext>,
}

/// What a Docker context needs. Certificates and the key are PEM.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TokenContext {
    /// `tcp://HOST:PORT`.
    pub host: String,
    /// `host`, and the other addresses at which the API can be reached.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub managers: Vec<String>,
    #[serde(rename = "CA")]
    pub ca: String,
    pub certificate: String,
    pub key: String,
}

/// An element of `GET /orch/tokens`. Times are RFC 3339.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Token {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub rights: Rights,
    pub has_certificate: bool,
    pub created_at: String,
    pub expires_at: Option<String>,
    pub last_used_at: Option<String>,
}

/// `GET /orch/caller`: who orchd takes the client for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Caller {
    pub name: String,
    pub rights: Rights,
    /// Whether it may use this node's engine, to build and pull for instance.
    pub may_use_engine: bool,
}

/// The body of `POST /orch/api`. A missing port or list of names stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct RemoteApiSpec {
    pub enabled: bool,
    pub port: Option<u16>,
    pub names: Option<Vec<String>>,
    /// Whether to replace the CA, which invalidates all contexts.
    #[serde(rename = "RotateCA")]
    pub rotate_ca: bool,
}

/// `GET /orch/api`, and the response to a change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RemoteApi {
    pub enabled: bool,
    pub port: u16,
    pub names: Vec<String>,
    /// The CA's certificate; empty if the API was never enabled.
    #[serde(rename = "CA")]
    pub ca: String,
    pub managers: Vec<ApiListener>,
}

/// A manager's listener.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ApiListener {
    pub node: String,
    /// `tcp://HOST:PORT`.
    pub host: String,
    /// Why it does not listen; usually empty.
    pub error: String,
}

/// A line of the audit log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AuditRecord {
    /// RFC 3339 in UTC with nine decimals, so that the texts sort by time.
    pub time: String,
    /// The node that got the request.
    pub node: String,
    /// Such as `token:ci` or `uid:1000`.
    pub caller: String,
    /// The client's address, or its process on a local socket.
    pub source: String,
    pub role: String,
    /// Such as `service.update`.
    pub action: String,
    pub object: String,
    /// The names of the fields that were changed or refused.
    pub fields: Vec<String>,
    /// `ok`, `refused`, `failed`, or `interrupted` if the client left before the response.
    pub result: String,
    /// The HTTP status, if there was a response.
    pub status: Option<u16>,
}

/// `GET /orch/audit`: the newest records that fit, the oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Audit {
    pub records: Vec<AuditRecord>,
    /// The nodes whose records are missing, each with the reason.
    pub errors: Vec<String>,
}

impl Audit {
    /// The most records in one response.
    pub const PAGE: usize = 1000;
}
