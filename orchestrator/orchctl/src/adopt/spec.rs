//! The specification of a service for the other cluster, and that of helpers that run once.

use orch_api_types::{
    ContainerSpec, FileReference, FileTarget, Job, Mode, Mount, Placement, RestartPolicy,
    ServiceSpec, TaskSpec, edit,
};
use serde_json::{Value, json};

use super::manner::{REPLACES, alone};
use super::{Cluster, cronjob, id, is_encrypted_in_swarm, named, spec_of};
use crate::client::name;
use crate::model::{ENCRYPTED_OPTION, Node};
use crate::spec::SpecError;

/// Label of a halted service, with the number of tasks that it had.
const REPLICAS: &str = "com.orchd.adopt.replicas";
/// Beginning of the labels of a copied network with the aliases of the Swarm's services there. The
/// service's name follows.
const ALIASES: &str = "com.orchd.adopt.aliases.";
/// No host meets this constraint, so a global service that has it has no tasks.
const NOWHERE: &str = "node.labels.com.orchd.adopt == nowhere";

/// Translates a specification from one cluster for the other: the same networks, secrets and
/// configs have equal names but other ids.
fn translated(spec: &Value, from: &Cluster, to: &Cluster) -> Result<Value, SpecError> {
    let mut spec = spec.clone();
    let same = |known: &[Value], there: &[Value], wanted: &str| -> Result<String, SpecError> {
        let object = known.iter().find(|object| id(object) == wanted);
        let name = object.and_then(name).unwrap_or(wanted);
        let object = named(there, name);
        let missing = || SpecError::new(format!("there is no {name} in the other cluster"));
        object
            .map(|object| id(object).to_owned())
            .ok_or_else(missing)
    };
    edit(&mut spec, |spec: &mut ServiceSpec| {
        let task = &mut spec.task_template;
        for network in task.networks.iter_mut().chain(&mut spec.networks) {
            network.target = same(&from.networks, &to.networks, &network.target)?;
        }
        for secret in &mut task.container_spec.secrets {
            secret.secret_id = same(&from.secrets, &to.secrets, &secret.secret_id)?;
        }
        for config in &mut task.container_spec.configs {
            config.config_id = same(&from.configs, &to.configs, &config.config_id)?;
        }
        Ok::<(), SpecError>(())
    })?;
    Ok(spec)
}

/// The request for a copy of a Swarm's network. The Swarm's containers are on it, too, so that both
/// clusters' services find each other. Only managers of the Swarm know its services' aliases, so
/// the copy has them in its labels.
pub fn copy_of(network: &Value, services: &[Value]) -> Value {
    let mut labels = network["Labels"].clone();
    labels[REPLACES] = json!(id(network));
    for service in services {
        let Ok(spec) = spec_of(service) else { continue };
        let networks = spec.task_template.networks.iter().chain(&spec.networks);
        let mut here = networks.filter(|attachment| attachment.target == id(network));
        let aliases = here.next().map(|attachment| attachment.aliases.join(","));
        if let Some(aliases) = aliases.filter(|aliases| !aliases.is_empty()) {
            labels[format!("{ALIASES}{}", spec.name)] = json!(aliases);
        }
    }
    // Subnets are not copied, because both clusters have networks on the same hosts.
    let mut copy = json!({
        "Name": network["Name"], "Driver": "overlay", "Labels": labels, "Attachable": true,
        "Internal": network["Internal"], "EnableIPv6": network["EnableIPv6"],
    });
    if is_encrypted_in_swarm(network) {
        // The Swarm's value is not copied, because orchd would leave the copy plain with `false`.
        copy["Options"] = json!({ ENCRYPTED_OPTION: "true" });
    }
    copy
}

/// The specification of the service that replaces `old`, with the same number of tasks. One that
/// cannot run beside the old one is halted, and bound to the host that has its data. With
/// `ports_follow`, ports of the mesh are left out, to be added later.
pub fn successor(
    old: &Value,
    from: &Cluster,
    to: &Cluster,
    ports_follow: bool,
) -> Result<Value, SpecError> {
    let mut spec = translated(&old["Spec"], from, to)?;
    edit(&mut spec, |spec: &mut ServiceSpec| {
        resume(spec);
        spec.labels.insert(REPLACES.to_owned(), id(old).to_owned());
        if alone(spec).is_some() {
            halt_in_place(spec, &from.hosts_of(id(old)));
        }
        if ports_follow {
            let ports = &mut spec.endpoint_spec.ports;
            ports.retain(|port| port.publish_mode == "host");
        }
        Ok::<(), SpecError>(())
    })?;
    Ok(spec)
}

