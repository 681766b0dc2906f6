//! `service create`: flags to a new specification.

use orch_api_types::{
    ContainerSpec, EndpointSpec, Job, Mode, Nothing, Replicated, ServiceSpec, TaskSpec,
};

use super::{Resolved, SpecError, common, endpoint_options, labels, schedule};
use crate::args::{CreateLists, ServiceCreate, SharedFlags};

/// Builds the spec. `env_files` are the entries of `--env-file`, which come before `--env`;
/// `resolved` holds the ids of the networks, secrets and configs that the flags name.
pub fn create(
    args: &ServiceCreate,
    env_files: Vec<String>,
    resolved: &Resolved,
) -> Result<ServiceSpec, SpecError> {
    let (image, command_args) = args
        .image_and_args
        .split_first()
        .ok_or_else(|| SpecError::new("\"service create\" requires at least 1 argument"))?;
    let lists = &args.lists;
    let mut own_labels = labels(&lists.label);
    let ports: Vec<_> = lists.publish.iter().flat_map(|spec| &spec.0).collect();
    endpoint_options::put_addresses(&mut own_labels, &ports)?;
    endpoint_options::put(&mut own_labels, &args.shared);
    schedule::put(&mut own_labels, &args.shared.schedule);
    let container = ContainerSpec {
        image: with_tag(image),
        args: command_args.to_vec(),
        // docker always sends this field, and `inspect` shows it.
        init: Some(false),
        ..container(lists, env_files, resolved)?
    };
    let mut spec = ServiceSpec {
        name: args.name.clone().unwrap_or_default(),
        labels: own_labels,
        task_template: task(lists, container, resolved),
        mode: mode(args)?,
        endpoint_spec: EndpointSpec {
            mode: "vip".to_owned(),
            ports: ports.iter().map(|port| port.to_api()).collect(),
        },
        ..ServiceSpec::default()
    };
    common::apply(&mut spec, &args.shared)?;
    Ok(spec)
}

/// Refuses counts where the mode has none.
fn mode(args: &ServiceCreate) -> Result<Mode, SpecError> {
    let SharedFlags {
        replicas,
        max_concurrent,
        replicas_max_per_node,
        ..
    } = args.shared;
    let mode = args.mode.as_str();
    if matches!(mode, "global" | "global-job") {
        for (flag, typed) in [
            ("replicas", replicas.is_some()),
            (
                "replicas-max-per-node",
                replicas_max_per_node.is_some_and(|max| max > 0),
            ),
            ("max-concurrent", max_concurrent.is_some()),
        ] {
            if typed {
                return Err(SpecError::new(format!(
                    "{flag} can only be used with replicated or replicated-job mode"
                )));
            }
        }
    }
    let total = replicas.unwrap_or(1);
    let mut wanted = Mode::default();
    match mode {
        "replicated" if max_concurrent.is_some() => {
            let words = "max-concurrent can only be used with replicated-job mode";
            return Err(SpecError::new(words));
        }
        "replicated" => {
            wanted.replicated = Some(Replicated {
                replicas: Some(total),
            });
        }
        "global" => wanted.global = Some(Nothing {}),
        "replicated-job" => {
            wanted.replicated_job = Some(Job {
                max_concurrent: max_concurrent.or(Some(total)),
                total_completions: Some(total),
            });
        }
        "global-job" => wanted.global_job = Some(Nothing {}),
        other => {
            return Err(SpecError::new(format!(
                "Unknown mode: {other}, only replicated and global supported (and replicated-job \
                 and global-job)"
            )));
        }
    }
    Ok(wanted)
}

fn container(
    lists: &CreateLists,
    env_files: Vec<String>,
    resolved: &Resolved,
) -> Result<ContainerSpec, SpecError> {
    let mut env = Vec::new();
    let typed = lists.env.iter().filter_map(|entry| entry.0.clone());
    for entry in env_files.into_iter().chain(typed) {
        put_env(&mut env, entry);
    }
    let mut spec = ContainerSpec {
        env,
        labels: labels(&lists.container_label),
        sysctls: labels(&lists.sysctl),
        groups: lists.group.clone(),
        mounts: lists.mount.iter().map(|mount| mount.0.clone()).collect(),
        ulimits: lists.ulimit.iter().map(|ulimit| ulimit.to_api()).collect(),
        ..ContainerSpec::default()
    };
    let hosts = lists.host.iter();
    spec.hosts = hosts.filter_map(|mapping| mapping.to_entry()).collect();
    let dns = &mut spec.dns_config;
    dns.nameservers = lists.dns.iter().map(ToString::to_string).collect();
    dns.options.clone_from(&lists.dns_option);
    dns.search.clone_from(&lists.dns_search);
    for reference in &lists.secret {
        let id = resolved.secret(&reference.source)?;
        spec.secrets.push(reference.to_secret(id));
    }
    for reference in &lists.config {
        let id = resolved.config(&reference.source)?;
        spec.configs.push(reference.to_config(id));
    }
    Ok(spec)
}

