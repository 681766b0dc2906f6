//! Services: create, update, roll back, remove.

use orch_common::labels::address::{IPV4, IPV6};
use orch_common::labels::network::LINKS;

use orch_project::Names;

use super::add_on::schedule_warning;
use super::artifact::check_artifacts;
use super::image::keep_digest;
use super::sidecars::check_owners;
use crate::base::ids::{ID_LEN, ServiceId};
use crate::control::ControlError;
use crate::control::networking::balancing::check_local_ingress;
use crate::control::networking::confinement::{check_rehearsal, close_egress};
use crate::control::networking::floating::check_floating_ports;
use crate::control::networking::ports::check_new_ports;
use crate::control::stack::imports;
use crate::control::volumes::volume_lifecycle::{check_volume_options, volume_warnings};
use crate::networking::allocate;
use crate::networking::http::routes;
use crate::networking::network;
use crate::objects::node::TakenPort;
use crate::objects::options::cron::{Overlap, has_same_times};
use crate::objects::service::{PublishMode, UpdateOrder, UpdateState, UpdateStatus};
use crate::objects::task::INTERFACE_SYSCTLS;
use crate::objects::{
    Balance, JobRun, Meta, RegistryCredentials, Runs, Service, ServiceSpec, Task,
};
use crate::store::{ObjectKey, State, Tx};
use crate::tasks::orchestrate::rebalance::why_fixed;
use crate::tasks::orchestrate::{self, cron};
use crate::tasks::references::{check_files, check_networks};
use crate::tasks::schedule::Preference;
use crate::tasks::task_state::{DesiredState, TaskState};
use crate::validate;

fn get(tx: &Tx<'_>, id: &ServiceId) -> Result<Service, ControlError> {
    tx.service(id)
        .map(|s| Service::clone(s))
        .ok_or_else(|| ControlError::not_found("service", id))
}

/// Creates a service. Its tasks, addresses and ports follow by reconciliation.
pub fn create_service(tx: &mut Tx<'_>, mut spec: ServiceSpec) -> Result<ServiceId, ControlError> {
    let id = ServiceId::from_random(tx.random());
    if spec.name.is_empty() {
        // The last characters of an id are random.
        spec.name = format!("service-{}", &id.as_str()[ID_LEN - 8..]);
    }
    close_egress(tx, &mut spec)?;
    validate::service_spec(&spec)?;
    check_networks(tx, &spec)?;
    check_files(tx, &spec)?;
    check_artifacts(tx, &spec)?;
    check_volume_options(tx, None, &spec)?;
    imports::check(tx, &spec)?;
    allocate::check_ports(tx, None, &spec)?;
    check_floating_ports(tx, &spec)?;
    check_local_ingress(tx, &spec)?;
    routes::check(tx, &spec)?;
    check_owners(tx, &spec)?;
    if tx.service_by_name(&spec.name).is_some() {
        return Err(ControlError::AlreadyExists {
            kind: "service".into(),
            name: spec.name,
        });
    }
    check_new_ports(tx, &spec)?;
    validate::schedule(&spec)?;
    let runs = cron::schedule_of(tx, &spec).map(|_| Runs::from(tx.now()));
    let job = (spec.mode.is_job() && runs.is_none()).then(|| JobRun::begin(tx.now()));
    let estimate = super::estimate::memory(tx, &spec);
    tx.put(Service {
        id: id.clone(),
        meta: Meta::default(),
        spec,
        spec_version: 1,
        previous_spec: None,
        endpoint: crate::objects::service::Endpoint::default(),
        update_status: None,
        job,
        credentials: None,
        runs,
        balance: None,
        trial: None,
        deployer: None,
        is_stopped: false,
        restarted_from: None,
    });
    if estimate.is_some() {
        tx.update_stats(&id, |stats| stats.estimated_memory = estimate);
    }
    Ok(id)
}

/// Lets the nodes of a service pull its image with these credentials from now on.
pub fn give_credentials(
    tx: &mut Tx<'_>,
    id: &ServiceId,
    credentials: RegistryCredentials,
) -> Result<(), ControlError> {
    let mut service = get(tx, id)?;
    service.credentials = Some(credentials);
    tx.put(service);
    Ok(())
}

