//! `stack deploy`

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::pin::Pin;
use std::time::Duration;

use anyhow::{Result, bail};
use orch_api_types::ServiceSpec;
use orch_api_types::orch::{Reasons, Suitability};
use serde_json::Value;

use super::remade::{self, mode};
use super::resources::{FileIds, check_encryption, check_external, make_networks};

use super::{failed, files, objects, remove_one, rights, sleep_risks, text, until_ended};
use crate::args::{ResolveImage, StackDeploy};
use crate::client::{self, Client, segment};
use crate::commands::service::{registry_auth, resolve_image, wish};
use crate::commands::{fail_with, ports, schedule::announce, warn};
use crate::model::{Created, Task};
use crate::output;
use crate::progress::{self, Followed, Outcome, Wish};
use crate::spec::schedule;
use crate::stack::{self, Condition, IMAGE, Project, Service, Stack};

/// Changes the cluster to what the files describe. Errors that are visible in the files are found
/// before the first change; those that only the manager knows, when it is the service's turn.
pub async fn run(client: &Client, args: &StackDeploy) -> Result<()> {
    let variables = files::Variables::read(&args.files)?;
    let document = files::load(&args.files, &variables, true)?;
    let project = Project {
        name: &args.stack,
        profiles: &variables.profiles(&args.files),
        variables: &|name| variables.get(name),
        read: &crate::input::read_small_file,
    };
    let stack = stack::read(&document, &project)?;
    let warnings = stack.warnings.iter().map(ToString::to_string);
    warn(&warnings.collect::<Vec<_>>());
    check(client, &args.stack, &stack).await?;
    ports::confirm(client, &stack.specs(), args.yes).await?;
    if args.prune {
        prune(client, args, &stack).await?;
    }
    let mut deployment = Deployment::begin(client, args, &stack).await?;
    deployment.deploy(stack.services).await?;
    match args.detach {
        Some(false) => deployment.wait_for_all().await,
        Some(true) | None => Ok(()),
    }
}

/// Finds what the cluster lacks for a stack, before anything changes.
async fn check(client: &Client, name: &str, stack: &Stack) -> Result<()> {
    if let Some(caller) = rights::limited_caller(client).await {
        let prefix = stack::full_name(name, "");
        let key_of = |section: &str, full: &str| {
            format!("{section}.{}", full.strip_prefix(&prefix).unwrap_or(full))
        };
        rights::check((client, &caller), (name, stack), Vec::new(), key_of).await?;
    }
    check_external(client, stack).await?;
    check_encryption(client, stack).await?;
    let deployed = objects(client, "/services", name).await?;
    let changes = remade::refusals(&stack.services, &deployed)?;
    fail_with(changes.iter().map(ToString::to_string).collect())?;
    let specs = deployed.values().map(|service| service["Spec"].clone());
    let specs = Vec::from_iter(specs.filter_map(|spec| serde_json::from_value(spec).ok()));
    sleep_risks::warn_of_risks(client, stack, &Vec::from_iter(&specs)).await;
    Ok(())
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
    files: FileIds,
    /// Ids of the services that are already deployed, and what to wait for, by name.
    services: BTreeMap<String, (String, Wish)>,
    stop: Pin<Box<dyn Future<Output = Stop> + 'a>>,
}