fn pin(spec: &mut ServiceSpec, host: &str) {
    let constraints = &mut spec.task_template.placement.constraints;
    let is_pinned = |constraint: &String| {
        constraint.starts_with("node.hostname") || constraint.starts_with("node.id")
    };
    if !constraints.iter().any(is_pinned) {
        constraints.push(format!("node.hostname == {host}"));
    }
}

/// Leaves a service without tasks, until [`resume`]. If it has run on one of the hosts only, its
/// data is there, and so it will go on there.
pub fn halt_in_place(spec: &mut ServiceSpec, hosts: &[&Node]) {
    if let ([host], Some(_)) = (hosts, alone(spec)) {
        pin(spec, &host.description.hostname);
    }
    halt(spec);
}

/// Leaves a service without tasks, until [`resume`].
pub fn halt(spec: &mut ServiceSpec) {
    cronjob::suspend(spec);
    match &mut spec.mode.replicated {
        Some(mode) if mode.replicas != Some(0) => {
            let replicas = mode.replicas.replace(0).unwrap_or(1);
            spec.labels
                .insert(REPLICAS.to_owned(), replicas.to_string());
        }
        Some(_) => {}
        None => {
            let constraints = &mut spec.task_template.placement.constraints;
            if !constraints.iter().any(|constraint| constraint == NOWHERE) {
                constraints.push(NOWHERE.to_owned());
            }
        }
    }
}

/// Undoes [`halt`].
pub fn resume(spec: &mut ServiceSpec) {
    cronjob::resume(spec);
    let replicas = spec
        .labels
        .remove(REPLICAS)
        .and_then(|text| text.parse().ok());
    if let (Some(mode), Some(replicas)) = (&mut spec.mode.replicated, replicas) {
        mode.replicas = Some(replicas);
    }
    let constraints = &mut spec.task_template.placement.constraints;
    constraints.retain(|constraint| constraint != NOWHERE);
}

