//! `stack deploy`

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::pin::Pin;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use orch_api_types::ServiceSpec;
use orch_api_types::orch::{Reasons, Suitability};
use serde_json::{Value, json};

use super::remade::{self, mode};
use super::{failed, files, objects, remove_one, text, until_ended};
use crate::args::{ResolveImage, StackDeploy};
use crate::client::{self, Client, segment};
use crate::commands::service::{registry_auth, resolve_image, wish};
use crate::commands::{fail_with, file, schedule::announce, warn};
use crate::model::{self, Created, Task};
use crate::progress::{self, Followed, Outcome, Wish};
use crate::spec::schedule;
use crate::stack::{self, Condition, IMAGE, Network, Project, Service, Stack, StoredFile};
use crate::{output, view};

/// Changes the cluster to what the files describe. Errors that are visible in the files are found
/// before the first change; those that only the manager knows, when it is the service's turn.
pub async fn run(client: &Client, args: &StackDeploy) -> Result<()> {
    let variables = files::Variables::read(&args.files)?;
    let document = files::load(&args.files, &variables, true)?;
    let project = Project {
        name: &args.stack,
        profiles: &variables.profiles(&args.files),
        variables: &|name| variables.get(name),
        read: &|path: &Path| std::fs::read(path),
    };
    let stack = stack::read(&document, &project)?;
    let warnings = stack.warnings.iter().map(ToString::to_string);
    warn(&warnings.collect::<Vec<_>>());
    check_external(client, &stack).await?;
    check_encryption(client, &stack).await?;
    let there = objects(client, "/services", &args.stack).await?;
    remade::check(&stack.services, &there)?;
    if args.prune {
        prune(client, args, &stack).await?;
    }
    make_networks(client, &args.stack, &stack).await?;
    let names = stack.services.iter().map(|service| service.name.as_str());
    let names = names.collect::<Vec<_>>().join(",");
    let mut deployment = Deployment {
        client,
        args,
        secrets: keep_files(client, ("secret", "/secrets"), &stack.secrets, &names).await?,
        configs: keep_files(client, ("config", "/configs"), &stack.configs, &names).await?,
        services: BTreeMap::new(),
        stop: Box::pin(stop(args.wait_timeout.map(|limit| limit.0))),
    };
    deployment.deploy(stack.services).await?;
    match args.detach {
        Some(false) => deployment.wait_for_all().await,
        Some(true) | None => Ok(()),
    }
}

/// Why the command stops waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stop {
    Interrupted,
    TimeIsUp,
}

/// Returns on Ctrl-C, or when the time is up.
async fn stop(limit: Option<i64>) -> Stop {
    let time_is_up = async {
        match limit {
            Some(nanos) => {
                let nanos = u64::try_from(nanos).unwrap_or_default();
                tokio::time::sleep(Duration::from_nanos(nanos)).await;
            }
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => Stop::Interrupted,
        () = time_is_up => Stop::TimeIsUp,
    }
}

/// A stack that is being deployed.
struct Deployment<'a> {
    client: &'a Client,
    args: &'a StackDeploy,
    /// Ids by name.
    secrets: BTreeMap<String, String>,
    configs: BTreeMap<String, String>,
    /// Ids of the services that are already deployed, and what to wait for, by name.
    services: BTreeMap<String, (String, Wish)>,
    stop: Pin<Box<dyn Future<Output = Stop> + 'a>>,
}

