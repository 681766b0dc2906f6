//! The versions of an image, and which one is newer.

use orch_api_types::ServiceSpec;
use orch_api_types::orch::Artifact;

use crate::commands::image::Image;
use crate::project::{ANONYMOUS, EARLIER_IMAGES, IMAGE_CREATED, IMAGE_ID, PinnedImage};
use crate::spec::with_tag;
use crate::stack::IMAGE;

/// How many of its earlier images a service remembers.
const REMEMBERED: usize = 10;

pub fn pinned(name: &str, artifact: &Artifact) -> PinnedImage {
    PinnedImage {
        reference: format!("{name}@{}", artifact.id),
        volumes: artifact.volumes.clone(),
        ..PinnedImage::default()
    }
}

/// An image by the digest that it has in the registry of its name.
pub fn by_digest(name: &str, image: &Image) -> Option<PinnedImage> {
    let repository = |name: &str| {
        with_tag(name.split('@').next().unwrap_or(name))
            .rsplit_once(':')
            .map(|(repository, _)| repository.to_owned())
    };
    let known = image
        .repo_digests
        .iter()
        .find(|known| repository(known) == repository(name))?;
    let reference = match name.contains('@') {
        true => name.to_owned(),
        false => format!("{name}@{}", known.split_once('@')?.1),
    };
    Some(PinnedImage {
        reference,
        volumes: image.volumes(),
        ..PinnedImage::default()
    })
}

/// The image of a deployed service, if it is a version of `name`.
pub fn deployed(spec: &ServiceSpec, name: &str) -> Option<PinnedImage> {
    let container = &spec.task_template.container_spec;
    let reference = spec
        .labels
        .get(IMAGE)
        .filter(|reference| reference.contains('@'))?;
    let is_from_image = |mount: &&orch_api_types::Mount| {
        mount
            .volume_options
            .labels
            .get(ANONYMOUS)
            .is_some_and(|origin| origin == "image")
    };
    (reference == name || reference.strip_prefix(name)?.starts_with('@')).then(|| PinnedImage {
        reference: reference.clone(),
        source_id: spec.labels.get(IMAGE_ID).cloned().unwrap_or_default(),
        created: spec
            .labels
            .get(IMAGE_CREATED)
            .and_then(|time| time.parse().ok()),
        earlier: spec
            .labels
            .get(EARLIER_IMAGES)
            .iter()
            .flat_map(|ids| ids.split(','))
            .map(str::to_owned)
            .collect(),
        volumes: container
            .mounts
            .iter()
            .filter(is_from_image)
            .map(|mount| mount.target.clone())
            .collect(),
    })
}

/// The first twelve digits of an engine's ID, as `docker images` shows them.
pub fn short_id(id: &str) -> String {
    id.trim_start_matches("sha256:").chars().take(12).collect()
}

/// Whether a local image that is not the `deployed` one was built or deployed before it. Builds
/// that are reproducible all have the same time.
pub fn is_outdated(local: &Image, deployed: &PinnedImage) -> bool {
    let is_older = local
        .created_at()
        .zip(deployed.created)
        .is_some_and(|(local, deployed)| local < deployed);
    let was_deployed = deployed.earlier.iter().any(|id| local.has_id(id));
    !local.has_id(&deployed.source_id) && (is_older || was_deployed)
}

/// `next`, with the images that it follows. If it is the `deployed` image, that stays as it is:
/// a new label would only displace the rollback.
pub fn succeeding(deployed: Option<PinnedImage>, next: PinnedImage) -> PinnedImage {
    let Some(deployed) = deployed else {
        return next;
    };
    if deployed.reference == next.reference {
        return deployed;
    }
    let mut earlier = deployed.earlier;
    earlier.insert(0, short_id(&deployed.source_id));
    earlier.retain(|id| !id.is_empty() && *id != short_id(&next.source_id));
    earlier.truncate(REMEMBERED);
    PinnedImage { earlier, ..next }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use serde_json::json;

    use super::*;

    fn image(id: &str, second: i64) -> PinnedImage {
        PinnedImage {
            reference: format!("web@{id}"),
            source_id: format!("sha256:{id}"),
            created: Timestamp::from_second(second).ok(),
            ..PinnedImage::default()
        }
    }

    #[test]
    fn new_attestation_makes_no_new_version() {
        let build = |id: &str, platforms: &[&str]| -> Image {
            let mut manifests = vec![json!({"ID": format!("of-{id}"), "Kind": "attestation"})];
            manifests.extend(
                platforms
                    .iter()
                    .map(|id| json!({"ID": id, "Kind": "image"})),
            );
            serde_json::from_value(json!({"Id": id, "Manifests": manifests})).unwrap()
        };
        for platforms in [&["x"][..], &["x", "y"]] {
            let first = PinnedImage {
                source_id: build("1", platforms).content_id(),
                ..image("a", 5)
            };
            let cached = build("2", platforms);
            assert!(cached.has_id(&first.source_id) && cached.has_id("sha256:2"));
            let second = succeeding(Some(first), image("b", 5));
            assert!(is_outdated(&cached, &second));
            assert!(!is_outdated(&build("3", &["x", "z"]), &second));
        }
    }

    #[test]
    fn image_is_outdated_if_it_was_built_or_deployed_before_the_deployed_one() {
        let is_behind = |local: PinnedImage, deployed: &PinnedImage| {
            let local =
                json!({"Id": local.source_id, "Created": local.created.unwrap().to_string()});
            is_outdated(&serde_json::from_value(local).unwrap(), deployed)
        };
        let second = succeeding(Some(image("a", 5)), image("b", 5));
        assert!(is_behind(image("a", 5), &second) && is_behind(image("old", 4), &second));
        assert!(!is_behind(image("b", 5), &second) && !is_behind(image("new", 6), &second));
        let first_again = succeeding(Some(second.clone()), image("a", 5));
        assert_eq!(first_again.earlier, ["b"]);
        assert_eq!(succeeding(Some(second.clone()), image("b", 9)), second);
    }
}
