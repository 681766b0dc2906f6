//! Translates the keys of a service's container that become labels, or that Compose reads
//! differently than a stack does.

use std::collections::BTreeMap;
use std::path::Path;

use orch_common::hook::Hook;
use orch_common::labels::container::{CPU_SHARES, DOMAIN_NAME, POST_START, PRE_STOP, RUNTIME};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Project, Service, entries, take, text};

/// The runtime that every engine has.
const DEFAULT_RUNTIME: &str = "runc";

/// A hook as Compose prints it.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct WrittenHook {
    command: Option<Vec<String>>,
    user: Option<String>,
    privileged: bool,
    working_dir: Option<String>,
    environment: BTreeMap<String, Option<String>>,
}

impl From<WrittenHook> for Hook {
    fn from(written: WrittenHook) -> Self {
        let variables = written.environment.iter();
        Self {
            environment: Vec::from_iter(
                variables.map(|(name, value)| variable(name, value.as_deref())),
            ),
            command: written.command.unwrap_or_default(),
            user: written.user,
            privileged: written.privileged,
            working_dir: written.working_dir,
        }
    }
}

impl Service {
    /// Call this after the limits have moved to `deploy`.
    pub(super) fn translate_container(&mut self) {
        self.translate_hooks("post_start", POST_START);
        self.translate_hooks("pre_stop", PRE_STOP);
        if self.keys["runtime"] == DEFAULT_RUNTIME {
            take(&mut self.keys, "runtime");
        }
        for (key, label) in [("runtime", RUNTIME), ("domainname", DOMAIN_NAME)] {
            if let Value::String(value) = take(&mut self.keys, key) {
                self.keys["labels"][label] = json!(value);
            }
        }
        if let Some(shares) = integer(&take(&mut self.keys, "cpu_shares")) {
            self.keys["labels"][CPU_SHARES] = json!(shares.to_string());
        }
        self.translate_swap();
        self.leave_out_cpu_reservation();
        if let Some(condition) = self.keys.pointer_mut("/deploy/restart_policy/condition") {
            match text(condition) {
                "always" | "unless-stopped" => *condition = json!("any"),
                "no" => *condition = json!("none"),
                _ => {}
            }
        }
    }

    fn translate_hooks(&mut self, key: &str, label: &str) {
        let written = take(&mut self.keys, key);
        let hooks = match serde_json::from_value::<Option<Vec<WrittenHook>>>(written) {
            Ok(hooks) => Vec::from_iter(hooks.into_iter().flatten().map(Hook::from)),
            Err(error) => return self.refuse(key, &error.to_string()),
        };
        if hooks.iter().any(|hook| hook.command.is_empty()) {
            self.refusals
                .push(format!("{key} has a hook without a command"));
        } else if !hooks.is_empty() {
            self.keys["labels"][label] = json!(json!(hooks).to_string());
        }
    }

    /// Compose limits the sum of memory and swap, and a service limits the swap.
    fn translate_swap(&mut self) {
        let Some(total) = integer(&take(&mut self.keys, "memswap_limit")) else {
            return;
        };
        let memory = integer(&self.keys["deploy"]["resources"]["limits"]["memory"]);
        let swap = match (total, memory) {
            (..0, None) => return,
            (..0, Some(_)) => -1,
            (total, Some(memory)) if total >= memory => total.saturating_sub(memory),
            _ => {
                let words = "memswap_limit includes the memory: set a mem_limit that is no larger";
                return self.refusals.push(words.to_owned());
            }
        };
        self.keys["deploy"]["resources"]["swap"] = json!(swap.to_string());
    }

    /// Compose ignores it. On a cluster it would keep tasks from running.
    fn leave_out_cpu_reservation(&mut self) {
        let reservations = self.keys.pointer_mut("/deploy/resources/reservations");
        if reservations.is_some_and(|reserved| !take(reserved, "cpus").is_null()) {
            let warning = "deploy.resources.reservations.cpus has no effect, as in Compose";
            self.warnings.push(warning.to_owned());
        }
    }
}

/// Turns `environment` into a list if a variable has no value, because a map would lose it. The
/// engine removes such a variable from those of the image.
pub(super) fn keep_unset_variables(keys: &mut Value) {
    if entries(&keys["environment"]).any(|(_, value)| value.is_null()) {
        let variables = entries(&keys["environment"]);
        let list = Vec::from_iter(variables.map(|(name, value)| variable(name, value.as_str())));
        keys["environment"] = json!(list);
    }
}

fn variable(name: &str, value: Option<&str>) -> String {
    match value {
        Some(value) => format!("{name}={value}"),
        None => name.to_owned(),
    }
}

/// Compose prints some numbers as text. Zero means that the key is not set.
fn integer(value: &Value) -> Option<i64> {
    let number = value.as_i64().or_else(|| text(value).parse().ok());
    number.filter(|number| *number != 0)
}

impl Project {
    /// Compose reads a seccomp profile from the project's `directory`, but prints its path as it is
    /// written.
    pub fn resolve_profiles(&mut self, directory: &Path) {
        for service in self.services.values_mut() {
            let options = service.keys.get_mut("security_opt");
            for option in options.and_then(Value::as_array_mut).into_iter().flatten() {
                let parts = option.as_str().and_then(|text| text.split_once([':', '=']));
                if let Some(("seccomp", file)) = parts
                    && !["builtin", "unconfined"].contains(&file)
                {
                    *option = format!("seccomp={}", directory.join(file).display()).into();
                }
            }
        }
    }
}
