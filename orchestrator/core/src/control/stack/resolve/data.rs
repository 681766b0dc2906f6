//! Refuses a deployment that would give a service other data than it has, or a branch the data of
//! another project, until the file says so.

use orch_common::labels::sleep::AFTER;
use orch_project::labels::{DIRECTORY, SERVICE};
use orch_project::mounts::Mount as Row;
use orch_project::record::{OwnedVolume, Record};
use orch_project::request::Deployment;

use crate::control::ControlError;
use crate::control::stack::branch::places;
use crate::control::stack::record::without_driver;
use crate::objects::mount::{Mount, MountSource};
use crate::objects::token::stack_of;
use crate::objects::{PlanInput, ServiceSpec, Stack};
use crate::store::State;

/// The flag that makes a project a branch, as sleeping does.
const PORTS: &str = "ports";

/// One mount that a deployment asks for.
struct Wanted<'a> {
    state: &'a State,
    stack: &'a Stack,
    spec: &'a ServiceSpec,
    /// The service's name in the Compose files.
    key: &'a str,
    mount: &'a Mount,
    row: Row,
}

pub(super) fn refusals(
    state: &State,
    stack: &Stack,
    deployment: &Deployment,
    input: &PlanInput,
) -> Vec<String> {
    let planned = deployment.services.iter();
    let specs = Vec::from_iter(planned.filter_map(|name| Some(&input.services.get(name)?.spec)));
    // `--data-from` has a stricter check of its own.
    let copies_data = deployment.branch.iter().any(|it| it.source.is_some());
    let is_branch = is_branch(&stack.record, specs.iter().copied());
    let mut refusals = Vec::new();
    for spec in specs {
        let short = spec.name.strip_prefix(&format!("{}_", stack.name));
        let key = spec.labels.get(SERVICE).map(String::as_str).or(short);
        for mount in &spec.task.container.mounts {
            let wanted = Wanted {
                state,
                stack,
                spec,
                key: key.unwrap_or(&spec.name),
                mount,
                row: without_driver(mount),
            };
            if wanted.is_external() || wanted.is_chosen(deployment) {
                continue;
            }
            refusals.extend(wanted.replaces_data());
            if !copies_data {
                refusals.extend(wanted.shares_data(is_branch));
            }
        }
    }
    refusals
}

/// Refuses a `stack deploy` that would take a Compose project's service off its data. Only the
/// project's own files can consent to that.
pub(super) fn check_stack(
    state: &State,
    stack: &str,
    input: &PlanInput,
) -> Result<(), ControlError> {
    for (name, planned) in &input.services {
        let deployed = state.stack_service(stack, name);
        let Some(deployed) = deployed.filter(|service| service.spec.is_of_project()) else {
            continue;
        };
        let source = |mount| without_driver(mount).source;
        let kept = Vec::from_iter(planned.spec.task.container.mounts.iter().map(source));
        let mut mounts = deployed.spec.task.container.mounts.iter();
        if let Some(lost) = mounts.find(|it| it.holds_state() && !kept.contains(&source(it))) {
            return Err(ControlError::FailedPrecondition(format!(
                "service {name} belongs to a Compose project, and would start without its data at \
                 {}: deploy the project with \"{}\", or choose another name for this stack",
                lost.target,
                orch_project::hint::compose(stack, "up -d")
            )));
        }
    }
    Ok(())
}

fn is_branch<'a>(record: &Record, mut specs: impl Iterator<Item = &'a ServiceSpec>) -> bool {
    let mut settings = record.settings.values();
    settings.any(|flags| flags.contains_key(PORTS))
        || specs.any(|spec| spec.labels.contains_key(AFTER))
}

