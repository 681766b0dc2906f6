//! `service ...`

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use jiff::{Timestamp, tz::TimeZone};
use orch_api_types::ServiceSpec;
use orch_stack_file::Source;
use serde_json::Value;

use crate::commands::{
    each, fail_with, fields, filters, inspect::inspect, lookup, service_logs, warn,
};
use crate::commands::{ports, rebalance, schedule, why};
use crate::{
    args::{
        ListFlags, ServiceCommand, ServiceCreate, ServiceInspect, ServicePs, ServiceScale,
        ServiceUpdate, TaskViewFlags, WaitFlags,
    },
    client::{Call, Client, credentials, decode, from_value, segment},
    flags::{Assignment, parse_env_file},
    model::{Created, Network, Service, Task},
    output,
    progress::{self, Wish},
    spec, view,
};

pub async fn run(client: &Client, command: ServiceCommand) -> Result<()> {
    match command {
        ServiceCommand::Create(args) => create(client, &args).await,
        ServiceCommand::Update(args) => update(client, &args).await,
        ServiceCommand::Scale(args) => scale(client, &args).await,
        ServiceCommand::Ls(args) => list(client, &args).await,
        ServiceCommand::Ps(args) => tasks(client, args).await,
        ServiceCommand::Inspect(args) => inspect_services(client, &args).await,
        ServiceCommand::Logs(args) => service_logs::run(client, &args.target, &args.flags).await,
        ServiceCommand::Restart { services, wait } => restart(client, &services, &wait).await,
        ServiceCommand::Start { services, wait } => start(client, &services, &wait).await,
        ServiceCommand::Rollback(args) => {
            rollback(client, &args.service, &args.wait, args.yes).await
        }
        ServiceCommand::Promote {
            force,
            service,
            wait,
        } => promote(client, &service, force, &wait).await,
        ServiceCommand::Run(args) => schedule::run(client, &args).await,
        ServiceCommand::Rebalance(args) => rebalance::run(client, &args).await,
        ServiceCommand::Rm { services } => {
            each(&services, async |service| {
                client
                    .delete(&format!("/services/{}", segment(service)))
                    .done()
                    .await?;
                Ok(service.to_owned())
            })
            .await
        }
    }
}

/// Follows a service, unless the user has detached.
pub async fn wait(client: &Client, id: &str, wish: Wish, flags: &WaitFlags) -> Result<()> {
    if flags.detach.unwrap_or(false) {
        return Ok(());
    }
    progress::follow(client, id, wish, flags.quiet).await
}

/// Asks the manager to resolve the image's tag to a digest, if `wanted`.
pub fn resolve_image<'a>(call: Call<'a>, wanted: bool) -> Call<'a> {
    match wanted {
        true => call.query("resolveImage", "always"),
        false => call,
    }
}

/// The credentials for an image's registry that docker has stored, if the user wants to send them.
pub fn registry_auth(typed: bool, image: &str) -> Result<Option<String>> {
    match typed {
        true => credentials(image),
        false => Ok(None),
    }
}

/// The entries of all `--env-file`s.
pub fn read_env_files(paths: &[std::path::PathBuf]) -> Result<Vec<String>> {
    let mut env = Vec::new();
    for path in paths {
        let shown = path.display().to_string();
        let bytes = crate::input::read_small_file(path);
        let bytes = bytes.map_err(|error| anyhow::anyhow!("--env-file {shown}: {error}"))?;
        let text = orch_stack_file::text_of(Source {
            name: &shown,
            bytes: &bytes,
        })?;
        env.extend(
            parse_env_file(&text)
                .map_err(|error| anyhow::anyhow!("--env-file {shown}: {error}"))?,
        );
    }
    Ok(env)
}

async fn create(client: &Client, args: &ServiceCreate) -> Result<()> {
    let env = read_env_files(&args.lists.env_file)?;
    let names = args
        .lists
        .network
        .iter()
        .map(|network| network.target.as_str());
    let resolved = lookup::resolve(client, names, &args.lists.secret, &args.lists.config).await?;
    let spec = spec::create(args, env, &resolved)?;
    ports::confirm(client, &[&spec], args.yes).await?;
    let image = &spec.task_template.container_spec.image;
    let auth = registry_auth(args.shared.with_registry_auth, image)?;
    let call = resolve_image(
        client.post("/services/create"),
        !args.shared.no_resolve_image,
    );
    let created: Created = call.registry_auth(auth).body(&spec)?.json().await?;
    warn(&created.warnings);
    output::line(&created.id)?;
    wait(client, &created.id, Wish::Spec, &args.wait).await?;
    let name = args.name.as_ref().unwrap_or(&created.id);
    schedule::announce(client, &created.id, name).await;
    warn_of_hosts(client, &created.id).await;
    Ok(())
}

