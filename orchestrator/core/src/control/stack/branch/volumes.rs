//! Finds the source of each volume of a branch.

use std::collections::BTreeMap;

use orch_common::labels::endpoint::PRIMARY;
use orch_project::Names;
use orch_project::branch::{BranchRequest, DataSource, LIBRARIES};
use orch_project::data::SnapshotAddress;
use orch_project::hint;
use orch_project::labels::{ANONYMOUS, DIRECTORY, SERVICE, is_same_anonymous};
use orch_project::record::{OwnedVolume, Record};

use crate::control::ControlError;
use crate::control::stack::record::{PREDICTED_SLOTS, current_stack};
use crate::objects::mount::{Mount, MountSource};
use crate::objects::service::ServiceMode;
use crate::objects::token::stack_of;
use crate::objects::{Labels, ServiceSpec, Stack};
use crate::store::State;
use crate::volumes::volume_lifecycle::clones::{self, NewVolume};
use crate::volumes::volume_lifecycle::default_repository;

/// What happens to the volumes of a deployment.
#[derive(Default)]
pub(super) struct Survey {
    /// Those to copy.
    pub new: Vec<NewVolume>,
    /// What the project uses each of these for.
    pub owned: BTreeMap<String, OwnedVolume>,
    /// Those that a service opts out with.
    pub excluded: Names,
    pub notices: Vec<String>,
}

/// One replica's mount of a volume that the branch creates.
struct Use<'a> {
    spec: &'a ServiceSpec,
    mount: &'a Mount,
    labels: &'a Labels,
    /// The service's name in the Compose files.
    key: &'a str,
    /// The replica's position among the service's slots.
    index: usize,
}

struct Surveyor<'a> {
    state: &'a State,
    branch: &'a Stack,
    source: &'a DataSource,
    /// The source's record.
    record: Record,
    request: &'a BranchRequest,
}

pub(super) fn survey<'a>(
    state: &State,
    branch: &Stack,
    source: &DataSource,
    request: &BranchRequest,
    specs: impl Iterator<Item = &'a ServiceSpec>,
) -> Result<Survey, ControlError> {
    let record = current_stack(state, &source.stack).record;
    let surveyor = Surveyor {
        state,
        branch,
        source,
        record,
        request,
    };
    let mut uses = BTreeMap::<String, Vec<Use<'_>>>::new();
    for spec in specs {
        surveyor
            .check_sharing(spec)
            .map_err(ControlError::FailedPrecondition)?;
        for (name, used) in uses_of(&branch.name, spec) {
            uses.entry(name).or_default().push(used);
        }
    }
    let mut survey = Survey::default();
    // As in any project, anonymous volumes start empty after `down`.
    let mut former = branch.record.volumes.clone();
    former.retain(|name, _| !uses.contains_key(name) && clones::exists(state, name));
    for (name, uses) in uses {
        let purpose = uses[0].purpose();
        if matches!(purpose, OwnedVolume::Anonymous(_)) && former.values().any(|it| *it == purpose)
        {
            continue;
        }
        surveyor
            .add(&mut survey, name, &uses)
            .map_err(ControlError::FailedPrecondition)?;
    }
    if source.is_backup && request.is_drill && survey.new.is_empty() {
        return Err(ControlError::FailedPrecondition(format!(
            "nothing would be restored, because {} has no backup of these services' volumes: see \
             \"orchctl volume ls\"",
            source.stack
        )));
    }
    if source.is_backup && request.is_drill {
        survey.notices.extend(surveyor.untested(&survey));
    }
    Ok(survey)
}

fn uses_of<'a>(stack: &str, spec: &'a ServiceSpec) -> Vec<(String, Use<'a>)> {
    let short = spec.name.strip_prefix(&format!("{stack}_"));
    let key = spec
        .labels
        .get(SERVICE)
        .map(String::as_str)
        .or(short)
        .unwrap_or(&spec.name);
    let slots = spec.replicas().map_or(0..=0, |count| 1..=count.max(1));
    let mut uses = Vec::new();
    for mount in &spec.task.container.mounts {
        if let MountSource::Volume { labels, .. } = &mount.source
            && stack_of(labels) == Some(stack)
        {
            for (index, slot) in slots.clone().take(PREDICTED_SLOTS).enumerate() {
                let used = Use {
                    spec,
                    mount,
                    labels,
                    key,
                    index,
                };
                uses.extend(spec.volume_name(mount, slot).map(|name| (name, used)));
            }
        }
    }
    uses
}