impl Wanted<'_> {
    /// The file has named a volume that exists, so it means that data.
    fn is_external(&self) -> bool {
        matches!(&self.mount.source, MountSource::Volume { name: Some(_), labels, .. }
            if stack_of(labels) != Some(&self.stack.name))
    }

    fn is_chosen(&self, deployment: &Deployment) -> bool {
        let chosen = &deployment.chosen_data;
        chosen.contains(self.spelling()) || chosen.contains(&self.row.source)
    }

    /// What `x-orch.moved` calls it.
    fn spelling(&self) -> &str {
        let source = &self.row.source;
        if let Some(path) = self.row.volume_options.labels.get(DIRECTORY) {
            path
        } else if source.is_empty() || self.row.is_anonymous() {
            &self.mount.target
        } else {
            let prefix = format!("{}_", self.stack.name);
            source.strip_prefix(&prefix).unwrap_or(source)
        }
    }

    /// The line of a Compose file that says that this mount is meant.
    fn consent(&self) -> String {
        let mut word = self.spelling().replace('$', "$$");
        let is_plain = |letter: char| letter.is_alphanumeric() || "./_-".contains(letter);
        if !word.chars().all(is_plain) {
            word = format!("'{}'", word.replace('\'', "''"));
        }
        format!("\"x-orch: {{moved: {{{word}: {word}}}}}\"")
    }

    /// A second Compose file can give a running database the volume of a test.
    fn replaces_data(&self) -> Option<String> {
        let (key, target) = (self.key, &self.mount.target);
        let old = self.stack.record.data.get(key, target)?;
        let mounts = self.spec.task.container.mounts.iter();
        let is_kept = mounts
            .map(without_driver)
            .any(|new| new.source == old.source);
        // Anonymous volumes end with their service, and with `--renew-anon-volumes`.
        let has_ended = old.is_anonymous()
            && (self.row.is_anonymous() || self.stack.record.name_of(key).is_none());
        // Only `orchctl` knows which local directory has taken the place of another.
        let is_directory = old.volume_options.labels.contains_key(DIRECTORY);
        if is_kept || has_ended || is_directory || old.read_only || !self.has_data(old) {
            return None;
        }
        let new = if self.spelling() == target {
            "a new mount"
        } else {
            self.spelling()
        };
        let (former, remedy) = if old.is_anonymous() {
            let remedy = "Leave that mount as it is";
            ("an anonymous volume", remedy)
        } else {
            (
                old.source.as_str(),
                "Keep that name, or use another project with -p",
            )
        };
        Some(format!(
            "services.{key}.volumes has {new} at {target} in place of {former}, which has its \
             data. {remedy}. To start without that data, add {} to the Compose file",
            self.consent()
        ))
    }

    /// Nodes report a new volume only after some seconds, so a task that has run counts too.
    fn has_data(&self, row: &Row) -> bool {
        let state = self.state;
        let exists = |name: &String| {
            let tracked = state.volume_by_name(name);
            tracked.is_some_and(|volume| volume.current.is_some())
                || state.nodes().any(|node| node.has_volume(name))
        };
        let mut own = self.stack.record.volumes.keys();
        let service = state.stack_service(&self.stack.name, &self.spec.name);
        let mut tasks = service.iter().flat_map(|it| state.tasks_of(Some(&it.id)));
        let has_run = tasks.any(|task| {
            let mut mounts = task.spec.container.mounts.iter();
            task.has_started() && mounts.any(|mount| mount.target == row.target)
        });
        if row.source.starts_with('/') {
            return row.writes_to_host() && (has_run || service.is_none());
        }
        has_run || exists(&row.source) || own.any(|name| row.has_volume(name) && exists(name))
    }

    /// A name without the project's is the same in production and in each of its branches.
    fn shares_data(&self, is_own_branch: bool) -> Option<String> {
        let is_data = self.mount.holds_state() && self.row.kind == "volume";
        let record = &self.stack.record;
        let has_it = record.data.rows().any(|row| row.source == self.row.source);
        if !(is_data || self.row.writes_to_host()) || has_it {
            return None;
        }
        let wanted = places(self.mount);
        let mut others = self.state.stacks().filter(|it| it.name != self.stack.name);
        let (other, place) = others.find_map(|other| {
            let specs = || self.state.stack_services(&other.name).map(|it| &it.spec);
            let place = wanted.iter().find(|place| {
                let mounts = specs().flat_map(|spec| &spec.task.container.mounts);
                let mut written = mounts.filter(|mount| !mount.read_only);
                let mut rows = other.record.data.rows().filter(|row| !row.read_only);
                matches!(
                    other.record.volumes.get(**place),
                    Some(OwnedVolume::Named(_))
                ) || rows.any(|row| row.source == ***place)
                    || written.any(|mount| places(mount).contains(*place))
            })?;
            (is_own_branch || is_branch(&other.record, specs())).then_some((other, place))
        })?;
        Some(format!(
            "services.{}.volumes would write to {place}, which project {} has too, and one of them \
             is a branch. Put ${{COMPOSE_PROJECT_NAME}} into that name, or mount it read-only. To \
             share that data, add {} to the Compose file",
            self.key,
            other.name,
            self.consent()
        ))
    }
}
