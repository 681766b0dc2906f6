//! `compose run`: a job with the spec of a service. Its task waits until this command has attached,
//! so no output is lost.

use std::io::{self, IsTerminal as _};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use orch_api_types::{ContainerSpec, Healthcheck, Job, Mode, RestartPolicy, ServiceSpec, TaskSpec};
use orch_common::labels::address::{IPV4, IPV6};
use orch_common::labels::container::{ATTACHED, OWN_NAMES, PRE_STOP, REPLICA_NAME};
use orch_common::labels::sleep::AFTER;
use orch_common::labels::volumes::POLICY;
use orch_project::labels::{AUTO_REMOVE, RUN_NAME};
use orch_project::request::Deployment;

use super::env_files::read_variables;
use super::options::Purpose;
use super::prepare::Prepared;
use super::task::until;
use crate::args::{ComposeRun, ComposeUp, Process, ProjectFlags};
use crate::client::{self, Client, Host, credentials, segment};
use crate::commands::compose::cluster::Cluster;
use crate::commands::compose::data::copy_back::CopyBack;
use crate::commands::compose::plans;
use crate::commands::compose::tool::Tool;

use crate::commands::{ports, task, warn};
use crate::container_options::split_words;
use crate::model::{Created, Service, StoredFile, Task};
use crate::output;
use crate::project::{ANONYMOUS, Exposure, MAX_NAME, ONE_OFF, literal};
use crate::shell::{self, End, Session, Signals};
use crate::spec::endpoint_options;
use crate::stack::NAMESPACE;

pub async fn run(cluster: &Cluster, flags: &ProjectFlags, args: &ComposeRun) -> Result<()> {
    let client = &cluster.client;
    output::reserve_stdout();
    if let Some(name) = &args.name {
        check_name(client, name).await?;
    }
    let from_files = read_variables(&args.env_from_file)?;
    let (mut spec, prepared) = deploy_dependencies(cluster, flags, args).await?;
    link_files(client, &mut spec.task_template.container_spec).await?;
    let mut spec = one_off(spec, args)?;
    one_off_task(&mut spec.task_template, args)?;
    warn(&limit_ports(&mut spec, &prepared)?);
    let (container, mut entries) = (
        &mut spec.task_template.container_spec,
        args.process.env.clone(),
    );
    Tool::find(flags)?.assign(&prepared.project.name, &mut entries)?;
    set_variables(container, &[from_files, entries].concat());
    let mut copy_back = CopyBack::new(&prepared, args, container);
    let mut signals = Signals::ending()?;
    let auth = credentials(&spec.task_template.container_spec.image)?;
    let created: Created = client
        .post("/services/create")
        .registry_auth(auth)
        .body(&spec)?
        .json()
        .await?;
    warn(&created.warnings);
    let running = async {
        if args.detach {
            let name = args.name.as_ref().unwrap_or(&spec.name);
            return detach(client, &created.id, name, args.rm)
                .await
                .map(|()| None);
        }
        let attached = attach(client, &created.id, spec.task_template.container_spec.tty).await;
        match attached {
            Ok(Some(_)) => copy_back.copy(client, &created.id).await?,
            Ok(None) => {}
            Err(_) => copy_back.cancel_unless_started(client, &created.id).await,
        }
        attached
    };
    let (result, is_removed) = tokio::select! {
        result = running => match result {
            Ok(Some(code)) => (shell::exit_as(code), args.rm),
            Ok(None) => (Ok(()), false),
            Err(error) => (Err(error), true),
        },
        (_, exit) = signals.next() => (Err(exit.into()), true),
    };
    let mut removal = Ok(());
    if is_removed && !copy_back.remove_with(client, &spec.name).await {
        let path = format!("/services/{}", segment(&created.id));
        removal = client.delete(&path).done().await;
    }
    copy_back.name_volumes();
    removal?;
    result.and_then(|()| copy_back.check_complete())
}

/// Returns the service's own spec and its project, when its dependencies meet their conditions.
async fn deploy_dependencies(
    cluster: &Cluster,
    flags: &ProjectFlags,
    args: &ComposeRun,
) -> Result<(ServiceSpec, Prepared)> {
    let key = &args.process.words[0];
    let up = || ComposeUp {
        detach: args.detach,
        start: args.start,
        volumes: args.volume.clone(),
        services: vec![key.clone()],
        ..ComposeUp::default()
    };
    let mut own = None;
    let prepare = async || {
        let mut prepared = prepare_project(cluster, flags, up()).await?;
        let name = prepared.project.cluster_name(key);
        confirm_ports(&cluster.client, &prepared, &name, args).await?;
        prepared.send(cluster).await?;
        let submission = prepared.draft().submission(Deployment::default())?;
        let service = prepared.stack.services.iter().find(|it| it.name == name);
        own = service.map(|it| it.spec.clone()).zip(Some(prepared));
        Ok(submission)
    };
    plans::run(&cluster.client, prepare).await?;
    own.with_context(|| format!("no such service: {key}"))
}

