//! Lets a task use a tracked volume only if this node has its current copy.

use std::io;
use std::time::Duration;

use orch_core::base::ids::{NodeId, TaskId};
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::mount::MountSource;
use orch_core::objects::options::volumes::Policy;
use orch_core::objects::task::ContainerSpec;
use orch_core::objects::volume::CurrentCopy;
use orch_core::objects::{SlotId, Task, Volume};
use orch_core::tasks::agent::volume::{Admission, Found, Marker, admission};
use tokio::sync::OwnedSemaphorePermit;

use super::{Layout, Volumes, on_disk};
use crate::engine::{EngineError, EngineVolume, SpecError, VolumeUser};

const FORGOTTEN_TASK_POLL: Duration = Duration::from_millis(250);

/// Whether tasks can use a volume.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    Ready,
    /// It is new, and the engine creates it with the first container.
    NotCreated,
    /// The leader has yet to compare the record with the disks.
    Unverified,
    /// Tasks that are being stopped still have the copy that it replaces.
    Draining,
    Refused(String),
}

/// The tracked volumes of a task, by name. Global tasks use whatever their node has.
fn tracked<'a>(task: &Task, assignment: &'a Assignment) -> Vec<&'a Volume> {
    let is_replica = matches!(task.slot(), Some(SlotId::Number(_)));
    let names = task.local_volumes().into_iter().filter(|_| is_replica);
    let volumes = names.filter_map(|name| assignment.volumes.get(&name));
    volumes.map(AsRef::as_ref).collect()
}

/// Whether a task that is still wanted has a volume whose record is unverified.
fn must_wait(task: &Task, assignment: &Assignment) -> bool {
    let mut volumes = tracked(task, assignment).into_iter();
    volumes.any(|volume| volume.is_unverified) && is_wanted(task, assignment)
}

fn is_wanted(task: &Task, assignment: &Assignment) -> bool {
    let mut tasks = assignment.tasks.iter();
    tasks.any(|latest| latest.id == task.id && latest.is_wanted())
}

fn refusal(volume: &Volume, reason: String) -> EngineError {
    let name = volume.name.clone();
    SpecError::Volume { name, reason }.into()
}

impl Volumes {
    /// Checks a task's volumes around its container's creation. Returns those that are on their
    /// way to this node.
    pub(crate) async fn prepare(
        &self,
        task: &Task,
        assignment: &Assignment,
    ) -> Result<Vec<String>, EngineError> {
        let mut incoming = Vec::new();
        for volume in tracked(task, assignment) {
            if volume.owner() != Some(&self.node) {
                incoming.push(volume.name.clone());
            } else if let (Readiness::Refused(reason), _) = self.check(volume).await? {
                return Err(refusal(volume, reason));
            }
        }
        Ok(incoming)
    }

    /// Keeps the engine from filling the `incoming` volumes with the image's files.
    pub(crate) fn leave_empty(container: &mut ContainerSpec, incoming: &[String]) {
        for mount in &mut container.mounts {
            if let MountSource::Volume { name, no_copy, .. } = &mut mount.source {
                *no_copy |= name.as_ref().is_some_and(|name| incoming.contains(name));
            }
        }
    }

    /// Checks a task's volumes before its start. They stay as they are until the result is dropped.
    pub(crate) async fn admit(
        &self,
        task: &Task,
        assignment: &Assignment,
    ) -> Result<Vec<OwnedSemaphorePermit>, EngineError> {
        let mut permits = Vec::new();
        let volumes = tracked(task, assignment);
        if !volumes.is_empty() {
            self.until(|next| !must_wait(task, next)).await;
        }
        for volume in &volumes {
            self.exclude_other_writers(task, &volume.name).await?;
            if let Some(reason) = self.engine.forgotten_writer(&volume.name).await? {
                return Err(refusal(volume, reason));
            }
        }
        for volume in volumes {
            match self.check_when_drained(task, volume).await? {
                (Readiness::Draining, _) => {
                    return Err(refusal(volume, "an earlier task uses it".to_owned()));
                }
                (Readiness::Ready, permit) => permits.push(permit),
                (Readiness::Refused(reason), _) => return Err(refusal(volume, reason)),
                (Readiness::Unverified, _) => {
                    return Err(refusal(volume, "its copy may be outdated".to_owned()));
                }
                (Readiness::NotCreated, _) => {
                    return Err(refusal(volume, "it was removed".to_owned()));
                }
            }
        }
        self.holding.created.notify_one();
        Ok(permits)
    }

    async fn check_when_drained(
        &self,
        task: &Task,
        volume: &Volume,
    ) -> Result<(Readiness, OwnedSemaphorePermit), EngineError> {
        loop {
            let (readiness, permit) = self.check(volume).await?;
            if readiness != Readiness::Draining || !is_wanted(task, &self.assignment()) {
                return Ok((readiness, permit));
            }
            drop(permit);
            tokio::time::sleep(FORGOTTEN_TASK_POLL).await;
        }
    }

