//! Decides when a service's tag is resolved, and which digest is recorded. The API asks the
//! registry.

#[cfg(test)]
mod tests;

use crate::objects::options::cron::ADD_ON_SCHEDULE;
use crate::objects::{ImageRef, Service, ServiceSpec};
use crate::store::State;
use crate::tasks::schedule::may_run_on;

/// What a registry says about a tag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// The digest that the tag points to.
    pub digest: String,
    /// The image's platforms as (os, architecture).
    pub platforms: Vec<(String, String)>,
}

impl Manifest {
    /// What the cluster itself knows about a reference that means a pushed image.
    pub fn of_pushed(state: &State, reference: &str) -> Option<Self> {
        let image = state.pushed_image(&ImageRef::parse(reference))?;
        let platform = image.platform.clone()?;
        Some(Self {
            digest: image.id.to_string(),
            platforms: vec![(platform.os, platform.architecture)],
        })
    }
}

/// Why the registry is asked about the tag of a posted spec.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TagLookup {
    /// The client wants the digest in the image's name.
    Requested,
    /// New tasks will start. The digest is recorded beside the name.
    NewTasks,
    /// The tasks stay. The answer is only needed for a warning.
    Check,
}

impl TagLookup {
    /// The lookup that a spec needs, if any. `service` is the one that it updates.
    pub fn of(
        state: &State,
        service: Option<&Service>,
        spec: &ServiceSpec,
        is_requested: bool,
    ) -> Option<Self> {
        if !spec.task.container.image_ref().is_mutable() {
            return None;
        }
        match service {
            _ if is_requested => Some(Self::Requested),
            // Scaling waits for no registry.
            Some(service) if keeps_tasks(state, service, spec) => {
                (service.spec.mode == spec.mode).then_some(Self::Check)
            }
            Some(_) | None => Some(Self::NewTasks),
        }
    }

    /// Records the registry's answer in the spec. Without an answer, the digest that the service
    /// knows for this tag is kept. Returns a warning for the user.
    pub fn apply(
        self,
        service: Option<&Service>,
        spec: &mut ServiceSpec,
        answer: Result<Manifest, String>,
    ) -> Option<String> {
        let image = spec.task.container.image.clone();
        // swarm-cronjob forces an update for each run, so its jobs follow their tags.
        let follows_tag = spec.labels.contains_key(ADD_ON_SCHEDULE);
        match (self, answer) {
            (Self::Check, answer) => moved_warning(service?, spec, &answer.ok()?.digest),
            (Self::NewTasks, Ok(_)) if follows_tag => None,
            (Self::Requested | Self::NewTasks, Ok(manifest)) => {
                self.record(spec, manifest);
                None
            }
            (Self::Requested | Self::NewTasks, Err(cause)) => {
                let Some(known) = service.and_then(|service| known(service, &image)) else {
                    // Locally built images are common, and Docker's clients warn by themselves.
                    return (self == Self::Requested).then(|| unresolved_warning(&image));
                };
                let warning = format!(
                    "image {image} could not be accessed on a registry ({cause}). The service \
                     keeps {}; to fetch a newer image, repeat the update later with --force.",
                    known.digest
                );
                self.record(spec, known);
                Some(warning)
            }
        }
    }

    fn record(self, spec: &mut ServiceSpec, manifest: Manifest) {
        let container = &mut spec.task.container;
        if self == Self::Requested {
            container.image = format!("{}@{}", container.image, manifest.digest);
            spec.task.placement.platforms = manifest.platforms;
        } else {
            container.image_digest = Some(manifest.digest);
        }
    }
}

/// Carries the recorded digest over to a spec that replaces no task: clients never send it.
pub(crate) fn keep_digest(state: &State, service: &Service, spec: &mut ServiceSpec) {
    if spec.task.container.image_digest.is_none() && keeps_tasks(state, service, spec) {
        let recorded = &service.spec.task.container.image_digest;
        spec.task.container.image_digest.clone_from(recorded);
    }
}

/// Whether an update leaves all tasks running, provided that the recorded digest stays.
fn keeps_tasks(state: &State, service: &Service, spec: &ServiceSpec) -> bool {
    let (old, new) = (&service.spec.task, &spec.task);
    let has_same_name =
        ImageRef::parse(&old.container.image) == ImageRef::parse(&new.container.image);
    let mut rest = new.clone().with_image_of(old);
    rest.placement.clone_from(&old.placement);
    let all_fit = || {
        let wanted = state.tasks_of(Some(&service.id)).filter(|t| t.is_wanted());
        let mut nodes = wanted.filter_map(|task| state.node(task.node.as_ref()?));
        nodes.all(|node| may_run_on(&new.placement, node))
    };
    !service.runs_once()
        && has_same_name
        && rest == *old
        && (old.placement == new.placement || all_fit())
}

/// What the service's current or previous spec has recorded for a tag.
fn known(service: &Service, image: &str) -> Option<Manifest> {
    let wanted = ImageRef::parse(image);
    let mut specs = std::iter::once(&service.spec).chain(service.previous_spec.as_deref());
    let spec = specs.find(|spec| spec.task.container.image_ref().has_same_tag(&wanted))?;
    Some(Manifest {
        digest: spec.task.container.image_ref().digest?.to_owned(),
        platforms: spec.task.placement.platforms.clone(),
    })
}

fn moved_warning(service: &Service, spec: &ServiceSpec, latest: &str) -> Option<String> {
    let (name, image) = (&spec.name, &spec.task.container.image);
    let finding = match &service.spec.task.container.image_digest {
        Some(recorded) if recorded != latest => format!("has moved to {latest}"),
        None if service.spec == *spec => "may have moved (no digest is recorded)".to_owned(),
        Some(_) | None => return None,
    };
    Some(format!(
        "tag {image} {finding}, but this update replaces no task. To deploy its current image, \
         run \"service update --force {name}\"."
    ))
}

fn unresolved_warning(image: &str) -> String {
    format!(
        "image {image} could not be accessed on a registry to record its digest. Each node will \
         access {image} independently, possibly leading to different nodes running different \
         versions of the image."
    )
}