impl Deployment<'_> {
    /// Deploys each service when those that it depends on are in the state that it needs.
    async fn deploy(&mut self, services: Vec<Service>) -> Result<()> {
        let mut left = services.into_iter();
        while let Some(mut service) = left.next() {
            if let Err(error) = self.wait_for_needed(&service).await {
                let names = std::iter::once(&service).chain(left.as_slice());
                let names: Vec<&str> = names.map(|service| service.name.as_str()).collect();
                bail!(
                    "{error}\nNot changed: {}. Run the command again to continue",
                    names.join(", ")
                );
            }
            let put = self.put(&service.name, &mut service.spec).await;
            let (id, wish) = put.map_err(failed(format!("service {}", service.name)))?;
            if let Some(fault) = &service.privileges
                && self.is_allowed_nowhere(&id).await
            {
                output::diagnostic(&fault.to_string());
            }
            if schedule::is_asked(&service.spec.labels) {
                announce(self.client, &id, &service.name).await;
            }
            self.services.insert(service.name, (id, wish));
        }
        Ok(())
    }

    async fn wait_for_needed(&mut self, service: &Service) -> Result<()> {
        for (name, need) in &service.depends_on {
            let wanted = match need.condition {
                Condition::Started => continue,
                Condition::Healthy => "healthy",
                Condition::Completed => "complete",
            };
            let name = stack::full_name(&self.args.stack, name);
            let Some((id, wish)) = self.services.get(&name) else {
                continue;
            };
            let what = format!("{} depends on {name} being {wanted}", service.name);
            output::line(&format!("Waiting: {what}"))?;
            let quiet = self.args.quiet;
            let needed = Followed {
                id,
                name: Some(&name),
                wish: *wish,
            };
            let waited = progress::wait(self.client, needed, quiet, self.stop.as_mut()).await;
            match waited.map_err(failed(format!("{what}, which cannot happen")))? {
                Outcome::Converged => {}
                Outcome::Stopped(stop, last) => {
                    let why = match stop {
                        Stop::Interrupted => "which has not happened yet",
                        Stop::TimeIsUp => "which did not happen in time",
                    };
                    let mut words = format!("{what}, {why}: {}", last.overall);
                    for task in last.tasks.iter().filter(|task| !task.text.is_empty()) {
                        write!(words, "\n  {}: {}", task.label, task.text)?;
                    }
                    bail!(words);
                }
            }
        }
        Ok(())
    }

    /// Whether no host allows the privileges that the service asks for. False for a daemon that is
    /// not orchd.
    async fn is_allowed_nowhere(&self, id: &str) -> bool {
        let call = self.client.get("/orch/why").query("of", id);
        let reasons: Reasons = call.json().await.unwrap_or_default();
        all_refuse_privileges(&reasons.hosts)
    }

    /// Removes a service that gets another mode, and waits for its last task: a job that exists
    /// twice does its work twice.
    async fn remove(&mut self, name: &str, id: &str) -> Result<()> {
        output::line(&format!(
            "Recreating service {name} because its mode changed"
        ))?;
        remove_one(self.client, ("service", "/services"), name, id).await?;
        let is_its = |task: &Task| task.service_id == id;
        tokio::select! {
            ended = until_ended(self.client, &self.args.stack, is_its) => ended,
            _ = self.stop.as_mut() => bail!("its tasks are still stopping: deploy again later"),
        }
    }

    /// Creates or updates a service. Returns its id, and what to wait for.
    async fn put(&mut self, name: &str, spec: &mut ServiceSpec) -> Result<(String, Wish)> {
        let container = &mut spec.task_template.container_spec;
        let id = |ids: &BTreeMap<String, String>, name| ids.get(name).cloned().unwrap_or_default();
        for secret in &mut container.secrets {
            secret.secret_id = id(&self.secrets, &secret.secret_name);
        }
        for config in &mut container.configs {
            config.config_id = id(&self.configs, &config.config_name);
        }
        let auth = registry_auth(self.args.with_registry_auth, &container.image)?;
        // Read only now, because the version may change while this waits for other services.
        let mut there = objects(self.client, "/services", &self.args.stack).await?;
        let mut known = there.remove(name);
        if let Some(before) = &known
            && remade::has_other_mode(&mode(before)?, &spec.mode)
        {
            self.remove(name, &text(&before["ID"])).await?;
            known = None;
        }
        let Some(known) = known else {
            output::line(&format!("Creating service {name}"))?;
            let resolve = self.args.resolve_image != ResolveImage::Never;
            let call = resolve_image(self.client.post("/services/create"), resolve);
            let created: Created = call.registry_auth(auth).body(spec)?.json().await?;
            warn(&created.warnings);
            return Ok((created.id, Wish::Spec));
        };
        let id = text(&known["ID"]);
        output::line(&format!("Updating service {name} (id: {id})"))?;
        let before: ServiceSpec = client::from_value(known["Spec"].clone())?;
        let resolve = keep_what_is_known(spec, &before, self.args.resolve_image);
        let call = self
            .client
            .post(&format!("/services/{}/update", segment(&id)));
        let call = call.query("version", &known["Version"]["Index"].to_string());
        let call = call.query("registryAuthFrom", "spec").registry_auth(auth);
        let answer: Created = resolve_image(call, resolve).body(spec)?.json().await?;
        warn(&answer.warnings);
        let state = &known["UpdateStatus"]["State"];
        let wish = wish(self.client, &id, state, &known["Spec"]).await?;
        Ok((id, wish))
    }

    async fn wait_for_all(mut self) -> Result<()> {
        let mut failures = Vec::new();
        for (name, (id, wish)) in &self.services {
            let quiet = self.args.quiet;
            let service = Followed {
                id,
                name: Some(name),
                wish: *wish,
            };
            match progress::wait(self.client, service, quiet, self.stop.as_mut()).await {
                Ok(Outcome::Converged) => {}
                Ok(Outcome::Stopped(Stop::TimeIsUp, last)) => {
                    failures.push(format!("{name} was not ready in time: {}", last.overall));
                    break;
                }
                Ok(Outcome::Stopped(Stop::Interrupted, _)) => {
                    let stack = &self.args.stack;
                    output::diagnostic(&format!(
                        "Operation continuing in background.\n\
                         Use `orchctl stack ps {stack}` to check progress."
                    ));
                    break;
                }
                Err(error) => failures.push(format!("{name}: {error}")),
            }
        }
        fail_with(failures)
    }
}