    /// Whether a container is that of a task of this node that has ended or has to.
    pub(super) fn is_dismissed(&self, container: &VolumeUser) -> bool {
        let assignment = self.assignment();
        container.task.as_ref().is_some_and(|(node, id)| {
            let mut known = assignment.tasks.iter().filter(|task| task.id == *id);
            *node == self.node
                && !assignment.unreadable.contains_key(id)
                && known.all(|task| !task.is_wanted() || task.status.state.is_terminal())
        })
    }

    /// Fails while a container that is no task can write to a volume which the task writes to.
    ///
    /// A restored cluster does not know the tasks that were created since its backup. This node
    /// stops them, and their successor waits for that.
    async fn exclude_other_writers(&self, task: &Task, volume: &str) -> Result<(), EngineError> {
        loop {
            let (users, assignment) = (self.engine.volume_users(volume).await?, self.assignment());
            let mut mounts = task.volume_mounts();
            let writes = mounts.any(|(name, mount)| name == volume && !mount.read_only);
            let foreign = users
                .iter()
                .find(|user| writes && user.can_write && user.task.is_none());
            if let Some(VolumeUser { name, .. }) = foreign {
                let reason = format!(
                    "container {name} writes to it, and is no task: run \"docker stop {name}\" on {}",
                    crate::host::name()
                );
                let name = volume.to_owned();
                return Err(SpecError::Volume { name, reason }.into());
            }
            let is_forgotten = |(node, id): &(NodeId, TaskId)| {
                *node == self.node
                    && !assignment.tasks.iter().any(|known| known.id == *id)
                    && !assignment.unreadable.contains_key(id)
            };
            let mut tasks = users.iter().filter_map(|user| user.task.as_ref());
            match (tasks.any(is_forgotten), is_wanted(task, &assignment)) {
                (false, _) => return Ok(()),
                (true, true) => tokio::time::sleep(FORGOTTEN_TASK_POLL).await,
                (true, false) => {
                    let (name, reason) = (volume.to_owned(), "an earlier task uses it".to_owned());
                    return Err(SpecError::Volume { name, reason }.into());
                }
            }
        }
    }

    async fn check(
        &self,
        volume: &Volume,
    ) -> Result<(Readiness, OwnedSemaphorePermit), EngineError> {
        let permit = self.locks.acquire(volume.name.clone()).await;
        let permit = permit.map_err(|error| refusal(volume, error.to_string()))?;
        // An older record could undo what the keeper has just done for a newer one.
        let latest = self.assignment().volumes.get(&volume.name).cloned();
        let found = self.engine.volume(&volume.name).await?;
        let readiness = match latest {
            Some(latest) => self.provide(&latest, found.as_ref(), permit).await,
            None if volume.policy == Policy::Prefer => Ok((Readiness::Ready, permit)),
            None => Ok((Readiness::Refused(ELSEWHERE.to_owned()), permit)),
        };
        let (readiness, permit) = readiness?;
        if !volume.is_present() || readiness != Readiness::Ready {
            self.changed.notify_one();
        }
        Ok((readiness, permit))
    }

    /// Brings the current copy into the engine's volume, if this node has it. The volume's lock
    /// moves to the disk's thread, which may outlive the caller.
    pub(super) async fn provide(
        &self,
        volume: &Volume,
        found: Option<&EngineVolume>,
        permit: OwnedSemaphorePermit,
    ) -> Result<(Readiness, OwnedSemaphorePermit), EngineError> {
        let current = volume.current.as_ref();
        let Some(current) = current.filter(|copy| copy.place.node == self.node) else {
            return Ok((Readiness::Refused(ELSEWHERE.to_owned()), permit));
        };
        let layout = found.and_then(Layout::of);
        if found.is_some() && layout.is_none() {
            return Ok((Readiness::Ready, permit));
        }
        let (id, looked_at) = (current.id.clone(), layout.clone());
        let looking = on_disk(move || {
            looked_at.map_or(Ok(Found::default()), |layout| {
                let (marker, is_beside) = (layout.marker()?, layout.beside(&id).exists());
                Ok(Found {
                    exists: true,
                    marker,
                    is_beside,
                })
            })
        });
        let step = match looking.await {
            Ok(found) => admission(volume, current, &found),
            Err(error) => return Ok((unreadable(&error), permit)),
        };
        let layout = match (step, layout) {
            (Admission::Wait, _) => return Ok((Readiness::Unverified, permit)),
            (Admission::Refuse(why), _) => return Ok((Readiness::Refused(why.to_owned()), permit)),
            (Admission::Create, _) | (_, None) => return Ok((Readiness::NotCreated, permit)),
            (_, Some(layout)) => layout,
        };
        if matches!(step, Admission::Clear | Admission::Install) {
            let users = self.engine.volume_users(&volume.name).await?;
            if users.iter().any(|user| self.is_dismissed(user)) {
                return Ok((Readiness::Draining, permit));
            } else if let Some(reason) = self.obstacle_to_swap(found).await? {
                return Ok((Readiness::Refused(reason), permit));
            }
        }
        let current = current.clone();
        let changing = tokio::task::spawn_blocking(move || {
            let changed = activate(&layout, &current, step);
            (
                changed.map_or_else(|error| unreadable(&error), |()| Readiness::Ready),
                permit,
            )
        });
        changing
            .await
            .map_err(|error| refusal(volume, error.to_string()))
    }

