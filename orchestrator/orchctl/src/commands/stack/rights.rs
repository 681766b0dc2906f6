//! Lists every right that a deployer lacks for a stack or project, by the keys of its file.

use std::collections::BTreeSet;

use anyhow::Result;
use orch_api_types::orch::{Caller, FileDraft, MissingRight, StackDraft};
use orch_common::labels::placement::GROUP;

use crate::client::Client;
use crate::commands::fail_with;
use crate::stack::{Stack, StoredFile};

/// The key for the fields that begin with a text, below `TaskTemplate` and `ContainerSpec`.
const KEYS: [(&str, &str); 31] = [
    ("Name", "name"),
    ("IPAM", "ipam"),
    ("Image", "image"),
    ("Mounts", "volumes"),
    ("Hostname", "hostname"),
    ("LogDriver", "logging"),
    ("Ulimits", "ulimits"),
    ("CapabilityAdd", "cap_add"),
    ("OomScoreAdj", "oom_score_adj"),
    ("Privileges", "security_opt"),
    ("EndpointSpec", "ports"),
    ("Networks.Aliases", "container_name or aliases"),
    ("orch.replica-name", "container_name"),
    ("Networks", "networks"),
    ("Secrets", "secrets"),
    ("Configs", "configs"),
    ("Labels.orch.privileged", "privileged"),
    ("Labels.orch.devices", "devices"),
    ("Labels.orch.gpus", "gpus"),
    ("Labels.orch.namespace.network", "network_mode"),
    ("Labels.orch.namespace.pid", "pid"),
    ("Labels.orch.namespace.ipc", "ipc"),
    ("Labels.orch.namespace.uts", "uts"),
    ("Labels.orch.namespace.cgroup", "cgroup"),
    ("Labels.orch.namespace.user", "userns_mode"),
    ("Labels.orch.post-start", "post_start"),
    ("Labels.orch.pre-stop", "pre_stop"),
    ("Labels.orch.runtime", "runtime"),
    ("Labels.orch.cpu-shares", "cpu_shares"),
    ("Labels.orch.security-opt", "security_opt"),
    ("Labels.orch.engine-socket", "volumes"),
];

/// The caller, if it may not use the manager's engine. Docker has no roles.
pub async fn limited_caller(client: &Client) -> Option<Caller> {
    let caller = client.get_orch("/caller").json::<Caller>().await;
    caller.ok().filter(|caller| !caller.may_use_engine)
}

/// Fails with all that the `caller` lacks to deploy a stack and push its `images`. `key_of` gives
/// the key in the file for a section and a name in the cluster.
pub async fn check(
    (client, caller): (&Client, &Caller),
    (name, stack): (&str, &Stack),
    images: Vec<String>,
    key_of: impl Fn(&str, &str) -> String,
) -> Result<()> {
    let file = |file: &StoredFile| FileDraft {
        name: file.name.clone(),
        external: file.spec.is_none(),
    };
    let draft = StackDraft {
        name: name.to_owned(),
        services: stack
            .services
            .iter()
            .map(|service| service.spec.clone())
            .collect(),
        networks: stack
            .networks
            .iter()
            .filter_map(|network| network.request.clone())
            .collect(),
        secrets: stack.secrets.iter().map(file).collect(),
        configs: stack.configs.iter().map(file).collect(),
        images,
    };
    let call = client.post_orch("/stacks/check").body(&draft)?;
    let mut missing: Vec<MissingRight> = call.json().await?;
    // A project's placement groups are named after its volumes, so one edit corrects both.
    if missing
        .iter()
        .any(|right| right.field.ends_with("Mounts.Source"))
    {
        missing.retain(|right| !right.field.ends_with(GROUP));
    }
    let mut lines = Vec::from_iter(missing.iter().map(|right| {
        let (object, reason) = (key_of(&right.section, &right.name), &right.reason);
        match right.section.as_str() {
            "stack" | "images" => format!("{}: {reason}", right.name),
            "secrets" | "configs" => format!("{object}: {reason}"),
            _ => format!("{object}.{}: {reason}", key_of_field(&right.field)),
        }
    }));
    let grants = BTreeSet::from_iter(missing.iter().filter_map(|right| right.grant.as_deref()));
    if let Some(token) = caller
        .name
        .strip_prefix("token:")
        .filter(|_| !grants.is_empty())
    {
        let flags = shlex::try_join(grants.iter().flat_map(|grant| grant.splitn(2, ' ')))?;
        lines.push(format!(
            "An admin can add the grants: orchctl token update {token} {flags}"
        ));
    }
    fail_with(lines)
}

fn key_of_field(field: &str) -> String {
    let field = field
        .trim_start_matches("TaskTemplate.")
        .trim_start_matches("ContainerSpec.");
    let known = KEYS.iter().find(|(start, _)| field.starts_with(start));
    known.map_or_else(
        || field.replacen("Labels.", "labels.", 1),
        |(_, key)| (*key).to_owned(),
    )
}