/// Whether there are hosts, and none of them was started with the permission.
fn all_refuse_privileges(hosts: &[Suitability]) -> bool {
    let refuses = |obstacle: &String| obstacle.contains("--allow-privileges");
    let refuses = |host: &Suitability| host.obstacles.iter().any(refuses);
    !hosts.is_empty() && hosts.iter().all(refuses)
}

/// Keeps what the files do not define, so that tasks without changes are not replaced. Returns
/// whether the manager is to resolve the image's tag to a digest.
fn keep_what_is_known(spec: &mut ServiceSpec, before: &ServiceSpec, resolve: ResolveImage) -> bool {
    let is_same_image = before.labels.get(IMAGE) == spec.labels.get(IMAGE);
    let (task, before) = (&mut spec.task_template, &before.task_template);
    task.force_update = before.force_update;
    let resolve = match resolve {
        ResolveImage::Always => true,
        ResolveImage::Changed => !is_same_image,
        ResolveImage::Never => false,
    };
    if is_same_image && !resolve {
        task.container_spec
            .image
            .clone_from(&before.container_spec.image);
        // The manager got them together with the digest.
        let platforms = &before.placement.platforms;
        task.placement.platforms.clone_from(platforms);
    }
    resolve
}

/// The secret or config with exactly this name. A request for a single one would also match the
/// beginning of an id.
async fn find(client: &Client, path: &str, name: &str) -> Result<Option<Value>> {
    let filters = json!({ "name": { name: true } }).to_string();
    let found: Vec<Value> = client.get(path).query("filters", &filters).json().await?;
    let mut found = found.into_iter();
    Ok(found.find(|object| client::name(object) == Some(name)))
}