/// Replaces a service's spec. Tasks are replaced only if the task spec differs; a job runs again in
/// any case, as in Docker.
pub fn update_service(
    tx: &mut Tx<'_>,
    id: &ServiceId,
    version: u64,
    mut spec: ServiceSpec,
) -> Result<(), ControlError> {
    let service = get(tx, id)?;
    if !service.meta.is_current(version) {
        return Err(ControlError::OutOfSequence);
    }
    close_egress(tx, &mut spec)?;
    validate::service_spec(&spec)?;
    validate::service_update(&service.spec, &spec)?;
    validate::schedule(&spec)?;
    check_networks(tx, &spec)?;
    check_files(tx, &spec)?;
    check_artifacts(tx, &spec)?;
    check_volume_options(tx, Some(&service.spec), &spec)?;
    imports::check(tx, &spec)?;
    allocate::check_ports(tx, Some(id), &spec)?;
    check_new_ports(tx, &spec)?;
    check_floating_ports(tx, &spec)?;
    check_local_ingress(tx, &spec)?;
    routes::check(tx, &spec)?;
    if spec.task.namespaces() != service.spec.task.namespaces()
        || spec.sleep_group() != service.spec.sleep_group()
    {
        check_owners(tx, &spec)?;
    }
    keep_digest(tx, &service, &mut spec);
    super::trial::check_restart(tx, &service, &spec)?;
    super::trial::check_scale(&service, &spec)?;
    let previous = service.spec.clone();
    // An update in progress continues if its tasks stay as they are, when the service is scaled for
    // instance: it knows which of them are new.
    let continues = previous.task.is_equivalent(&spec.task);
    let status = service.update_status.as_ref();
    let is_updating = status.is_some_and(|status| status.state == UpdateState::Updating);
    // Scaling or a new label must not try a failed version again.
    let stays_paused = orchestrate::has_survivors(tx, &service);
    let old = service.clone();
    let mut service = with_spec(tx, service, spec);
    let previous = match service.previous_spec.take() {
        // If the update fails, the service returns to the tasks before it, but not to their number.
        Some(before) if continues && is_updating => ServiceSpec {
            mode: service.spec.mode.clone(),
            ..*before
        },
        Some(_) | None => previous,
    };
    service.previous_spec = Some(Box::new(previous));
    service
        .update_status
        .take_if(|status| !continues || !(status.is_in_progress() || stays_paused));
    super::trial::follow_update(tx, &old, &mut service);
    super::canary::follow_update(tx, &old, &mut service)?;
    tx.put(service);
    Ok(())
}

/// Whether an update to `spec` would leave the service's spec as it is.
pub fn is_unchanged(state: &State, service: &Service, spec: &ServiceSpec) -> bool {
    let mut spec = spec.clone();
    keep_digest(state, service, &mut spec);
    spec == service.spec
}

/// Whether an update to `spec` would promote the service's canary, by removing its label.
pub fn promotes_canary(state: &State, service: &Service, spec: &ServiceSpec) -> bool {
    if service.canary().is_none() || spec.options().canary_percent.is_some() {
        return false;
    }
    let mut spec = spec.clone();
    keep_digest(state, service, &mut spec);
    spec.task.is_equivalent(&service.spec.task)
}

/// Gives a new task to each replica that has ended and is not restarted, and starts the tasks that
/// wait for their client to attach. Any stop ends, and a paused update continues unless a project's
/// stable version has outlasted it.
pub fn start_service(tx: &mut Tx<'_>, id: &ServiceId) -> Result<(), ControlError> {
    super::stopped::resume(tx, id);
    let mut service = get(tx, id)?;
    check_rehearsal(tx, &service.spec)?;
    imports::check(tx, &service.spec)?;
    crate::control::membership::rehearsal::release(tx, &mut service);
    if !orchestrate::has_survivors(tx, &service) {
        super::trial::resume(tx, &mut service);
    }
    if !service.runs_once() {
        orchestrate::start_ended(tx, &service, |_| true);
    }
    let waiting = tx.tasks_of(Some(id)).filter(|task| {
        task.desired == DesiredState::Ready && task.spec.container.options().attached
    });
    for task in Vec::from_iter(waiting.cloned()) {
        tx.put(Task {
            not_before: Some(tx.now()),
            ..Task::clone(&task)
        });
    }
    Ok(())
}

/// Returns to the spec before the last update; a second rollback undoes the first.
pub fn rollback_service(tx: &mut Tx<'_>, id: &ServiceId, version: u64) -> Result<(), ControlError> {
    let mut service = get(tx, id)?;
    if !service.meta.is_current(version) {
        return Err(ControlError::OutOfSequence);
    }
    let mut previous = service.previous_spec.take().ok_or_else(|| {
        ControlError::FailedPrecondition(format!("service {id} does not have a previous spec"))
    })?;
    close_egress(tx, &mut previous)?;
    check_networks(tx, &previous)?;
    check_files(tx, &previous)?;
    imports::check(tx, &previous)?;
    allocate::check_ports(tx, Some(id), &previous)?;
    check_new_ports(tx, &previous)?;
    check_floating_ports(tx, &previous)?;
    check_local_ingress(tx, &previous)?;
    routes::check(tx, &previous)?;
    check_owners(tx, &previous)?;
    let old = service.clone();
    let mut service = with_spec(tx, service, *previous);
    service.trial = super::trial::begin(tx, &old, &service);
    service.previous_spec = Some(Box::new(old.spec));
    service.update_status = (!service.runs_once()).then(|| {
        UpdateStatus::begin(
            UpdateState::RollbackStarted,
            tx.now(),
            "manually requested rollback",
        )
    });
    tx.put(service);
    Ok(())
}