    /// Why the data of an engine's volume cannot be replaced or taken away now.
    pub(super) async fn obstacle_to_swap(
        &self,
        volume: Option<&EngineVolume>,
    ) -> Result<Option<String>, EngineError> {
        let Some(volume) = volume else {
            return Ok(None);
        };
        let users = self.engine.volume_users(&volume.name).await?;
        let in_use = users
            .first()
            .map(|user| format!("container {} uses it", user.name));
        let in_use = in_use.or(self.engine.forgotten_writer(&volume.name).await?);
        Ok(in_use.or_else(|| volume.has_options.then(|| HAS_OPTIONS.to_owned())))
    }
}

/// Makes a copy the active one, and stores its lineage.
fn activate(layout: &Layout, current: &CurrentCopy, step: Admission) -> io::Result<()> {
    let active = Marker::Active(current.id.clone());
    match step {
        Admission::Install => layout.install(&current.id)?,
        Admission::Clear => layout.clear(active)?,
        Admission::Mark => layout.mark(active)?,
        Admission::Ready | Admission::Wait | Admission::Create | Admission::Refuse(_) => {}
    }
    let noted = layout.note_current(&current.id, current.lineage.as_ref());
    // A full disk must not keep a task from a copy that it could use before.
    match noted {
        Err(error) if step == Admission::Ready => {
            tracing::warn!(copy = %current.id, %error, "cannot store the lineage of a copy");
            Ok(())
        }
        noted => noted,
    }
}

const ELSEWHERE: &str = "its current copy is on another node";
pub(super) const HAS_OPTIONS: &str = "it has driver options, so its data is outside of the engine";

fn unreadable(error: &io::Error) -> Readiness {
    Readiness::Refused(format!("its directory is unusable ({error})"))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::Arc;

    use orch_core::objects::mount::Mount;
    use orch_core::objects::task::TaskSpec;
    use orch_core::tasks::task_state::DesiredState;

    use super::*;
    use crate::fixture::{assigned_volume, current_copy, task_in};
    use crate::volumes::layout::DATA;

    fn mount(name: &str, no_copy: bool) -> Mount {
        let source = MountSource::Volume {
            name: Some(name.to_owned()),
            labels: Default::default(),
            driver: None,
            options: Default::default(),
            no_copy,
            subpath: None,
        };
        Mount {
            target: format!("/{name}"),
            source,
            read_only: false,
        }
    }

    fn spec() -> TaskSpec {
        let mut spec = TaskSpec::default();
        spec.container.mounts = vec![mount("data", false), mount("cache", false)];
        spec
    }

    #[test]
    fn only_a_wanted_replica_waits_for_an_unverified_volume() {
        let (replica, global) = (SlotId::Number(1), SlotId::Node(NodeId::from_random(1)));
        for (slot, desired, is_unverified, waits) in [
            (&replica, DesiredState::Running, true, true),
            (&replica, DesiredState::Running, false, false),
            (&replica, DesiredState::Shutdown, true, false),
            (&global, DesiredState::Running, true, false),
        ] {
            let task = task_in(slot.clone(), 1, spec());
            let mut assignment = assigned_volume(|volume| volume.is_unverified = is_unverified);
            assignment.tasks.push(Arc::new(Task {
                desired,
                ..task.clone()
            }));
            assert_eq!(must_wait(&task, &assignment), waits, "{slot} {desired:?}");
        }
    }

    #[test]
    fn image_fills_no_volume_that_is_on_its_way() {
        let mut container = spec().container;
        Volumes::leave_empty(&mut container, &["data".to_owned()]);
        assert_eq!(
            container.mounts,
            [mount("data", true), mount("cache", false)]
        );
    }

    #[test]
    fn activating_another_copy_keeps_the_data_that_it_replaces() {
        let (old, new) = (current_copy(1), current_copy(2));
        for (step, expected) in [(Admission::Clear, None), (Admission::Install, Some("new"))] {
            let directory = tempfile::tempdir().unwrap();
            let layout = Layout::at(directory.path());
            let write = |copy: &std::path::Path, text: &str| {
                fs::create_dir_all(copy.join(DATA)).unwrap();
                fs::write(copy.join(DATA).join("rows"), text).unwrap();
            };
            let read =
                |copy: &std::path::Path| fs::read_to_string(copy.join(DATA).join("rows")).ok();
            write(layout.root(), "old");
            activate(&layout, &old, Admission::Mark).unwrap();
            if let Some(text) = expected {
                write(&layout.partial(&new.id), text);
                layout.seal(&new.id).unwrap();
            }
            activate(&layout, &new, step).unwrap();
            assert_eq!(
                layout.marker().unwrap(),
                Some(Marker::Active(new.id.clone()))
            );
            assert_eq!(read(layout.root()).as_deref(), expected);
            assert_eq!(read(&layout.beside(&old.id)).as_deref(), Some("old"));
        }
    }
}
