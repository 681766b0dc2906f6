//! Pushed images and files: record, name, remove.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::base::ids::NodeId;
use crate::control::ControlError;
use crate::objects::artifact::{Blob, CopyState, Digest, Platform};
use crate::objects::task::ContainerSpec;
use crate::objects::{Artifact, ImageRef, Meta, Service, ServiceSpec, Stack};
use crate::store::{ObjectKey, State, Tx};
use crate::tasks::artifacts;
use crate::tasks::schedule::canonical_architecture;

/// Content that a manager has received completely.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    /// That manager.
    pub node: NodeId,
    /// See [`Artifact::blobs`].
    pub blobs: Vec<Blob>,
    /// See [`Artifact::platform`].
    pub platform: Option<Platform>,
    /// See [`Artifact::volumes`].
    pub volumes: Vec<String>,
    /// The name that means this image from now on.
    pub name: Option<String>,
    /// The project that it belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stack: Option<String>,
}

/// The name under which an image is stored.
pub fn pushed_name(text: &str) -> Result<String, ControlError> {
    let is_plain = text
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || b"._-/:[]".contains(&b));
    let reference = ImageRef::parse(text);
    let is_complete = !reference.repository.is_empty() && reference.tag != Some("");
    let name = reference
        .tag_name()
        .filter(|_| is_plain && is_complete && text.len() <= 400);
    name.ok_or_else(|| {
        ControlError::InvalidArgument(format!(
            "invalid image name {text:?}: expected NAME[:TAG], not an ID or a digest"
        ))
    })
}

/// Records an upload, and moves its name to it, unless that would make the name unusable.
pub fn put_artifact(tx: &mut Tx<'_>, upload: Upload) -> Result<(), ControlError> {
    let empty = || ControlError::InvalidArgument("the upload is empty".to_owned());
    let id = upload.blobs.first().ok_or_else(empty)?.digest;
    let name = upload.name.as_deref().map(pushed_name).transpose()?;
    let mut artifact = tx
        .artifact(&id)
        .map(|known| Artifact::clone(known))
        .unwrap_or(Artifact {
            id,
            meta: Meta::default(),
            blobs: upload.blobs,
            platform: upload.platform,
            volumes: upload.volumes,
            names: BTreeSet::new(),
            holders: BTreeMap::new(),
            loaded: BTreeSet::new(),
            unconfirmed: BTreeSet::new(),
        });
    artifact.unconfirmed.remove(&upload.node);
    artifact.holders.insert(upload.node, CopyState::Stored);
    if let Some(name) = name.clone() {
        let previous = tx
            .pushed_image(&ImageRef::parse(&name))
            .filter(|old| old.id != id);
        if let Some(mut previous) = previous.map(|old| Artifact::clone(old)) {
            if check_runnable(tx, &name, &previous).is_ok() {
                check_runnable(tx, &name, &artifact)?;
            }
            // Its holders probably have most of the layers.
            for node in previous.stored_on() {
                artifact
                    .holders
                    .entry(node.clone())
                    .or_insert(CopyState::Pending);
            }
            previous.names.remove(&name);
            tx.put(previous);
        }
        artifact.names.insert(name);
    }
    artifacts::store(tx, artifact);
    if let Some(stack) = upload.stack {
        record_push(tx, stack, id, name);
    } else if let Some(name) = name {
        disown(tx, &name);
    }
    Ok(())
}

/// A project owns what it has pushed, even if no service ever runs that.
fn record_push(tx: &mut Tx<'_>, name: String, id: Digest, image: Option<String>) {
    let known = tx.stack(&name).map(|known| Stack::clone(known));
    let mut stack = Stack {
        name,
        ..known.unwrap_or_default()
    };
    stack.record.artifacts.insert(id.to_string());
    stack.record.images.extend(image);
    tx.put(stack);
}

/// A name that a user has pushed by hand no longer means what a project has built.
fn disown(tx: &mut Tx<'_>, image: &str) {
    let owners = tx
        .stacks()
        .filter(|stack| stack.record.images.contains(image));
    for mut stack in Vec::from_iter(owners.map(|stack| Stack::clone(stack))) {
        stack.record.images.remove(image);
        tx.put(stack);
    }
}