/// The service with another spec. `spec_version` counts the changes that concern its tasks.
fn with_spec(tx: &Tx<'_>, mut service: Service, spec: ServiceSpec) -> Service {
    let is_scheduled = cron::schedule_of(tx, &spec).is_some();
    if is_scheduled {
        cron::adopt(tx, &mut service, tx.now());
    }
    if spec.mode.is_job() && !is_scheduled {
        service.runs = None;
        cron::begin(&mut service, tx.now());
    } else if !service.spec.task.is_equivalent(&spec.task) {
        service.spec_version += 1;
        service.restarted_from = None;
    }
    if let Some(runs) = &mut service.runs
        && !has_same_times(&service.spec.labels, &spec.labels)
    {
        runs.handled = runs.handled.max(tx.now());
    }
    // A user's change comes first. One that changes nothing, as most deployments, stops nothing.
    if let Some(balance) = service
        .balance
        .as_mut()
        .filter(|of| of.is_active() && service.spec != spec)
    {
        let failure = Some("the service was changed meanwhile".to_owned());
        // Without the hosts, an automatic rebalancing is due again later.
        **balance = Balance {
            failure,
            ..Balance::default()
        };
    }
    if let Some(balance) = &mut service.balance
        && service.spec.task != spec.task
    {
        balance.moved.clear();
    }
    service.spec = spec;
    service
}

/// Begins a run of a job now. Returns its [number](Service::job_iteration).
pub fn run_service(tx: &mut Tx<'_>, id: &ServiceId) -> Result<u64, ControlError> {
    let mut service = get(tx, id)?;
    imports::check(tx, &service.spec)?;
    let name = &service.spec.name;
    let overlap = cron::schedule_of(tx, &service.spec).map(|schedule| schedule.timing.overlap);
    let refusal = if !service.runs_once() {
        format!("service {name} is not a job managed by orchd: see \"orchctl service ls\"")
    } else if let Some(notice) =
        crate::control::membership::rehearsal::stopped_notice(tx, &service.spec)
    {
        notice
    } else if overlap != Some(Overlap::Replace) && cron::still_works(tx, &service) {
        format!(
            "job {name} is still running: wait for it to finish, see \"orchctl service ps {name}\""
        )
    } else {
        cron::begin(&mut service, tx.now());
        let run = service.job_iteration();
        tx.put(service);
        return Ok(run);
    };
    Err(ControlError::FailedPrecondition(refusal))
}

/// Lets the tasks of these services be moved to better places. Without any, those of all services
/// that can be rebalanced.
pub fn rebalance(tx: &mut Tx<'_>, ids: &[ServiceId]) -> Result<(), ControlError> {
    let obstacle = |service: &Service| {
        let updating = service
            .is_updating()
            .then_some("its update is not finished");
        why_fixed(&service.spec).or(updating)
    };
    let services: Vec<Service> = match ids {
        [] => tx
            .services()
            .filter(|s| obstacle(s).is_none())
            .map(|s| Service::clone(s))
            .collect(),
        ids => ids.iter().map(|id| get(tx, id)).collect::<Result<_, _>>()?,
    };
    if let Some((service, why)) = services.iter().find_map(|s| Some((s, obstacle(s)?))) {
        let words = format!("service {} cannot be rebalanced: {why}", service.spec.name);
        return Err(ControlError::FailedPrecondition(words));
    }
    for mut service in services {
        let balance = service.balance.get_or_insert_default();
        (balance.is_asked, balance.is_by_label, balance.failure) = (true, false, None);
        balance.moved.clear();
        tx.put(service);
    }
    Ok(())
}

/// Removes a service. Its tasks must stop, and are deleted once they have.
pub fn remove_service(tx: &mut Tx<'_>, id: &ServiceId) -> Result<(), ControlError> {
    let service = get(tx, id)?;
    let removed = network::removed_service(tx, &service);
    crate::networking::allocate::routes::hand_over(tx, &service);
    let tasks: Vec<Task> = tx.tasks_of(Some(id)).map(|t| Task::clone(t)).collect();
    for mut task in tasks {
        if task.status.state == TaskState::Running {
            task.removed_service = Some(removed.clone());
            tx.put(task.clone());
        }
        orchestrate::stop(tx, task, DesiredState::Remove);
    }
    tx.remove(ObjectKey::Service(id.clone()));
    tx.remove(ObjectKey::Stats(id.clone()));
    Ok(())
}

