//! `stack prune`: `down` for the stacks that have slept for long, without their files.
//!
//! Only what is named after a stack, and used by no other, is removed with it. Everything else may
//! be shared between branches, even if this stack has created it.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use orch_api_types::ServiceSpec;
use orch_api_types::orch::{Sleep, SleepPhase, StackVolumes};

use super::{Cluster, down, removed};
use crate::args::StackPrune;
use crate::client::{Client, segment};
use crate::commands::stack::started::task::until_stopped;
use crate::commands::stack::{KEPT, objects, remove_one};
use crate::commands::{fail_with, image, warn};
use crate::model::Service;
use crate::project::PROJECT;
use crate::stack::{NAMESPACE, full_name};
use crate::{input, output, view};

/// A stack, with the data that the user agrees to remove.
struct Candidate {
    sleep: Sleep,
    volumes: BTreeSet<String>,
    images: BTreeSet<String>,
}

/// The services of the cluster, from the view of one stack.
struct Services {
    stack: String,
    own: Vec<ServiceSpec>,
    others: Vec<ServiceSpec>,
}

pub async fn run(client: Client, args: &StackPrune) -> Result<()> {
    let cluster = Cluster { client };
    let candidates = list(&cluster.client, args).await?;
    if candidates.is_empty() {
        return Ok(output::line("No stacks to remove")?);
    }
    ensure!(
        args.force || input::agreed("Remove all of these? [y/N] ")?,
        "nothing was removed"
    );
    let mut failures = Vec::new();
    for candidate in candidates {
        let name = candidate.sleep.name.clone();
        if let Err(error) = remove(&cluster, candidate, args).await {
            failures.push(format!("stack {name}: {error:#}"));
        }
    }
    fail_with(failures)
}

/// Finds and prints what is to be removed.
async fn list(client: &Client, args: &StackPrune) -> Result<Vec<Candidate>> {
    let mut groups: Vec<Sleep> = client.get_orch("/sleep").json().await?;
    groups.retain(|sleep| sleep.phase == SleepPhase::Asleep && sleep.seconds >= args.asleep.0);
    let all: Vec<Service> = client.get("/services").json().await?;
    let mut candidates = Vec::new();
    for sleep in groups {
        let (name, services) = (&sleep.name, Services::split(&all, &sleep.name));
        if !services.all_sleep(&sleep) {
            output::diagnostic(&format!(
                "Keeping {name}: it is not a stack whose services all sleep"
            ));
            continue;
        }
        output::line(&format!("{name}: {}", view::sleep_state(&sleep)))?;
        let (mut volumes, mut images) = (BTreeSet::new(), BTreeSet::new());
        if args.volumes {
            let path = format!("/stacks/{}/volumes", segment(name));
            let call = client.get_orch(&path).query("prefixed", "1");
            let mut found: StackVolumes = call.query("copies", "1").json().await?;
            warn(&found.errors);
            // Without labels, a node has not responded. Its data would be left without a stack.
            if found.volumes.iter().any(|copy| copy.labels.is_empty()) {
                output::line("  is kept until the nodes of its volumes respond")?;
                continue;
            }
            // A restored copy is the stack's only if that uses it.
            found.volumes.retain(|copy| {
                let owners = [NAMESPACE, PROJECT].map(|label| copy.labels.get(label));
                owners.contains(&Some(name)) || services.mounts(&copy.name)
            });
            volumes.extend(found.volumes.into_iter().map(|copy| copy.name));
            volumes.retain(|volume| services.owns_volume(volume));
        }
        if args.images {
            let pushed = image::artifacts(client).await?.into_iter();
            images.extend(
                pushed
                    .flat_map(|artifact| artifact.names)
                    .filter(|image| services.owns_image(image)),
            );
        }
        for (noun, names) in [("volume", &volumes), ("image", &images)] {
            names
                .iter()
                .try_for_each(|name| output::line(&format!("  {noun} {name}")))?;
        }
        candidates.push(Candidate {
            sleep,
            volumes,
            images,
        });
    }
    Ok(candidates)
}