/// An absolute path of `--volume` is copied, unless the command runs on this machine anyway.
async fn prepare_project(
    cluster: &Cluster,
    flags: &ProjectFlags,
    mut args: ComposeUp,
) -> Result<Prepared> {
    if matches!(cluster.client.endpoint().await?.host, Host::Unix(_)) {
        let prepared = Box::pin(Prepared::new(cluster, flags, &args, Purpose::OneOff)).await?;
        match &prepared.given_paths {
            Some(given) if !given.is_on_manager(cluster).await? => {}
            Some(_) | None => return Ok(prepared),
        }
    }
    args.copies_absolute_paths = true;
    let mut prepared = Box::pin(Prepared::new(cluster, flags, &args, Purpose::OneOff)).await?;
    if let Some(given) = prepared.given_paths.take() {
        given.refuse_a_move()?;
        given.guard_local_paths(&mut prepared.stack);
        if given.is_only_use_of_home && !given.is_on_manager(cluster).await? {
            // The manager takes no tasks now, and must be the home again once it does.
            prepared.home = None;
        }
    }
    Ok(prepared)
}

/// Whether a process gets a terminal.
pub fn has_terminal(process: &Process) -> bool {
    !process.no_tty && io::stdin().is_terminal() && io::stdout().is_terminal()
}

/// Fills in the IDs of the secrets and configs, which the plan has stored.
async fn link_files(client: &Client, container: &mut ContainerSpec) -> Result<()> {
    let id = async |path: &str, name: &str| {
        let call = client.get(&format!("{path}/{}", segment(name)));
        anyhow::Ok(call.json::<StoredFile>().await?.id)
    };
    for secret in &mut container.secrets {
        secret.secret_id = id("/secrets", &secret.secret_name).await?;
    }
    for config in &mut container.configs {
        config.config_id = id("/configs", &config.config_name).await?;
    }
    Ok(())
}

/// Checks the ports of the job for the service `name`, and those of its dependencies.
async fn confirm_ports(
    client: &Client,
    prepared: &Prepared,
    name: &str,
    args: &ComposeRun,
) -> Result<()> {
    let mut specs = Vec::new();
    for service in &prepared.stack.services {
        let mut spec = service.spec.clone();
        if service.name == name {
            spec = one_off(spec, args)?;
            limit_ports(&mut spec, prepared)?;
        }
        specs.push(spec);
    }
    ports::confirm(client, &Vec::from_iter(&specs), args.yes).await
}

/// Gives the job's ports, which are all new, their defaults. Returns the notices about them.
fn limit_ports(job: &mut ServiceSpec, prepared: &Prepared) -> Result<Vec<String>> {
    let (deployed, internal) = (Vec::new(), &prepared.internal_networks);
    let found = Exposure { deployed, internal }.apply_to(job);
    ensure!(found.refusals.is_empty(), found.refusals.join("\n"));
    Ok(found.notices)
}

/// Fails if the name of `--name` would not lead to the new task.
async fn check_name(client: &Client, name: &str) -> Result<()> {
    let services: Vec<Service> = client.get("/services").json().await?;
    for Service { spec, .. } in services {
        let owner = &spec.name;
        ensure!(
            spec.labels.get(RUN_NAME).is_none_or(|taken| taken != name),
            "--name: {name} is already in use: choose another name, or run \"orchctl service rm \
             {owner}\""
        );
        ensure!(
            name.split('.').next() != Some(owner),
            "--name: {name} would mean a task of service {owner}: choose another name"
        );
    }
    Ok(())
}

/// The spec of the job, before [`one_off_task`] changes its task.
fn one_off(mut spec: ServiceSpec, args: &ComposeRun) -> Result<ServiceSpec> {
    let suffix = format!(
        "-run-{:06x}",
        jiff::Timestamp::now().as_microsecond() & 0xff_ffff
    );
    spec.name = spec
        .name
        .chars()
        .take(MAX_NAME - suffix.len())
        .collect::<String>()
        + &suffix;
    // Network policy treats the job as its service, which it finds by the name and the next label.
    spec.labels.retain(|key, _| {
        key == NAMESPACE
            || key == AFTER
            // A volume that only the job mounts must not start empty on another node.
            || key == POLICY
            || key == "orch.placement.group"
            || key.starts_with("orch.policy.")
            || (args.service_ports && key.starts_with("orch.endpoint.publish."))
    });
    spec.labels.insert(ONE_OFF.to_owned(), "True".to_owned());
    spec.labels
        .extend(args.name.clone().map(|name| (RUN_NAME.to_owned(), name)));
    if args.detach && args.rm {
        spec.labels
            .insert(AUTO_REMOVE.to_owned(), "true".to_owned());
    }
    spec.mode = Mode {
        replicated_job: Some(Job {
            max_concurrent: Some(1),
            total_completions: Some(1),
        }),
        ..Mode::default()
    };
    (spec.update_config, spec.rollback_config) = (None, None);
    spec.endpoint_spec.ports.retain(|_| args.service_ports);
    let published = Vec::from_iter(args.publish.iter().flat_map(|ports| &ports.0));
    spec.endpoint_spec
        .ports
        .extend(published.iter().map(|port| port.to_api()));
    endpoint_options::put_addresses(&mut spec.labels, &published)
        .map_err(|error| anyhow!("--publish: {error}"))?;
    Ok(spec)
}