impl Use<'_> {
    fn purpose(&self) -> OwnedVolume {
        if let Some(path) = self.labels.get(DIRECTORY) {
            OwnedVolume::Directory(path.clone())
        } else if self.labels.contains_key(ANONYMOUS) {
            OwnedVolume::Anonymous(self.key.to_owned())
        } else {
            OwnedVolume::Named(self.mount.local_volume().unwrap_or_default().to_owned())
        }
    }

    /// Whether it is an anonymous volume that keeps an image's libraries, as `/app/node_modules`.
    fn is_library(&self) -> bool {
        let name = self.mount.target.trim_end_matches('/').rsplit('/').next();
        self.labels.contains_key(ANONYMOUS) && name.is_some_and(|name| LIBRARIES.contains(&name))
    }

    /// Fails if the service could not run correctly on a copy.
    fn check(&self, name: &str) -> Result<(), String> {
        let obstacle = if matches!(self.spec.mode, ServiceMode::Global | ServiceMode::GlobalJob) {
            "is global, so each node has a volume of its own"
        } else if self.spec.labels.contains_key(PRIMARY) {
            "has orch.endpoint.primary, and its replicas would be copied at different instants"
        } else {
            return Ok(());
        };
        Err(format!(
            "cannot fill {name}: service {} {obstacle}. To start it empty, give it \"x-orch: \
             {{data-from: false}}\"",
            self.key
        ))
    }
}

