//! Replaces the keys of a service that a stack lacks, or reads differently.

use std::time::Duration;

use orch_common::labels::container::GPUS;
use orch_common::labels::placement::FAILOVER;
use serde_json::{Value, json};

use super::{Service, items, literal, push, take, text};
use crate::spec::with_tag;

/// Keys whose loss would change what runs, and what to use instead.
const REFUSED: &[(&str, &str)] = &[
    (
        "cgroup_parent",
        "limit the service with cpus and mem_limit instead",
    ),
    ("credential_spec", "it is for Windows containers"),
    (
        "device_cgroup_rules",
        "list the devices under devices instead",
    ),
    (
        "external_links",
        "join an external network, and use the other service's name",
    ),
    (
        "mac_address",
        "a task's MAC address follows its IP address; use network_mode: host",
    ),
    ("models", "run the model server as a service"),
    (
        "pre_start",
        "run the command as a service, and wait for it with depends_on",
    ),
    ("provider", "provision the resource before the deployment"),
    ("use_api_socket", "bind-mount /var/run/docker.sock instead"),
];
/// Keys that only tune a container.
const TUNING: &[&str] = &[
    "annotations",
    "blkio_config",
    "cpu_count",
    "cpu_percent",
    "cpu_rt_period",
    "cpu_rt_runtime",
    "cpuset",
    "mem_swappiness",
    "oom_kill_disable",
    "storage_opt",
];
/// Keys that Compose has applied, or that do not concern a container.
const SPENT: &[&str] = &[
    "develop",
    "env_file",
    "expose",
    "extends",
    "label_file",
    "profiles",
];
/// The generic resource that a node with GPUs announces.
const GPU_RESOURCE: &str = "gpu";
const DAY: Duration = Duration::from_secs(86_400);

/// `pull_policy`
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PullPolicy {
    /// Pull or build the image if it is missing.
    #[default]
    Missing,
    /// Pull it if the last pull is longer ago than this; zero for `always`.
    Every(Duration),
    /// Never pull it.
    Never,
    /// Always build it.
    Build,
}

pub(super) fn read(project: &str, name: &str, mut keys: Value) -> Service {
    let (image, is_built) = (
        take(&mut keys, "image"),
        !take(&mut keys, "build").is_null(),
    );
    let mut service = Service {
        image: with_tag(
            image
                .as_str()
                .unwrap_or(&format!("{project}-{name}").to_lowercase()),
        ),
        has_image_key: image.is_string(),
        is_built,
        hides_logs: take(&mut keys, "attach") == false,
        lowest_port: lowest_port(&keys),
        exposed: exposed(&keys).collect(),
        keys,
        ..Service::default()
    };
    service.leave_out();
    service.read_pull_policy();
    service.translate_resources();
    service.translate_container();
    service.complete_ulimits();
    service.translate_gpus();
    service.translate_platform();
    service.translate_process();
    service
}

fn exposed(keys: &Value) -> impl Iterator<Item = String> {
    let targets = items(&keys["ports"]).map(|port| {
        let protocol = port["protocol"].as_str().unwrap_or("tcp");
        format!("{}/{protocol}", port["target"])
    });
    // Some files have `expose: ["80:80"]`.
    let listed = items(&keys["expose"]).filter_map(|port| text(port).rsplit(':').next());
    listed.map(str::to_lowercase).chain(targets)
}

fn lowest_port(keys: &Value) -> Option<u16> {
    exposed(keys)
        .filter_map(|port| port.split(['/', '-']).next()?.parse().ok())
        .min()
}

impl Service {
    pub(super) fn refuse(&mut self, key: &str, alternative: &str) {
        self.refusals.push(format!(
            "{key} is not supported on a cluster: {alternative}"
        ));
    }

    fn leave_out(&mut self) {
        for key in SPENT {
            take(&mut self.keys, key);
        }
        for key in TUNING {
            if !take(&mut self.keys, key).is_null() {
                self.warnings
                    .push(format!("{key} has no effect on a cluster"));
            }
        }
        for (key, alternative) in REFUSED {
            if !take(&mut self.keys, key).is_null() {
                self.refuse(key, alternative);
            }
        }
    }

    fn read_pull_policy(&mut self) {
        let (policy, after) = (
            take(&mut self.keys, "pull_policy"),
            take(&mut self.keys, "pull_refresh_after"),
        );
        let every = |text: &str| {
            orch_units::parse_long_duration(text).map_or(PullPolicy::Missing, PullPolicy::Every)
        };
        self.pull_policy = match text(&policy) {
            "always" => PullPolicy::Every(Duration::ZERO),
            "daily" => PullPolicy::Every(DAY),
            "weekly" => PullPolicy::Every(7 * DAY),
            "refresh" => every(text(&after)),
            "never" => PullPolicy::Never,
            "build" => PullPolicy::Build,
            other => every(other.strip_prefix("every_").unwrap_or_default()),
        };
    }