impl<'a> Deployment<'a> {
    /// Creates the stack's networks, secrets and configs.
    async fn begin(client: &'a Client, args: &'a StackDeploy, stack: &Stack) -> Result<Self> {
        make_networks(client, &args.stack, stack).await?;
        let names = Vec::from_iter(stack.services.iter().map(|service| service.name.as_str()));
        Ok(Self {
            client,
            args,
            files: FileIds::store(client, stack, &names).await?,
            services: BTreeMap::new(),
            stop: Box::pin(stop(args.wait_timeout.map(|limit| limit.0))),
        })
    }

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
            print_notices(self.client, &service, &id).await;
            self.services.insert(service.name, (id, wish));
        }
        Ok(())
    }

    /// Waits until the services that this one depends on are in the state that it needs.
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

    /// Removes a service that gets another mode, and waits for its last task: a job that exists
    /// twice does its work twice.
    async fn remove(&mut self, name: &str, id: &str) -> Result<()> {
        output::line(&format!(
            "Recreating service {name} because its mode changed"
        ))?;
        remove_one(self.client, ("service", "/services"), name, id).await?;
        let is_its = |task: &Task| task.service_id == id;
        let ending = until_ended(self.client, &self.args.stack, is_its);
        tokio::select! {
            ended = ending => ended,
            _ = self.stop.as_mut() => bail!("its tasks are still stopping: deploy again later"),
        }
    }

    /// Creates or updates a service. Returns its id, and what to wait for.
    async fn put(&mut self, name: &str, spec: &mut ServiceSpec) -> Result<(String, Wish)> {
        self.files.link(spec);
        let container = &spec.task_template.container_spec;
        let auth = registry_auth(self.args.with_registry_auth, &container.image)?;
        // Read only now, because the version may change while this waits for other services.
        let mut there = objects(self.client, "/services", &self.args.stack).await?;
        let mut known = there.remove(name);
        if let Some(before) = &known
            && remade::has_other_mode(&mode(before)?, &spec.mode)
        {
            Box::pin(self.remove(name, &text(&before["ID"]))).await?;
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
        self.update(&known, spec, auth).await
    }

    async fn update(
        &mut self,
        known: &Value,
        spec: &mut ServiceSpec,
        auth: Option<String>,
    ) -> Result<(String, Wish)> {
        let (id, name) = (text(&known["ID"]), spec.name.clone());
        output::line(&format!("Updating service {name} (id: {id})"))?;
        let before: ServiceSpec = client::from_value(known["Spec"].clone())?;
        let resolve = keep_what_is_known(spec, &before, self.args.resolve_image);
        let call = self
            .client
            .post(&format!("/services/{}/update", segment(&id)));

        let call = call.query("version", &known["Version"]["Index"].to_string());
        let call = call.query("registryAuthFrom", "spec").registry_auth(auth);
        let answer: Value = resolve_image(call, resolve).body(spec)?.json().await?;
        warn(&client::from_value::<Created>(answer)?.warnings);
        let state = &known["UpdateStatus"]["State"];
        let wish = wish(self.client, &id, state, &known["Spec"]).await?;
        Ok((id, wish))
    }

    /// Waits until all services have converged.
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

/// Says when a deployed service runs next, and warns if no node allows its privileges.
pub async fn print_notices(client: &Client, service: &Service, id: &str) {
    if let Some(fault) = &service.privileges {
        // A daemon that is not orchd lists no hosts.
        let call = client.get("/orch/why").query("of", id);
        let reasons: Reasons = call.json().await.unwrap_or_default();
        if all_refuse_privileges(&reasons.hosts) {
            output::diagnostic(&fault.to_string());
        }
    }
    if schedule::is_asked(&service.spec.labels) {
        announce(client, id, &service.name).await;
    }
}

/// Whether there are hosts, and none of them was started with the permission.
fn all_refuse_privileges(hosts: &[Suitability]) -> bool {
    !hosts.is_empty() && hosts.iter().all(|host| host.refuses_privileges)
}

/// Keeps what the files do not define, so that tasks without changes are not replaced. Returns
/// whether the manager is to resolve the image's tag to a digest.
pub fn keep_what_is_known(
    spec: &mut ServiceSpec,
    before: &ServiceSpec,
    resolve: ResolveImage,
) -> bool {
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

/// Removes services that are no longer in the files.
async fn prune(client: &Client, args: &StackDeploy, stack: &Stack) -> Result<()> {
    for (name, known) in objects(client, "/services", &args.stack).await? {
        if !stack.services.iter().any(|service| service.name == name) {
            remove_one(client, ("service", "/services"), &name, &text(&known["ID"])).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