impl Surveyor<'_> {
    fn add(&self, survey: &mut Survey, name: String, uses: &[Use<'_>]) -> Result<(), String> {
        let first = &uses[0];
        if uses
            .iter()
            .any(|used| self.request.excluded.contains(&used.spec.name))
        {
            survey.excluded.insert(name);
            return Ok(());
        }
        let is_files =
            first.labels.contains_key(DIRECTORY) && !self.request.directories.contains(&name);
        let source = uses.iter().find_map(|used| self.counterpart(&name, used));
        if is_files {
            survey.notices.extend(self.left_with_source(&name, first));
            return Ok(());
        } else if clones::exists(self.state, &name) {
            if source.is_some_and(|source| self.gap(&source, first).is_none()) {
                survey.notices.extend(self.keep(&name)?);
            }
            return Ok(());
        }
        if first.is_library() {
            survey.notices.push(format!(
                "{name} is not copied: the branch gets {} from its own image",
                first.mount.target
            ));
            return Ok(());
        }
        let Some(source) = source else {
            let reason = self.without_source(&name)?;
            survey
                .notices
                .push(format!("{name} starts empty: {reason}"));
            return Ok(());
        };
        if let Some(gap) = self.gap(&source, first) {
            survey
                .notices
                .push(format!("{name} starts empty: {source} {gap}"));
            return Ok(());
        }
        uses.iter().try_for_each(|used| used.check(&name))?;
        survey.owned.insert(name.clone(), first.purpose());
        survey.new.push(NewVolume {
            name,
            snapshot: self.snapshots().find(|it| it.volume == source).cloned(),
            source,
            labels: Some(first.labels.clone()),
        });
        Ok(())
    }

    /// Those of the checkpoint, if the source names one.
    fn snapshots(&self) -> impl Iterator<Item = &SnapshotAddress> {
        self.request.checkpoint.iter().flat_map(|it| &it.snapshots)
    }

    /// Why a volume starts empty. Fails if the source may have had data for it.
    fn without_source(&self, name: &str) -> Result<String, String> {
        let (source, stack) = (self.source, &self.source.stack);
        match &self.request.checkpoint {
            Some(checkpoint) if checkpoint.is_complete => {
                Ok(format!("{source} has no such volume"))
            }
            Some(_) => Err(format!(
                "cannot fill {name}: {source} is incomplete, and lacks it. Choose another backup, \
                 or give its service \"x-orch: {{data-from: false}}\""
            )),
            None if self.record.services.is_empty() && self.record.volumes.is_empty() => Err(
                format!("cannot fill {name}: stack {stack} is gone. Name another with --data-from"),
            ),
            None => Ok(format!("{stack} has no such volume")),
        }
    }

    /// The notice about a new directory that is not copied, although the source has data there.
    fn left_with_source(&self, name: &str, used: &Use<'_>) -> Option<String> {
        let service = self.state.service_by_name(self.record.name_of(used.key)?)?;
        let mut mounts = service.spec.task.container.mounts.iter();
        let mount = mounts.find(|mount| mount.target == used.mount.target)?;
        let source = self.state.volume_by_name(mount.local_volume()?)?;
        let is_new = used.mount.local_volume().is_some() && !clones::exists(self.state, name);
        is_new.then(|| {
            format!(
                "{name} starts with only the local files: it is no copy of {}",
                source.name
            )
        })
    }

    /// The notice about the source's backups that a drill says nothing about.
    fn untested(&self, survey: &Survey) -> Option<String> {
        let members = self.record.services.values();
        let mut names = Names::from_iter(members.flat_map(|member| member.volumes.clone()));
        names.retain(|name| {
            let record = self.state.volume_by_name(name);
            self.request.checkpoint.is_none() && record.is_some_and(|it| it.backups.last.is_some())
        });
        names.extend(self.snapshots().map(|it| it.volume.clone()));
        names.retain(|name| survey.new.iter().all(|new| new.source != *name));
        (!names.is_empty()).then(|| {
            format!(
                "the backups of {} are not restored: to test them too, mount them in a service \
                 that this command starts",
                Vec::from_iter(names).join(", ")
            )
        })
    }

    /// Why a source has nothing to give.
    fn gap(&self, source: &str, used: &Use<'_>) -> Option<&'static str> {
        let record = self.state.volume_by_name(source);
        if used.mount.has_driver_options() {
            Some("cannot be copied into a volume with driver options")
        } else if self.source.is_backup
            && self.request.checkpoint.is_none()
            && record
                .and_then(|volume| default_repository(self.state, volume))
                .is_none()
        {
            Some("has no backups")
        } else {
            None
        }
    }

    /// The notice about a volume that exists. A drill must not pass on the data of an earlier one.
    fn keep(&self, name: &str) -> Result<Option<String>, String> {
        let (record, project) = (&self.branch.record, &self.branch.name);
        let removal = format!("\"{}\"", hint::compose(project, "down --all"));
        if self.source.is_backup && self.request.is_drill {
            return Err(format!(
                "volume {name} exists, so its backup would not be restored. To start again, \
                 remove the copy with {removal}. To keep its data, leave out --data-from"
            ));
        }
        let is_routine = !record.services.is_empty()
            && record
                .branch
                .iter()
                .any(|branch| branch.source == *self.source);
        Ok((!is_routine).then(|| {
            format!("{name} exists and keeps its data. For a new copy, run {removal} first")
        }))
    }

    /// The source's volume with the corresponding name, or else the one at the same path of the
    /// same service. Only the latter finds the current generation of an anonymous volume.
    fn counterpart(&self, name: &str, used: &Use<'_>) -> Option<String> {
        let namesake = name.replacen(&self.branch.name, &self.source.stack, 1);
        if self.request.checkpoint.is_some() {
            return [Some(namesake), self.mounted_like(used)]
                .into_iter()
                .find_map(|volume| self.saved_as(&volume?));
        }
        let is_owned =
            self.record.volumes.contains_key(&namesake) && !used.labels.contains_key(ANONYMOUS);
        let candidates = [is_owned.then_some(namesake), self.mounted_like(used)];
        candidates.into_iter().flatten().find(|source| {
            self.state.volume(source).is_some()
                || self.state.nodes().any(|node| node.has_volume(source))
        })
    }

    /// The name of a volume in the checkpoint, which may have another generation of it.
    fn saved_as(&self, volume: &str) -> Option<String> {
        let mut saved = self.snapshots().map(|it| &it.volume);
        let is_it =
            |it: &&String| *it == volume || is_same_anonymous(it, volume, &self.source.stack);
        saved.find(is_it).cloned()
    }

    fn mounted_like(&self, used: &Use<'_>) -> Option<String> {
        let name = self.record.name_of(used.key)?;
        let service = self.state.service_by_name(name)?;
        let mut mounts = service.spec.task.container.mounts.iter();
        let mount =
            mounts.find(|mount| mount.target == used.mount.target && mount.files().is_none())?;
        let slot = match self.record.services[name].slots.iter().nth(used.index) {
            Some(slot) => *slot,
            None if used.index == 0 => 0,
            None => return None,
        };
        service.volume_name(mount, slot)
    }

    /// Fails if a service of the branch could write to the source's own data.
    fn check_sharing(&self, spec: &ServiceSpec) -> Result<(), String> {
        let stack = &self.source.stack;
        let running = self
            .state
            .stack_services(stack)
            .flat_map(|service| &service.spec.task.container.mounts);
        let removed = self.record.data.rows().map(|row| &row.source);
        let taken = Vec::from_iter(
            running
                .flat_map(places)
                .chain(removed)
                .chain(self.record.volumes.keys()),
        );
        let writable = spec
            .task
            .container
            .mounts
            .iter()
            .filter(|mount| mount.holds_state());
        match writable
            .flat_map(places)
            .find(|place| taken.contains(place))
        {
            None => Ok(()),
            Some(place) => Err(format!(
                "service {} would write to {place}, which {stack} uses too: put \
                 ${{COMPOSE_PROJECT_NAME}} into that name for the copy, or mount it read-only",
                spec.name
            )),
        }
    }
}

/// The host path, volume and device that a mount leads to.
pub(in crate::control::stack) fn places(mount: &Mount) -> Vec<&String> {
    match &mount.source {
        MountSource::Bind { path, .. } => vec![path],
        MountSource::Volume { name, options, .. } => {
            let device = options.get("device").filter(|device| device.contains('/'));
            name.iter()
                .filter(|name| !name.contains(".Service."))
                .chain(device)
                .collect()
        }
        MountSource::Tmpfs { .. } => Vec::new(),
    }
}