/// Prints warnings about the hosts of a service. A daemon that is not orchd has none.
async fn warn_of_hosts(client: &Client, id: &str) {
    let path = format!("/orch/services/{}/warnings", segment(id));
    let warnings: Vec<String> = client.get(&path).json().await.unwrap_or_default();
    let lines: Vec<String> = warnings.iter().map(|w| format!("warning: {w}")).collect();
    warn(&lines);
}

/// A service as the daemon has it: its id, version and spec, the spec untouched.
pub struct Fetched {
    /// Its id.
    pub id: String,
    version: u64,
    /// Its spec.
    pub spec: Value,
    previous_spec: Value,
    /// The state of its last update.
    pub update_state: Value,
}

/// The service with a name or an ID.
pub async fn fetch(client: &Client, reference: &str) -> Result<Fetched> {
    let path = format!("/services/{}", segment(reference));
    let text = client.get(&path).text().await?;
    let mut service: Value = serde_json::from_str(&text)?;
    Ok(Fetched {
        id: service["ID"]
            .as_str()
            .context("the service has no id")?
            .to_owned(),
        version: service["Version"]["Index"]
            .as_u64()
            .context("the service has no version")?,
        update_state: service["UpdateStatus"]["State"].take(),
        spec: service["Spec"].take(),
        previous_spec: service["PreviousSpec"].take(),
    })
}

/// What to wait for after a change of a service, which had this spec before. `state` is that of its
/// last update at that time.
pub async fn wish(client: &Client, id: &str, state: &Value, before: &Value) -> Result<Wish> {
    if state.as_str() != Some("rollback_started") {
        return Ok(Wish::Spec);
    }
    let path = format!("/services/{}", segment(id));
    let after: Value = client.get(&path).json().await?;
    Ok(Wish::during_rollback(before, &after["Spec"]))
}

/// Sends an update, and returns what to wait for.
pub async fn post(
    client: &Client,
    service: &Fetched,
    spec: &Value,
    resolve: bool,
    auth: Option<String>,
) -> Result<Wish> {
    let call = client
        .post(&format!("/services/{}/update", segment(&service.id)))
        .query("version", &service.version.to_string())
        .query("registryAuthFrom", "spec");
    let call = resolve_image(call, resolve).registry_auth(auth);
    let answer: Created = call.body(spec)?.json().await?;
    warn(&answer.warnings);
    wish(client, &service.id, &service.update_state, &service.spec).await
}

async fn update(client: &Client, args: &ServiceUpdate) -> Result<()> {
    if args.rollback {
        return rollback(client, &args.service, &args.wait, args.yes).await;
    }
    let (service, mut spec) = updated(client, args).await?;
    let parsed: ServiceSpec = from_value(spec.clone())?;
    ports::confirm(client, &[&parsed], args.yes).await?;
    if args.force && !args.shared.no_resolve_image {
        spec::without_digest(&mut spec);
    }
    // A tag may stand for another image by now: `--force` asks again, as `--image` does.
    let resolve = (args.image.is_some() || args.force) && !args.shared.no_resolve_image;
    let image = spec["TaskTemplate"]["ContainerSpec"]["Image"].as_str();
    let auth = registry_auth(args.shared.with_registry_auth, image.unwrap_or_default())?;
    let wish = post(client, &service, &spec, resolve, auth).await?;
    output::line(&args.service)?;
    wait(client, &service.id, wish, &args.wait).await?;
    schedule::announce(client, &service.id, &args.service).await;
    warn_of_hosts(client, &service.id).await;
    Ok(())
}

/// A service, and its spec as these flags change it.
pub async fn updated(client: &Client, args: &ServiceUpdate) -> Result<(Fetched, Value)> {
    let mut service = fetch(client, &args.service).await?;
    if args.rollback {
        let previous = service.previous_spec.take();
        ensure!(
            !previous.is_null(),
            "service {} does not have a previous spec",
            args.service
        );
        return Ok((service, previous));
    }
    let lists = &args.lists;
    let added = lists
        .network_add
        .iter()
        .map(|network| network.target.as_str());
    let removed = lists.network_rm.iter().map(String::as_str);
    let names = added.chain(removed);
    let resolved = lookup::resolve(client, names, &lists.secret_add, &lists.config_add).await?;
    let spec = spec::update(service.spec.clone(), args, &resolved)?;
    Ok((service, spec))
}