/// Warnings about parts of a spec that have no effect, and about hosts that its encrypted networks
/// do not reach.
pub fn spec_warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    planned_spec_warnings(state, spec, &Names::new())
}

/// [`spec_warnings`] for a spec that is deployed together with the `planned` services.
pub fn planned_spec_warnings(state: &State, spec: &ServiceSpec, planned: &Names) -> Vec<String> {
    let preferences = spec.task.placement.preferences.iter();
    let preferences = preferences.filter_map(|text| Preference::parse(text).err());
    let preferences = preferences.map(|error| error.to_string());
    let options = spec.networks().iter().filter_map(|config| {
        let network = state.network(&config.target);
        let name = network.map_or(config.target.as_str(), |network| &network.spec.name);
        let options = config.driver_options.keys().map(String::as_str);
        let unused: Vec<&str> = options
            .filter(|name| ![INTERFACE_SYSCTLS, IPV4, IPV6, LINKS].contains(name))
            .collect();
        let words = || {
            format!(
                "driver options of network {name} have no effect: {}",
                unused.join(", ")
            )
        };
        (!unused.is_empty()).then(words)
    });
    let mut networks = state.networks_of(spec).into_iter();
    let is_encrypted =
        networks.any(|(id, _)| state.network(id).is_some_and(|n| n.spec.is_encrypted()));
    let hosts = is_encrypted.then(|| crate::control::encryption_warnings(state));
    preferences
        .chain(options)
        .chain(without_effect(spec))
        .chain(schedule_warning(state, spec))
        .chain(rebalance_warning(spec))
        .chain(crate::control::membership::rehearsal::stopped_notice(
            state, spec,
        ))
        .chain(super::sleep::warning(spec))
        .chain(super::sidecars::warnings(state, spec, planned))
        .chain(crate::control::networking::balancing::warnings(state, spec))
        .chain(crate::control::networking::policy::warnings(
            state, spec, planned,
        ))
        .chain(crate::control::volumes::volume::two_writers_warning(spec))
        .chain(crate::control::volumes::volume::one_writer_notice(
            state, spec,
        ))
        .chain(routes::warnings(state, spec))
        .chain(routes::traefik_warnings(state, spec))
        .chain(volume_warnings(spec))
        .chain(crate::control::volumes::recovery::warnings(state, spec))
        .chain(hosts.into_iter().flatten())
        .collect()
}

fn rebalance_warning(spec: &ServiceSpec) -> Option<String> {
    let why = why_fixed(spec).filter(|_| spec.options().rebalances)?;
    Some(format!("this service is never rebalanced: {why}"))
}

/// Warnings about settings that Swarm or Compose accept too, and do not act on either.
fn without_effect(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let rollback = "a rollback cannot be rolled back: if it fails, it pauses";
    let ports = "published ports are not mapped on the host network: tasks listen on the \
                 node's own ports";
    let order = "start-first has no effect: a task with a fixed address stops first";
    let mut configs = spec.update.iter().chain(&spec.rollback);
    let starts_first = configs.any(|config| config.order == UpdateOrder::StartFirst);
    let warnings = [
        (starts_first && spec.task.has_fixed_address()).then_some(order),
        spec.rolls_back_rollback().then_some(rollback),
        spec.publishes_on_host().then_some(ports),
    ];
    warnings.into_iter().flatten().map(str::to_owned)
}

/// Warnings about published ports on which a process of a host listens too.
pub fn service_warnings(state: &State, service: &Service) -> Vec<String> {
    let mut warnings = Vec::new();
    for node in state.nodes().filter(|n| n.may_serve()) {
        for taken in &node.taken_ports {
            let ports = service.endpoint.ports.iter();
            let is_published = ports
                .filter(|p| p.mode == PublishMode::Ingress && p.protocol == taken.protocol)
                .any(|p| p.published == Some(taken.port));
            if is_published {
                let TakenPort {
                    protocol,
                    port,
                    holder,
                    is_kept,
                } = taken;
                let node = node.name();
                let effect = match is_kept {
                    true => "keeps its clients there",
                    false => "its clients no longer reach",
                };
                warnings.push(format!(
                    "{node}: port {port}/{protocol} is also held by {holder}, which {effect}"
                ));
            }
        }
    }
    warnings
}