fn task(lists: &CreateLists, container_spec: ContainerSpec, resolved: &Resolved) -> TaskSpec {
    let mut task = TaskSpec {
        container_spec,
        ..TaskSpec::default()
    };
    let placement = &mut task.placement;
    placement.constraints.clone_from(&lists.constraint);
    let preferences = lists.placement_pref.iter();
    placement.preferences = preferences.map(|preference| preference.to_api()).collect();
    let generic = lists.generic_resource.iter();
    task.resources.reservations.generic_resources =
        generic.map(|resource| resource.to_api()).collect();
    let networks = lists.network.iter();
    task.networks = networks
        .map(|attachment| attachment.to_api(resolved.network(&attachment.target)))
        .collect();
    task.networks.sort_by(|a, b| a.target.cmp(&b.target));
    task
}

/// An image as docker's clients name it: without the default registry, and with a tag, as no tag
/// and no digest mean `latest`.
pub fn with_tag(image: &str) -> String {
    const HUB: [&str; 2] = ["docker.io/", "index.docker.io/"];
    let name = HUB.iter().find_map(|hub| image.strip_prefix(hub));
    let name = name.unwrap_or(image);
    let official = name.strip_prefix("library/");
    let name = official.filter(|name| !name.contains('/')).unwrap_or(name);
    let last = name.rsplit('/').next().unwrap_or_default();
    if last.contains([':', '@']) {
        name.to_owned()
    } else {
        format!("{name}:latest")
    }
}