async fn rollback(client: &Client, reference: &str, flags: &WaitFlags, yes: bool) -> Result<()> {
    let service = fetch(client, reference).await?;
    let previous: Option<ServiceSpec> = from_value(service.previous_spec.clone())?;
    ports::confirm(client, &Vec::from_iter(&previous), yes).await?;
    let call = client
        .post(&format!("/services/{}/update", segment(&service.id)))
        .query("version", &service.version.to_string())
        .query("registryAuthFrom", "previous-spec")
        .query("rollback", "previous");
    let answer: Created = call.body(&service.spec)?.json().await?;
    warn(&answer.warnings);
    output::line(reference)?;
    wait(client, &service.id, Wish::Rollback, flags).await
}

/// One service after the other, so that a failure stops the rest.
async fn restart(client: &Client, references: &[String], flags: &WaitFlags) -> Result<()> {
    for reference in references {
        let service = fetch(client, reference).await?;
        let parsed: ServiceSpec = from_value(service.spec.clone())?;
        let is_job = parsed.mode.replicated_job.is_some() || parsed.mode.global_job.is_some();
        ensure!(
            !is_job && !spec::schedule::is_asked(&parsed.labels),
            "service {reference} is a job: start it with \"orchctl service run {reference}\""
        );
        let mut spec = service.spec.clone();
        spec["TaskTemplate"]["ForceUpdate"] = (parsed.task_template.force_update + 1).into();
        let wish = post(client, &service, &spec, false, None).await?;
        output::line(reference)?;
        wait(client, &service.id, wish, flags).await?;
    }
    Ok(())
}

/// Waits only when all are started, because they may need each other.
async fn start(client: &Client, references: &[String], flags: &WaitFlags) -> Result<()> {
    let mut ids = Vec::new();
    for reference in references {
        ids.push(fetch(client, reference).await?.id);
    }
    for (reference, id) in references.iter().zip(&ids) {
        let path = format!("/services/{}/start", segment(id));
        client.post_orch(&path).done().await?;
        output::line(reference)?;
    }
    for id in &ids {
        wait(client, id, Wish::Rollback, flags).await?;
    }
    Ok(())
}

async fn promote(client: &Client, reference: &str, force: bool, flags: &WaitFlags) -> Result<()> {
    let service = fetch(client, reference).await?;
    let call = client.post_orch(&format!("/services/{}/promote", segment(&service.id)));
    call.query("version", &service.version.to_string())
        .query("force", &force.to_string())
        .done()
        .await?;
    output::line(reference)?;
    wait(client, &service.id, Wish::Spec, flags).await
}

async fn scale(client: &Client, args: &ServiceScale) -> Result<()> {
    let mut scaled = Vec::new();
    let mut failures = Vec::new();
    for Assignment { key, value } in &args.targets {
        match scale_one(client, key, value).await {
            Ok(service) => {
                output::line(&format!("{key} scaled to {value}"))?;
                scaled.push(service);
            }
            Err(error) => failures.push(format!("{key}: {error}")),
        }
    }
    if !args.detach.unwrap_or(false) {
        for (id, wish) in &scaled {
            if let Err(error) = progress::follow(client, id, *wish, false).await {
                failures.push(format!("{id}: {error}"));
            }
        }
    }
    fail_with(failures)
}

/// Returns the service's id, and what to wait for.
async fn scale_one(client: &Client, reference: &str, replicas: &str) -> Result<(String, Wish)> {
    let (service, spec) = scaled(client, reference, replicas).await?;
    let wish = post(client, &service, &spec, false, None).await?;
    Ok((service.id, wish))
}

/// A service, and its spec with another number of tasks.
pub async fn scaled(client: &Client, reference: &str, replicas: &str) -> Result<(Fetched, Value)> {
    let replicas: u64 = replicas
        .parse()
        .map_err(|_| anyhow::anyhow!("invalid replicas value {replicas}: give a whole number"))?;
    let service = fetch(client, reference).await?;
    let spec = spec::scale(service.spec.clone(), replicas)?;
    Ok((service, spec))
}

/// `service ls`
pub async fn list(client: &Client, args: &ListFlags) -> Result<()> {
    let mut call = client.get("/services").query("status", "true");
    if let Some(filters) = filters::encode(&args.filters.filter) {
        call = call.query("filters", &filters);
    }
    let services: Vec<Service> = call.json().await?;
    let (listing, rows) = view::service_list(services, &TimeZone::system());
    output::print(&listing.render(&rows, args.format.as_deref(), args.quiet)?)?;
    Ok(())
}

