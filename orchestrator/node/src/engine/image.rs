//! Provides the image of a task: pulls it, or falls back to a local version of its tag.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::PoisonError;
use std::time::Duration;

use bollard::models::CreateImageInfo;
use bollard::query_parameters::{CreateImageOptionsBuilder, TagImageOptionsBuilder};
use futures_util::TryStreamExt as _;
use http::HeaderValue;
use orch_core::objects::task::ContainerSpec;
use orch_core::objects::{Cause, Problem};
use orch_core::objects::{ImageRef, PullPolicy, RegistryCredentials};

use super::containerd::Containerd;
use super::image_inspection::ImageInspection;
use super::{CALL_TIMEOUT, Engine, EngineError, PULL_TIMEOUT};

/// How long a pull may be silent. The engine waits forever for a registry that stalls.
#[derive(Clone, Copy)]
struct Timeouts {
    first_message: Duration,
    next_message: Duration,
}

/// For a task that has no other image. Some engines are silent while they unpack a large layer.
const REQUIRED: Timeouts = Timeouts {
    first_message: Duration::from_secs(120),
    next_message: Duration::from_secs(1800),
};
/// For a task that can use a local image instead.
const OPTIONAL: Timeouts = Timeouts {
    first_message: Duration::from_secs(10),
    next_message: Duration::from_secs(300),
};

/// Where a local image came from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// It was pulled from its repository, or pushed there.
    Registry,
    /// It was built or loaded on this host.
    Host,
}

impl Engine {
    /// Makes sure that the engine has the image of a container. Returns the reference to create the
    /// container from. If the registry fails, `from_peers` may supply such a reference; it is told
    /// whether the engine has some version of the tag.
    pub async fn ensure_image<F: Future<Output = Option<String>>>(
        &self,
        spec: &ContainerSpec,
        policy: PullPolicy,
        credentials: Option<&RegistryCredentials>,
        report_progress: &(dyn Fn(Problem) + Send + Sync),
        from_peers: impl FnOnce(bool) -> F,
    ) -> Result<String, EngineError> {
        let wanted = spec.pinned_image();
        let refreshes = spec.image_ref().is_mutable() && policy != PullPolicy::IfMissing;
        let repository = spec.image_ref().repository;
        let has_fallback = if let Some(local) = self.inspect_image(&wanted).await? {
            if !refreshes || self.origin(&local, repository).await? == Origin::Host {
                return Ok(wanted);
            }
            true
        } else if let Some(local) = self.inspect_image(&spec.image).await? {
            // A pulled one has another digest than the one that the update is to deploy.
            policy != PullPolicy::Update || self.origin(&local, repository).await? == Origin::Host
        } else {
            false
        };
        let timeouts = if has_fallback { OPTIONAL } else { REQUIRED };
        match self
            .pull(&wanted, timeouts, credentials, report_progress)
            .await
        {
            Ok(()) if spec.image_digest.is_some() => self.tag(&wanted).await.map(|()| wanted),
            Ok(()) => Ok(wanted),
            Err(error) if error.is_unreachable() => Err(error),
            Err(error) => match from_peers(has_fallback).await {
                Some(reference) => Ok(reference),
                None if has_fallback => {
                    tracing::warn!(image = wanted, %error, "pull failed; using the local image");
                    Ok(spec.image.clone())
                }
                None => Err(error),
            },
        }
    }

    async fn origin(
        &self,
        image: &ImageInspection,
        repository: &str,
    ) -> Result<Origin, EngineError> {
        let digests = image.repo_digests.as_deref().unwrap_or_default();
        let known = digests
            .iter()
            .find(|known| ImageRef::parse(known).repository == repository);
        let is_pulled = match known {
            // containerd's store lists an image's ID as a digest for each of its names.
            Some(known) if known.ends_with(&image.id) => {
                let asking = self.may_be_from(&image.id, repository);
                let response = tokio::time::timeout(CALL_TIMEOUT, asking).await;
                response.map_err(|_| self.unreachable("its containerd does not respond"))??
            }
            Some(_) => true,
            None => false,
        };
        Ok(if is_pulled {
            Origin::Registry
        } else {
            Origin::Host
        })
    }