/// A job of the Swarm that runs orchctl once on one host, to talk to the orchd there. `program` and
/// `folders` are mounted from the host, so any image will do.
pub fn helper(
    name: &str,
    node: &str,
    image: &str,
    (program, folders): (&str, &[String]),
    words: &[String],
    secret: Option<&Value>,
) -> ServiceSpec {
    const SOCKET: [&str; 2] = ["--host", "unix:///run/orchd/docker.sock"];
    let mount = |source: &str, target: &str| Mount {
        kind: "bind".to_owned(),
        source: source.to_owned(),
        target: target.to_owned(),
        read_only: true,
        ..Mount::default()
    };
    let mut mounts = vec![
        mount(program, "/orchctl"),
        mount("/run/orchd", "/run/orchd"),
    ];
    mounts.extend(folders.iter().map(|folder| mount(folder, folder)));
    let command = ["/orchctl"]
        .iter()
        .chain(&SOCKET)
        .map(|word| (*word).to_owned());
    let secret = secret.map(|secret| {
        let file = FileTarget {
            name: "secret".to_owned(),
            uid: "0".to_owned(),
            gid: "0".to_owned(),
            mode: Some(0o400),
        };
        FileReference::to_secret(
            id(secret),
            crate::client::name(secret).unwrap_or_default(),
            file,
        )
    });
    ServiceSpec {
        name: name.to_owned(),
        task_template: TaskSpec {
            container_spec: ContainerSpec {
                image: image.to_owned(),
                command: command.chain(words.iter().cloned()).collect(),
                user: "0".to_owned(),
                mounts,
                secrets: secret.into_iter().collect(),
                ..ContainerSpec::default()
            },
            placement: Placement {
                constraints: vec![format!("node.id == {node}")],
                ..Placement::default()
            },
            restart_policy: Some(RestartPolicy {
                condition: "none".to_owned(),
                ..RestartPolicy::default()
            }),
            ..TaskSpec::default()
        },
        mode: Mode {
            replicated_job: Some(Job {
                max_concurrent: Some(1),
                total_completions: Some(1),
            }),
            ..Mode::default()
        },
        ..ServiceSpec::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::from_value;

    #[test]
    fn networks_and_secrets_of_an_adopted_service_are_found_by_name() {
        let side = |network, secret| Cluster {
            networks: vec![json!({"Id": network, "Name": "front"})],
            secrets: vec![json!({"ID": secret, "Spec": {"Name": "key"}})],
            ..Cluster::default()
        };
        let spec = |network, secret| {
            json!({"Name": "web", "New": 1, "TaskTemplate": {
                "ContainerSpec": {"Secrets": [{"SecretID": secret, "SecretName": "key"}]},
                "Networks": [{"Target": network, "Aliases": ["web"]}]}})
        };
        let (swarm, orchd) = (side("n1", "s1"), side("n2", "s2"));
        let moved = translated(&spec("n1", "s1"), &swarm, &orchd).unwrap();
        assert_eq!(moved, spec("n2", "s2"));
        let error = translated(&spec("n1", "s1"), &swarm, &Cluster::default());
        assert!(error.unwrap_err().to_string().contains("no front"));
    }

    #[test]
    fn copied_network_is_attachable_and_has_the_aliases_of_swarm_services() {
        let network = json!({"Id": "n1", "Name": "front", "Labels": null, "Attachable": false});
        let service = |name, target, aliases: &[&str]| {
            json!({"Spec": {"Name": name, "TaskTemplate": {"Networks": [
                {"Target": target, "Aliases": aliases}]}}})
        };
        let services = [
            service("web", "n1", &["www", "site"]),
            service("db", "n1", &[]),
            service("other", "n2", &["www"]),
        ];
        let copy = copy_of(&network, &services);
        let labels = json!({REPLACES: "n1", "com.orchd.adopt.aliases.web": "www,site"});
        assert_eq!(copy["Labels"], labels);
        assert_eq!(copy["Attachable"], true);
    }

    #[test]
    fn copy_of_an_encrypted_network_is_encrypted_whatever_the_value_of_the_option_is() {
        let copy = |options: Value| {
            let network = json!({"Id": "n1", "Name": "front", "Options": options});
            assert_eq!(crate::adopt::why_not_copied(&network), None);
            copy_of(&network, &[])
        };
        for value in ["", "true", "false"] {
            let copy = copy(json!({"encrypted": value, "other": "1"}));
            assert_eq!(copy["Options"], json!({"encrypted": "true"}), "{value}");
        }
        assert_eq!(copy(json!({"other": "1"})).get("Options"), None);
    }

    #[test]
    fn adopted_service_that_writes_data_begins_with_no_replicas_and_stays_on_its_host() {
        let node: Node = from_value(
            json!({"ID": "n", "Description": {"Hostname": "n1"}, "Status": {"State": "ready"}}),
        )
        .unwrap();
        let task = json!({"ServiceID": "s1", "NodeID": "n", "Status": {"State": "running"}});
        let swarm = Cluster {
            nodes: vec![node],
            tasks: vec![from_value(task).unwrap()],
            ..Cluster::default()
        };
        let old = json!({"ID": "s1", "Spec": {"Name": "db", "Mode": {"Replicated": {"Replicas": 2}},
            "TaskTemplate": {"ContainerSpec": {"Mounts": [
                {"Type": "volume", "Source": "data", "Target": "/data"}]}}}});
        let mut new = successor(&old, &swarm, &Cluster::default(), true).unwrap();
        assert_eq!(new["Mode"]["Replicated"]["Replicas"], 0);
        let pinned = json!(["node.hostname == n1"]);
        assert_eq!(new["TaskTemplate"]["Placement"]["Constraints"], pinned);
        edit(&mut new, |spec: &mut ServiceSpec| {
            resume(spec);
            Ok::<(), SpecError>(())
        })
        .unwrap();
        assert_eq!(new["Mode"]["Replicated"]["Replicas"], 2);
        assert_eq!(new["Labels"], json!({REPLACES: "s1"}));

        // The old service can be resumed in the same way, because it has to continue if the move
        // fails.
        let mut halted = spec_of(&old).unwrap();
        halt_in_place(&mut halted, &swarm.hosts_of("s1"));
        resume(&mut halted);
        assert_eq!(halted.mode.replicated.unwrap().replicas, Some(2));
        let constraints = halted.task_template.placement.constraints;
        assert_eq!(constraints, ["node.hostname == n1"]);
    }
}