/// Checks that everything exists that the files declare as external.
async fn check_external(client: &Client, stack: &Stack) -> Result<()> {
    let external = stack.networks.iter().filter(|n| n.request.is_none());
    for Network { name, .. } in external.filter(|network| !network.is_hosts_own()) {
        let one = format!("/networks/{}", segment(name));
        let found: Value = match client.get(&one).json().await {
            Err(error) if error.is_not_found() => bail!(
                "network \"{name}\" is declared as external, but could not be found. You need to \
                 create a swarm-scoped network before the stack is deployed"
            ),
            found => found?,
        };
        let scope = text(&found["Scope"]);
        ensure!(
            scope == "swarm",
            "network \"{name}\" is declared as external, but it is not in the right scope: \
             \"{scope}\" instead of \"swarm\""
        );
    }
    for (noun, path, files) in [
        ("secret", "/secrets", &stack.secrets),
        ("config", "/configs", &stack.configs),
    ] {
        for StoredFile { name, .. } in files.iter().filter(|file| file.spec.is_none()) {
            ensure!(
                find(client, path, name).await?.is_some(),
                "{noun} \"{name}\" is declared as external, but could not be found: create it \
                 before the stack is deployed"
            );
        }
    }
    Ok(())
}

/// Fails if a network exists and is plain, while the files ask for encryption. A deployment does
/// not change existing networks, so the stack's traffic would stay readable.
async fn check_encryption(client: &Client, stack: &Stack) -> Result<()> {
    let wanted = stack.networks.iter().filter(|n| n.needs_encryption);
    let wanted: Vec<&str> = wanted.map(|network| network.name.as_str()).collect();
    if wanted.is_empty() {
        return Ok(());
    }
    // All networks, because external ones do not have the stack's label.
    let there: Vec<model::Network> = client.get("/networks").json().await?;
    let is_plain = |name: &str| there.iter().any(|n| n.name == name && n.is_plain());
    let failures = wanted.into_iter().filter(|name| is_plain(name)).map(|name| {
        let command = view::encrypt_command(name);
        format!(
            "network \"{name}\" is declared as encrypted, but it exists and is not encrypted: run \
             `{command}`, then deploy again"
        )
    });
    fail_with(failures.collect())
}

/// Removes services that are no longer in the files.
async fn prune(client: &Client, args: &StackDeploy, stack: &Stack) -> Result<()> {
    for (name, known) in objects(client, "/services", &args.stack).await? {
        if !stack.services.iter().any(|service| service.name == name) {
            remove_one(client, ("service", "/services"), &name, &text(&known["ID"])).await?;
        }
    }
    Ok(())
}

async fn make_networks(client: &Client, name: &str, stack: &Stack) -> Result<()> {
    let there = objects(client, "/networks", name).await?;
    for network in &stack.networks {
        let name = &network.name;
        let Some(request) = network
            .request
            .as_ref()
            .filter(|_| !there.contains_key(name))
        else {
            continue;
        };
        output::line(&format!("Creating network {name}"))?;
        let call = client.post("/networks/create").body(request)?;
        let created = call.json::<Created>().await;
        let created = created.map_err(failed(format!("failed to create network {name}")))?;
        warn(&created.warnings);
    }
    Ok(())
}

/// Creates secrets or configs, and updates the labels and the content of existing ones. The stack's
/// own `services` get the new content later, each in its turn. Returns their ids by name.
async fn keep_files(
    client: &Client,
    (noun, path): (&str, &str),
    files: &[StoredFile],
    services: &str,
) -> Result<BTreeMap<String, String>> {
    let mut ids = BTreeMap::new();
    for StoredFile { name, spec } in files {
        let id = match (find(client, path, name).await?, spec) {
            // The API does not show a secret's content, so the manager compares it.
            (Some(known), Some(spec)) if known["Spec"] != *spec => {
                file::replace(client, path, &known, spec, services).await?
            }
            (Some(known), _) => text(&known["ID"]),
            (None, _) => {
                output::line(&format!("Creating {noun} {name}"))?;
                let call = client.post(&format!("{path}/create")).body(spec)?;
                let created = call.json::<Created>().await;
                created
                    .map_err(failed(format!("failed to create {noun} {name}")))?
                    .id
            }
        };
        ids.insert(name.clone(), id);
    }
    Ok(ids)
}

#[cfg(test)]
mod tests;