/// The question may have been open for hours, so this checks everything again.
async fn remove(cluster: &Cluster, mut listed: Candidate, args: &StackPrune) -> Result<()> {
    let (client, stack) = (&cluster.client, &listed.sleep.name);
    let deployed = cluster.services(stack).await?;
    let services = Services::split(&client.get("/services").json::<Vec<_>>().await?, stack);
    let current: Vec<Sleep> = client
        .get_orch("/sleep")
        .query("name", stack)
        .json()
        .await?;
    if !current
        .iter()
        .any(|sleep| sleep.since == listed.sleep.since && services.all_sleep(sleep))
    {
        return Ok(output::line(&format!(
            "Keeping {stack}: it was used or changed meanwhile"
        ))?);
    }
    if !args.volumes {
        removed::remember(client, stack, &deployed).await;
    }
    for service in deployed.values() {
        remove_one(
            client,
            ("service", "/services"),
            &service.spec.name,
            &service.id,
        )
        .await?;
    }
    until_stopped(client, stack, |_| true).await?;
    listed.volumes.retain(|volume| services.owns_volume(volume));
    let mut outcomes = vec![down::remove_volumes(cluster, stack, listed.volumes).await];
    let has_data = !args.volumes || outcomes[0].is_err();
    for kind @ (_, path) in [
        ("secret", "/secrets"),
        ("config", "/configs"),
        ("network", "/networks"),
    ] {
        for (name, object) in objects(client, path, stack).await? {
            let is_kept = has_data && object["Spec"]["Labels"][KEPT].is_string();
            let id = object["ID"].as_str().or(object["Id"].as_str());
            if let Some(id) = id.filter(|_| services.is_own_name(&name) && !is_kept) {
                outcomes.push(remove_one(client, kind, &name, id).await);
            }
        }
    }
    for image in &listed.images {
        outcomes.push(down::remove_image(cluster, image).await);
    }
    let errors = outcomes.into_iter().filter_map(Result::err);
    fail_with(errors.map(|error| error.to_string()).collect())
}

impl Services {
    fn split(all: &[Service], stack: &str) -> Self {
        let stack = stack.to_owned();
        let specs = all.iter().map(|service| service.spec.clone());
        let (own, others) = specs.partition(|spec| spec.labels.get(NAMESPACE) == Some(&stack));
        Self { stack, own, others }
    }

    fn all_sleep(&self, sleep: &Sleep) -> bool {
        !self.own.is_empty()
            && self
                .own
                .iter()
                .all(|spec| sleep.services.contains(&spec.name))
    }

    fn is_own_name(&self, name: &str) -> bool {
        name.starts_with(&full_name(&self.stack, ""))
    }

    fn mounts(&self, name: &str) -> bool {
        let specs = self.own.iter();
        let mut mounts = specs.flat_map(|spec| &spec.task_template.container_spec.mounts);
        mounts.any(|mount| mount.source == name || down::is_of_replica(name, &mount.source))
    }

    fn owns_volume(&self, name: &str) -> bool {
        let mut mounts = self
            .others
            .iter()
            .flat_map(|spec| &spec.task_template.container_spec.mounts);
        self.is_own_name(name)
            && !mounts.any(|mount| match mount.source.split_once("{{") {
                Some((prefix, _)) => !prefix.is_empty() && name.starts_with(prefix),
                None => mount.source == name,
            })
    }

    fn owns_image(&self, name: &str) -> bool {
        let runs_it = |spec: &ServiceSpec| {
            spec.task_template.container_spec.image.split('@').next() == Some(name)
        };
        name.strip_prefix(&self.stack)
            .is_some_and(|rest| rest.starts_with(['-', '_', '/']))
            && self.own.iter().any(runs_it)
            && !self.others.iter().any(runs_it)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn stack_owns_only_what_has_its_name_and_no_other_user() {
        let all = [
            ("a", "a_web", "a-web:1@sha256:0", "cache"),
            ("a", "a_db", "a-db:1", "a_data"),
            ("a-b", "a-b_web", "a-b-web:1", "a_lent"),
            ("a-b", "a-b_db", "a-db:1", "a_slot{{.Task.Slot}}"),
        ]
        .map(|(stack, name, image, volume)| {
            let task = json!({"ContainerSpec": {"Image": image, "Mounts": [{"Source": volume}]}});
            let spec = json!({"Name": name, "Labels": {NAMESPACE: stack}, "TaskTemplate": task});
            serde_json::from_value(json!({"Spec": spec})).unwrap()
        });
        let services = Services::split(&all, "a");
        let volumes =
            ["a_data", "cache", "a_lent", "a_slot1"].map(|name| services.owns_volume(name));
        assert_eq!(volumes, [true, false, false, false]);
        let images = ["a-web:1", "a-db:1", "a-b-web:1"].map(|name| services.owns_image(name));
        assert_eq!(images, [true, false, false]);
        let mut sleep = Sleep::default();
        sleep.services.push("a_web".to_owned());
        assert!(!services.all_sleep(&sleep));
        sleep.services.push("a_db".to_owned());
        assert!(services.all_sleep(&sleep));
    }
}