    fn translate_resources(&mut self) {
        let (quota, period) = (
            take(&mut self.keys, "cpu_quota"),
            take(&mut self.keys, "cpu_period"),
        );
        if let Some(quota) = quota.as_f64().filter(|quota| *quota > 0.0) {
            // The kernel's default period, in microseconds.
            self.keys["cpus"] = json!(format!(
                "{:.6}",
                quota / period.as_f64().unwrap_or(100_000.0)
            ));
        }
        for (key, section, field) in [
            ("cpus", "limits", "cpus"),
            ("mem_limit", "limits", "memory"),
            ("pids_limit", "limits", "pids"),
            ("mem_reservation", "reservations", "memory"),
        ] {
            let value = take(&mut self.keys, key);
            // -1 means unlimited.
            if !value.is_null() && value != -1 && value != "-1" {
                self.keys["deploy"]["resources"][section][field] = value;
            }
        }
    }

    /// Compose leaves out limits of 0.
    fn complete_ulimits(&mut self) {
        let ulimits = self.keys.get_mut("ulimits").and_then(Value::as_object_mut);
        let limits = ulimits.into_iter().flat_map(|all| all.values_mut());
        for limit in limits.filter_map(Value::as_object_mut) {
            for key in ["soft", "hard"] {
                limit.entry(key).or_insert(json!(0));
            }
        }
    }

    /// Services share a node's GPUs, as they do under Compose, so none is reserved.
    fn translate_gpus(&mut self) {
        let reservations = self.keys.pointer_mut("/deploy/resources/reservations");
        let reserved = reservations
            .map(|of| take(of, "devices"))
            .unwrap_or_default();
        let gpus = take(&mut self.keys, "gpus");
        // The only string is "all".
        let gpus = if gpus.is_string() { json!([{}]) } else { gpus };
        let is_gpu = |request: &&Value| items(&request["capabilities"]).any(|name| name == "gpu");
        let requests: Vec<&Value> = items(&gpus)
            .chain(items(&reserved).filter(is_gpu))
            .collect();
        if requests.len() > 1 || !items(&reserved).all(|request| is_gpu(&request)) {
            return self.refuse(
                "deploy.resources.reservations.devices",
                "use one request, with the capability gpu",
            );
        }
        let Some(request) = requests.first() else {
            return;
        };
        if !request["options"].is_null() {
            return self.refuse("gpus.options", "configure the driver on the nodes");
        }
        self.keys["labels"][GPUS] = json!(gpu_label(request));
        let resource = json!({"discrete_resource_spec": {"kind": GPU_RESOURCE, "value": 0}});
        push(
            &mut self.keys["deploy"]["resources"]["reservations"]["generic_resources"],
            resource,
        );
    }

    fn translate_platform(&mut self) {
        text(&take(&mut self.keys, "platform")).clone_into(&mut self.platform);
        // Nodes report the kernel's names.
        let architecture = match self.platform.split('/').nth(1) {
            Some("amd64") => "x86_64",
            Some("arm64") => "aarch64",
            Some("arm" | "386") | None => return,
            Some(other) => other,
        };
        let constraint = format!("node.platform.arch=={architecture}");
        push(
            &mut self.keys["deploy"]["placement"]["constraints"],
            constraint,
        );
    }

    fn translate_process(&mut self) {
        let variables = self
            .keys
            .get_mut("environment")
            .and_then(Value::as_object_mut);
        for value in variables.into_iter().flat_map(|all| all.values_mut()) {
            if let Value::String(text) = value {
                *text = literal(text);
            }
        }
        // The API cannot tell an empty entry point from the image's.
        if self.keys["entrypoint"] == json!([]) || self.keys["entrypoint"] == json!([""]) {
            self.keys["entrypoint"] = take(&mut self.keys, "command");
            if items(&self.keys["entrypoint"]).next().is_none() {
                self.refuse("entrypoint", "an empty one needs a command");
            }
        }
        if self.keys["restart"].is_null() && self.keys["deploy"]["restart_policy"].is_null() {
            self.keys["restart"] = json!("no");
        }
        if self.keys["deploy"]["labels"][FAILOVER].is_null() {
            self.keys["deploy"]["labels"][FAILOVER] = json!("always");
        }
        let device = |device: &Value| match device.as_str() {
            Some(short) => short.to_owned(),
            None => ["source", "target", "permissions"]
                .map(|key| text(&device[key]))
                .join(":")
                .trim_end_matches(':')
                .to_owned(),
        };
        let devices: Vec<String> = items(&take(&mut self.keys, "devices"))
            .map(device)
            .collect();
        if devices.iter().any(|device| !device.starts_with('/')) {
            self.refuse("devices", "CDI names are not known; use a path, or gpus");
        } else if !devices.is_empty() {
            self.keys["devices"] = json!(devices);
        }
    }
}

fn gpu_label(request: &Value) -> String {
    let list = |key: &str| {
        Vec::from_iter(items(&request[key]).map(text).filter(|item| *item != "gpu")).join(",")
    };
    let which = match (list("device_ids"), request["count"].as_u64()) {
        (ids, _) if !ids.is_empty() => format!("device={ids}"),
        (_, Some(count)) if count > 0 => count.to_string(),
        _ => "all".to_owned(),
    };
    let options = [
        ("driver", text(&request["driver"]).to_owned()),
        ("capabilities", list("capabilities")),
    ];
    let options = options.iter().filter(|(_, value)| !value.is_empty());
    options.fold(which, |label, (key, value)| {
        format!("{label};{key}={value}")
    })
}