/// Adds `KEY=value`, in place of an earlier entry for the same key.
pub(super) fn put_env(env: &mut Vec<String>, entry: String) {
    let key = |entry: &str| entry.split('=').next().unwrap_or_default().to_owned();
    env.retain(|existing| key(existing) != key(&entry));
    env.push(entry);
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::{Value, json};

    use super::*;
    use crate::args::{Cli, Command, ServiceCommand};

    fn build(line: &[&str]) -> Result<Value, SpecError> {
        let words = ["orchctl", "service", "create"].iter().chain(line);
        let cli = Cli::try_parse_from(words).unwrap();
        let Command::Service(ServiceCommand::Create(args)) = cli.command else {
            panic!()
        };
        let resolved = Resolved::for_tests(&[("sandbox", "net1")], &[("key", "sec1")]);
        Ok(json!(create(&args, Vec::new(), &resolved)?))
    }

    #[test]
    fn minimal_service_create_sends_the_same_spec_as_docker() {
        assert_eq!(
            build(&["--name", "redis", "redis:7"]).unwrap(),
            json!({
                "Name": "redis",
                "Labels": {},
                "TaskTemplate": {
                    "ContainerSpec": {"Image": "redis:7", "Init": false, "DNSConfig": {}},
                    "Resources": {"Limits": {}, "Reservations": {}},
                    "Placement": {},
                    "ForceUpdate": 0
                },
                "Mode": {"Replicated": {"Replicas": 1}},
                "EndpointSpec": {"Mode": "vip"}
            })
        );
    }

    #[test]
    fn image_names_are_normalised_as_by_docker() {
        for (typed, named) in [
            ("busybox", "busybox:latest"),
            ("docker.io/library/redis:7", "redis:7"),
            ("docker.io/me/web", "me/web:latest"),
            (
                "registry.example:5000/library/web",
                "registry.example:5000/library/web:latest",
            ),
            ("web@sha256:ab", "web@sha256:ab"),
        ] {
            assert_eq!(with_tag(typed), named, "{typed}");
        }
    }

    #[test]
    fn words_after_the_image_belong_to_the_command() {
        let spec = build(&["-d", "busybox", "httpd", "-f", "--name", "x", "-p", "80"]).unwrap();
        let container = &spec["TaskTemplate"]["ContainerSpec"];
        assert_eq!(
            container["Args"],
            json!(["httpd", "-f", "--name", "x", "-p", "80"])
        );
        assert_eq!(spec.get("Name"), None);
        assert_eq!(container["Image"], "busybox:latest");
    }

    #[test]
    fn service_create_flags_set_their_fields_of_the_spec() {
        let line = "--name web -l a=b --container-label c=d -e A=1 -e A=2 --network sandbox -p \
             8080:80 --publish target=53,protocol=udp --limit-cpu 0.5 --limit-memory 64m \
             --memory-swap -1 --memory-swappiness 10 --reserve-memory 32m --constraint node.role==worker --placement-pref \
             spread=node.labels.z --restart-condition on-failure --restart-delay 1s \
             --secret key --update-parallelism 2 --update-order start-first --health-cmd \
             true --health-interval 1s --stop-grace-period 3s --host db:10.0.0.1 \
             --entrypoint \"sh -c 'a b'\" --endpoint-mode dnsrr --replicas 3 --log-driver \
             json-file --log-opt max-size=1m --ulimit nofile=10:20 --read-only --tty=false \
             img";
        let words = shlex::split(line).unwrap();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let spec = build(&words).unwrap();
        let container = &spec["TaskTemplate"]["ContainerSpec"];
        assert_eq!(container["Env"], json!(["A=2"]));
        assert_eq!(container["Labels"], json!({"c": "d"}));
        assert_eq!(container["Command"], json!(["sh", "-c", "a b"]));
        assert_eq!(container["Hosts"], json!(["10.0.0.1 db"]));
        assert_eq!(container["Secrets"][0]["SecretID"], "sec1");
        assert_eq!(container["StopGracePeriod"], 3_000_000_000_u64);
        assert_eq!(
            container["Healthcheck"]["Test"],
            json!(["CMD-SHELL", "true"])
        );
        assert_eq!(container["ReadOnly"], true);
        assert_eq!(container.get("TTY"), None);
        let task = &spec["TaskTemplate"];
        assert_eq!(task["Networks"], json!([{"Target": "net1"}]));
        assert_eq!(task["Resources"]["Limits"]["NanoCPUs"], 500_000_000);
        assert_eq!(task["Resources"]["Reservations"]["MemoryBytes"], 33_554_432);
        assert_eq!(task["Resources"]["SwapBytes"], -1);
        assert_eq!(task["Resources"]["MemorySwappiness"], 10);
        assert_eq!(
            task["RestartPolicy"],
            json!({"Condition": "on-failure", "Delay": 1_000_000_000, "MaxAttempts": 0})
        );
        assert_eq!(
            task["Placement"]["Constraints"],
            json!(["node.role==worker"])
        );
        assert_eq!(
            task["LogDriver"],
            json!({"Name": "json-file", "Options": {"max-size": "1m"}})
        );
        assert_eq!(spec["EndpointSpec"]["Ports"][1]["Protocol"], "udp");
        assert_eq!(spec["EndpointSpec"]["Mode"], "dnsrr");
        assert_eq!(spec["UpdateConfig"]["Parallelism"], 2);
        assert_eq!(spec["UpdateConfig"]["FailureAction"], "pause");
        assert_eq!(spec["Mode"]["Replicated"]["Replicas"], 3);
    }

    #[test]
    fn unknown_service_modes_and_counts_that_a_mode_does_not_have_are_refused() {
        let error = |line: &[&str]| build(line).unwrap_err().to_string();
        assert!(
            error(&["--mode", "global", "--replicas", "2", "x"]).starts_with("replicas can only")
        );
        assert!(error(&["--max-concurrent", "2", "x"]).starts_with("max-concurrent can only"));
        assert!(error(&["--mode", "mesh", "x"]).starts_with("Unknown mode: mesh"));
        assert!(error(&["--endpoint-mode", "magic", "x"]).contains("use vip, dnsrr"));
        let spec = build(&["--mode", "replicated-job", "--replicas", "4", "x"]).unwrap();
        assert_eq!(
            spec["Mode"],
            json!({"ReplicatedJob": {"MaxConcurrent": 4, "TotalCompletions": 4}})
        );
    }
}