/// The task is not reachable under the service's names and addresses.
fn one_off_task(task: &mut TaskSpec, args: &ComposeRun) -> Result<()> {
    task.restart_policy = Some(RestartPolicy {
        condition: "none".to_owned(),
        ..RestartPolicy::default()
    });
    for network in &mut task.networks {
        network.aliases.clear();
        for address in [IPV4, IPV6]
            .iter()
            .filter_map(|key| network.driver_opts.remove(*key))
        {
            warn(&[format!(
                "{address} belongs to the service, so this task gets another address"
            )]);
        }
    }
    let (container, process) = (&mut task.container_spec, &args.process);
    container
        .labels
        .insert(ATTACHED.to_owned(), (!args.detach).to_string());
    // The service's name must lead to the service, as in `run db psql -h db`.
    container.labels.remove(OWN_NAMES);
    container.labels.remove(REPLICA_NAME);
    container.labels.remove(PRE_STOP);
    container.healthcheck = Some(Healthcheck {
        test: vec!["NONE".to_owned()],
        ..Healthcheck::default()
    });
    container.tty = has_terminal(process) && !args.detach;
    // Also if it is detached, so that a shell or `cat` keeps running.
    container.open_stdin = true;
    for mount in container.mounts.iter_mut().filter(|mount| {
        mount.volume_options.labels.contains_key(ANONYMOUS) && mount.source.contains("{{")
    }) {
        (mount.source, mount.volume_options) = Default::default();
    }
    if let Some(entrypoint) = &args.entrypoint {
        (container.command, container.args) =
            (split_words("--entrypoint", entrypoint)?, Vec::new());
    }
    if let Some(command) = process.words.get(1..).filter(|command| !command.is_empty()) {
        let has_no_entrypoint = args.entrypoint.as_deref() == Some("");
        *(if has_no_entrypoint {
            &mut container.command
        } else {
            &mut container.args
        }) = command.to_vec();
    }
    container.user = process.user.clone().unwrap_or(container.user.clone());
    container.dir = process.workdir.clone().unwrap_or(container.dir.clone());
    Ok(())
}

fn set_variables(container: &mut ContainerSpec, entries: &[String]) {
    for entry in entries {
        container
            .env
            .retain(|old| old.split('=').next() != entry.split('=').next());
        container.env.push(literal(entry));
    }
}

/// Prints the job's name when its task has started.
async fn detach(client: &Client, job: &str, name: &str, is_removed: bool) -> Result<()> {
    match until(client, job, |task| task.status.is_up()).await {
        Ok(Task { status, .. }) => {
            ensure!(status.is_up() || status.has_run_and_ended(), status.err)
        }
        // The leader removes the job only after its command has run.
        Err(error)
            if is_removed
                && error
                    .downcast_ref()
                    .is_some_and(client::Error::is_not_found) => {}
        Err(error) => return Err(error),
    }
    output::release_stdout();
    Ok(output::line(name)?)
}

/// Returns the exit code; `None` if the user has detached.
async fn attach(client: &Client, service: &str, tty: bool) -> Result<Option<i64>> {
    let ready = until(client, service, |task| task.status.state == "ready").await?;
    if ready.is_over() {
        bail!("{}", ready.status.err);
    }
    let container = ready
        .status
        .container_status
        .context("the task has no container")?
        .container_id;
    let path = format!("/containers/{}", segment(&container));
    let session = Session {
        has_input: true,
        tty,
        keys: task::detach_keys(None)?,
    };
    let attach = ["stream", "stdin", "stdout", "stderr"]
        .iter()
        .fold(client.post(&format!("{path}/attach")), |call, flag| {
            call.query(flag, "1")
        });
    let connection = attach
        .query("detachKeys", &session.keys.text)
        .upgrade()
        .await?;
    client
        .post_orch(&format!("/services/{}/start", segment(service)))
        .done()
        .await?;
    let sizes = async {
        if tty
            && until(client, service, |task| task.status.state == "running")
                .await
                .is_ok()
        {
            shell::follow_size(client, &path).await;
        }
    };
    // The engine keeps the connection open if the command cannot be started.
    let not_started = async {
        let task = until(client, service, |task| task.status.state == "running").await?;
        if !task.is_over() || task.status.has_run_and_ended() {
            std::future::pending::<()>().await;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        end = session.run(connection, sizes) => if end? == End::Detached { return Ok(None) },
        waited = not_started => waited?,
    }
    let status = until(client, service, |_| false).await?.status;
    match status
        .container_status
        .as_ref()
        .map(|container| container.exit_code)
    {
        Some(code) if status.state == "complete" || (status.has_run_and_ended() && code != 0) => {
            Ok(Some(code))
        }
        Some(_) | None => bail!("the task is {}: {}", status.state, status.err),
    }
}