/// Which tasks to list: those of some services or nodes, and conditions.
pub struct TaskQuery<'a> {
    /// `-f`
    pub filters: &'a [Assignment],
    /// `service` or `node`.
    pub key: &'static str,
    /// Ids of these services or nodes.
    pub ids: Vec<String>,
}

async fn tasks(client: &Client, mut args: ServicePs) -> Result<()> {
    // As in docker. Its `node ps` shortens ids.
    args.view.no_trunc |= args.view.quiet;
    let mut ids = Vec::new();
    let mut failures = Vec::new();
    for reference in &args.services {
        match fetch(client, reference).await {
            Ok(service) => ids.push(service.id),
            Err(error) if is_not_found(&error) => {
                failures.push(format!("no such service: {reference}{}", hint(&error)));
            }
            Err(error) => return Err(error),
        }
    }
    if !ids.is_empty() {
        let query = TaskQuery {
            filters: &args.filters.filter,
            key: "service",
            ids: ids.clone(),
        };
        print_tasks(client, query, &args.view, Timestamp::now()).await?;
    }
    for id in &ids {
        warn_of_hosts(client, id).await;
    }
    fail_with(failures)
}

/// Whether the daemon said that the object does not exist.
pub fn is_not_found(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<crate::client::Error>()
        .is_some_and(crate::client::Error::is_not_found)
}

fn hint(error: &anyhow::Error) -> &str {
    let error = error.downcast_ref::<crate::client::Error>();
    error.map_or("", crate::client::Error::hint)
}

/// Lists tasks as `service ps` and `node ps` do. A filter by node takes names, as docker's does.
pub async fn print_tasks(
    client: &Client,
    query: TaskQuery<'_>,
    flags: &TaskViewFlags,
    now: Timestamp,
) -> Result<()> {
    let mut typed = query.filters.to_vec();
    for filter in typed.iter_mut().filter(|filter| filter.key == "node") {
        filter.value = lookup::node_id(client, &filter.value).await?;
    }
    let filters = filters::encode_with(&typed, query.key, &query.ids);
    let mut tasks: Vec<Task> = client
        .get("/tasks")
        .query("filters", &filters)
        .json()
        .await?;
    why::mark_failing_canaries(client, &mut tasks).await;
    let mut names = view::TaskNames {
        scheduled: schedule::scheduled(client, &tasks).await?,
        ..view::TaskNames::default()
    };
    if !flags.no_resolve {
        let services: BTreeSet<String> = tasks.iter().map(|task| task.service_id.clone()).collect();
        names.services = lookup::service_names(client, &services).await?;
        names.nodes = lookup::hostnames(client).await?;
    }
    let table = flags
        .format
        .as_deref()
        .is_none_or(|format| format.starts_with("table"));
    let indent = table && !flags.quiet;
    let rows = view::task_rows(tasks, &names, !flags.no_trunc, indent, now);
    output::list(&view::TASKS.render(&rows, flags.format.as_deref(), flags.quiet)?)?;
    Ok(())
}

async fn inspect_services(client: &Client, args: &ServiceInspect) -> Result<()> {
    let fetch = async |reference: &str| {
        let path = format!("/services/{}", segment(reference));
        let found = client
            .get(&path)
            .query("insertDefaults", "true")
            .text()
            .await;
        found.map_err(|error| match error.is_not_found() {
            true => anyhow::anyhow!("Error: no such service: {reference}{}", error.hint()),
            false => error.into(),
        })
    };
    if !args.pretty {
        let fields = fields::service();
        return inspect(&args.services, args.format.as_deref(), &fields, fetch).await;
    }
    ensure!(
        args.format.is_none(),
        "--format is incompatible with human friendly format"
    );
    each(&args.services, async |reference| {
        let service: Service = decode(&fetch(reference).await?)?;
        warn_of_hosts(client, &service.id).await;
        let networks = network_names(client, &service).await;
        Ok(view::service_pretty(&service, &networks, Timestamp::now()))
    })
    .await
}

/// Names of a service's networks; the id of one that cannot be read.
async fn network_names(client: &Client, service: &Service) -> Vec<String> {
    let mut names = Vec::new();
    for network in &service.spec.task_template.networks {
        let path = format!("/networks/{}", segment(&network.target));
        let found = client.get(&path).json::<Network>().await;
        names.push(found.map_or_else(|_| network.target.clone(), |found| found.name));
    }
    names
}