/// Removes a name, and with the last one the image, unless a rollback or a task still needs it.
pub fn remove_image(tx: &mut Tx<'_>, name: &str) -> Result<(), ControlError> {
    let name = pushed_name(name)?;
    let image = tx.pushed_image(&ImageRef::parse(&name));
    let mut image = Artifact::clone(image.ok_or_else(|| ControlError::not_found("image", &name))?);
    // Without the name, their next update would look for it in a registry.
    let users = names_of(services_naming(tx, &name).filter(|service| is_pushed(tx, service)));
    if !users.is_empty() {
        return Err(ControlError::FailedPrecondition(format!(
            "image {name} is in use by {users}: remove these services or change their image first"
        )));
    }
    image.names.remove(&name);
    if image.names.is_empty() && !artifacts::unused(tx, [image.id].into()).is_empty() {
        tx.remove(ObjectKey::Artifact(image.id));
    } else {
        tx.put(image);
    }
    Ok(())
}

/// What a user should know after pushing an image under a name.
pub fn push_warnings(state: &State, name: &str, platform: &Platform) -> Vec<String> {
    let from_registry = services_naming(state, name).filter(|service| !is_pushed(state, service));
    let hidden = Some(names_of(from_registry)).filter(|names| !names.is_empty()).map(|names| {
        format!(
            "{name} now hides the registry's image of that name, which is used by {names}. Their \
             next update gets the pushed image; to undo this, run \"orchctl image rm {name}\""
        )
    });
    let foreign = Some(foreign_nodes(state, platform)).filter(|nodes| !nodes.is_empty());
    let foreign = foreign.map(|nodes| mismatch(name, platform, &nodes));
    hidden.into_iter().chain(foreign).collect()
}

/// Fails if a spec needs files that the cluster lacks, or a pushed image that no node can run.
pub(crate) fn check_artifacts(state: &State, spec: &ServiceSpec) -> Result<(), ControlError> {
    let container = &spec.task.container;
    if let Some(archive) = container.archives().find(|id| state.artifact(id).is_none()) {
        return Err(ControlError::FailedPrecondition(format!(
            "the cluster does not have the files {archive}: deploy the project again"
        )));
    }
    check_platform(state, container)
}

/// Fails if no node can run a container's pushed image.
pub(crate) fn check_platform(state: &State, container: &ContainerSpec) -> Result<(), ControlError> {
    let image = state.pushed_image(&container.image_ref());
    image.map_or(Ok(()), |image| {
        check_runnable(state, &container.image, image)
    })
}

fn check_runnable(state: &State, name: &str, image: &Artifact) -> Result<(), ControlError> {
    if let Some(platform) = &image.platform {
        let foreign = foreign_nodes(state, platform);
        if foreign.len() == state.nodes().count() {
            let message = mismatch(name, platform, &foreign);
            return Err(ControlError::FailedPrecondition(message));
        }
    }
    Ok(())
}

/// The nodes that cannot run images for a platform, each with its own platform.
fn foreign_nodes<'a>(state: &'a State, platform: &Platform) -> Vec<(&'a str, String)> {
    let nodes = state.nodes().filter_map(|node| {
        let host = node.description.as_ref()?;
        let architecture = canonical_architecture(&host.architecture);
        let is_arm = architecture.starts_with("arm");
        let fits =
            architecture == platform.architecture || (platform.architecture == "arm" && is_arm);
        (!fits || host.os != platform.os)
            .then(|| (node.name(), format!("{}/{architecture}", host.os)))
    });
    nodes.collect()
}

fn mismatch(image: &str, platform: &Platform, nodes: &[(&str, String)]) -> String {
    let Platform { os, architecture } = platform;
    let (node, needed) = nodes
        .first()
        .map_or(("", ""), |(node, needed)| (node, needed));
    let others = match nodes.len() {
        0 | 1 => String::new(),
        count => format!(" and {} more", count - 1),
    };
    format!(
        "image {image} is for {os}/{architecture} and cannot run on node {node}{others}: build it \
         with \"docker build --platform {needed}\", or \"platform: {needed}\" in a Compose file"
    )
}

fn services_naming<'a>(state: &'a State, name: &'a str) -> impl Iterator<Item = &'a Service> {
    let names = move |service: &&Service| {
        service
            .spec
            .task
            .container
            .image_ref()
            .has_same_tag(&ImageRef::parse(name))
    };
    state.services().map(AsRef::as_ref).filter(names)
}

fn is_pushed(state: &State, service: &Service) -> bool {
    state
        .pushed_image(&service.spec.task.container.image_ref())
        .is_some()
}

fn names_of<'a>(services: impl Iterator<Item = &'a Service>) -> String {
    let names: BTreeSet<&str> = services.map(|service| service.spec.name.as_str()).collect();
    Vec::from_iter(names).join(", ")
}
