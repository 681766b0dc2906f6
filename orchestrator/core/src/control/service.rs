//! Services: create, update, roll back, remove.

use super::ControlError;
use crate::allocate;
use crate::ids::{ID_LEN, ServiceId};
use crate::network;
use crate::objects::node::TakenPort;
use crate::objects::service::{PublishMode, UpdateState, UpdateStatus};
use crate::objects::task::INTERFACE_SYSCTLS;
use crate::objects::{JobRun, Meta, RegistryCredentials, Service, ServiceSpec, Task};
use crate::orchestrate;
use crate::references::{check_files, check_networks};
use crate::schedule::Preference;
use crate::store::{ObjectKey, State, Tx};
use crate::task_state::{DesiredState, TaskState};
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
    validate::service_spec(&spec)?;
    check_networks(tx, &spec)?;
    check_files(tx, &spec)?;
    allocate::check_ports(tx, None, &spec)?;
    if tx.service_by_name(&spec.name).is_some() {
        return Err(ControlError::AlreadyExists {
            kind: "service".into(),
            name: spec.name,
        });
    }
    let job = spec.mode.is_job().then(|| JobRun::begin(tx.now()));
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
    });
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
    spec: ServiceSpec,
) -> Result<(), ControlError> {
    let service = get(tx, id)?;
    if !service.meta.is_current(version) {
        return Err(ControlError::OutOfSequence);
    }
    validate::service_spec(&spec)?;
    validate::service_update(&service.spec, &spec)?;
    check_networks(tx, &spec)?;
    check_files(tx, &spec)?;
    allocate::check_ports(tx, Some(id), &spec)?;
    let previous = service.spec.clone();
    // An update in progress continues if its tasks stay as they are, when the service is scaled for
    // instance: it knows which of them are new.
    let continues = previous.task == spec.task;
    let status = service.update_status.as_ref();
    let is_updating = status.is_some_and(|status| status.state == UpdateState::Updating);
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
        .take_if(|status| !continues || !status.is_in_progress());
    tx.put(service);
    Ok(())
}

/// Returns to the spec before the last update; a second rollback undoes the first.
pub fn rollback_service(tx: &mut Tx<'_>, id: &ServiceId, version: u64) -> Result<(), ControlError> {
    let mut service = get(tx, id)?;
    if !service.meta.is_current(version) {
        return Err(ControlError::OutOfSequence);
    }
    let previous = service.previous_spec.take().ok_or_else(|| {
        ControlError::FailedPrecondition(format!("service {id} does not have a previous spec"))
    })?;
    check_networks(tx, &previous)?;
    check_files(tx, &previous)?;
    allocate::check_ports(tx, Some(id), &previous)?;
    let current = service.spec.clone();
    let mut service = with_spec(tx, service, *previous);
    service.previous_spec = Some(Box::new(current));
    service.update_status = service.job.is_none().then(|| UpdateStatus {
        state: UpdateState::RollbackStarted,
        started_at: tx.now(),
        completed_at: None,
        message: "manually requested rollback".to_owned(),
    });
    tx.put(service);
    Ok(())
}

/// The service with another spec. `spec_version` counts the changes that concern its tasks.
fn with_spec(tx: &Tx<'_>, mut service: Service, spec: ServiceSpec) -> Service {
    if let Some(job) = &mut service.job {
        *job = JobRun::begin(tx.now());
    }
    if service.spec.task != spec.task || service.job.is_some() {
        service.spec_version += 1;
    }
    service.spec = spec;
    service
}

/// Removes a service. Its tasks must stop, and are deleted once they have.
pub fn remove_service(tx: &mut Tx<'_>, id: &ServiceId) -> Result<(), ControlError> {
    let removed = network::removed_service(tx, &get(tx, id)?);
    let tasks: Vec<Task> = tx.tasks_of(Some(id)).map(|t| Task::clone(t)).collect();
    for mut task in tasks {
        if task.status.state == TaskState::Running {
            task.removed_service = Some(removed.clone());
            tx.put(task.clone());
        }
        orchestrate::stop(tx, task, DesiredState::Remove);
    }
    tx.remove(ObjectKey::Service(id.clone()));
    Ok(())
}

/// Warnings about parts of a spec that have no effect.
pub fn spec_warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let preferences = spec.task.placement.preferences.iter();
    let preferences = preferences.filter_map(|text| Preference::parse(text).err());
    let preferences = preferences.map(|error| error.to_string());
    let options = spec.networks().iter().filter_map(|config| {
        let network = state.network(&config.target);
        let name = network.map_or(config.target.as_str(), |network| &network.spec.name);
        let options = config.driver_options.keys().map(String::as_str);
        let unused: Vec<&str> = options.filter(|name| *name != INTERFACE_SYSCTLS).collect();
        let words = || {
            format!(
                "driver options of network {name} have no effect: {}",
                unused.join(", ")
            )
        };
        (!unused.is_empty()).then(words)
    });
    preferences.chain(options).collect()
}

/// Warnings about published ports on which a process of a host listens too.
pub fn service_warnings(state: &State, service: &Service) -> Vec<String> {
    let mut warnings = Vec::new();
    for node in state.nodes().filter(|n| n.may_serve()) {
        for taken in &node.taken_ports {
            let ports = service.endpoint.ports.iter();
            let ours = ports
                .filter(|p| p.mode == PublishMode::Ingress && p.protocol == taken.protocol)
                .any(|p| p.published == Some(taken.port));
            if ours {
                let TakenPort {
                    protocol,
                    port,
                    holder,
                } = taken;
                let node = node.name();
                warnings.push(format!(
                    "{node}: port {port}/{protocol} is also held by {holder}, which its clients \
                     no longer reach"
                ));
            }
        }
    }
    warnings
}