    /// Whether containerd has an image from this repository, or cannot be asked.
    async fn may_be_from(&self, id: &str, repository: &str) -> Result<bool, EngineError> {
        let last = || {
            self.containerd
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        let known = last().clone();
        if let Some(containerd) = known
            && let Ok(is_pulled) = containerd.is_from(id, repository).await
        {
            return Ok(is_pulled);
        }
        let Some(containerd) = Containerd::of(&self.system_info().await?) else {
            return Ok(true);
        };
        match containerd.is_from(id, repository).await {
            Ok(is_pulled) => {
                *last() = Some(containerd);
                Ok(is_pulled)
            }
            Err(error) => {
                tracing::warn!(repository, %error, "assuming that the local image was pulled");
                Ok(true)
            }
        }
    }

    /// Moves the local tag to an image that was pulled by digest, as a pull by tag would have.
    async fn tag(&self, pinned: &str) -> Result<(), EngineError> {
        let image = ImageRef::parse(pinned);
        let options = TagImageOptionsBuilder::new()
            .repo(image.repository)
            .tag(image.tag.unwrap_or_default());
        let docker = self.docker(CALL_TIMEOUT)?;
        let tagged = docker.tag_image(pinned, Some(options.build())).await;
        tagged.map_err(self.error())
    }

    async fn pull(
        &self,
        reference: &str,
        timeouts: Timeouts,
        credentials: Option<&RegistryCredentials>,
        report_progress: &(dyn Fn(Problem) + Send + Sync),
    ) -> Result<(), EngineError> {
        tracing::info!(image = reference, "pulling");
        let mut docker = self.docker(PULL_TIMEOUT)?;
        // The library itself would encode the credentials in an alphabet that engines do not read.
        if let Some(RegistryCredentials(value)) = credentials
            && let Ok(mut value) = HeaderValue::from_str(value)
        {
            value.set_sensitive(true);
            docker = docker.with_request_modifier(move |mut request| {
                request
                    .headers_mut()
                    .insert("x-registry-auth", value.clone());
                request
            });
        }
        let options = CreateImageOptionsBuilder::new()
            .from_image(&one_image(reference))
            .build();
        let progress = docker
            .create_image(Some(options), None, None)
            .map_err(self.error());
        let mut layers = Layers::default();
        let mut progress = pin!(progress);
        let mut timeout = timeouts.first_message;
        while let Ok(next) = tokio::time::timeout(timeout, progress.try_next()).await {
            let Some(update) = next? else { return Ok(()) };
            if let Some(share) = layers.take(&update) {
                report_progress(Cause::Pulling.with(&format!("{share} %")));
            }
            timeout = timeouts.next_message;
        }
        if !self.is_up().await {
            return Err(self.unreachable("it stopped answering during a pull"));
        }
        Err(EngineError::Refused(format!(
            "the pull of {reference} made no progress for {} s; check its registry",
            timeout.as_secs()
        )))
    }
}

/// The progress of a pull, by layer.
#[derive(Default)]
struct Layers {
    /// Received bytes and total bytes, by the layer's id.
    known: BTreeMap<String, (i64, i64)>,
    last_reported: i64,
}

impl Layers {
    /// The received share of the image in percent, if it has grown by a step.
    fn take(&mut self, update: &CreateImageInfo) -> Option<i64> {
        const STEP: i64 = 10;
        let detail = update.progress_detail.as_ref()?;
        let (id, current, total) = (update.id.clone()?, detail.current?, detail.total?);
        if update.status.as_deref() != Some("Downloading") || total <= 0 {
            return None;
        }
        self.known.insert(id, (current, total));
        let sum = |pick: fn(&(i64, i64)) -> i64| self.known.values().map(pick).sum::<i64>();
        let share = sum(|layer| layer.0).saturating_mul(100) / sum(|layer| layer.1).max(1);
        let step = share / STEP * STEP;
        (step > self.last_reported).then(|| {
            self.last_reported = step;
            step
        })
    }
}

/// Adds `latest` to a reference without a tag or digest: a pull would take that as all tags.
fn one_image(reference: &str) -> String {
    let name = reference.rsplit('/').next().unwrap_or(reference);
    if name.contains([':', '@']) {
        reference.to_owned()
    } else {
        format!("{reference}:latest")
    }
}

#[cfg(test)]
mod tests {
    use bollard::models::ProgressDetail;

    use super::*;

    #[test]
    fn pull_progress_is_reported_in_steps_over_all_layers() {
        let mut layers = Layers::default();
        let mut take = |id: &str, current, total| {
            let detail = ProgressDetail {
                current: Some(current),
                total: Some(total),
            };
            layers.take(&CreateImageInfo {
                id: Some(id.to_owned()),
                status: Some("Downloading".to_owned()),
                progress_detail: Some(detail),
                ..CreateImageInfo::default()
            })
        };
        assert_eq!(take("a", 5, 100), None);
        assert_eq!(take("a", 25, 100), Some(20));
        assert_eq!(take("b", 0, 900), None);
        assert_eq!(take("b", 275, 900), Some(30));
        assert_eq!(take("b", 276, 900), None);
    }

    #[test]
    fn image_without_a_tag_means_the_latest_tag() {
        for (reference, pulled) in [
            ("redis", "redis:latest"),
            ("redis:7", "redis:7"),
            ("localhost:5000/redis", "localhost:5000/redis:latest"),
            ("localhost:5000/redis:7", "localhost:5000/redis:7"),
            ("redis@sha256:00", "redis@sha256:00"),
        ] {
            assert_eq!(one_image(reference), pulled);
        }
    }
}
