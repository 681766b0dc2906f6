//! Pulls images that the engine does not have.

use std::collections::BTreeMap;

use bollard::models::CreateImageInfo;
use bollard::query_parameters::CreateImageOptionsBuilder;
use futures_util::TryStreamExt as _;
use http::HeaderValue;
use orch_core::objects::RegistryCredentials;

use super::error::found;
use super::{CALL_TIMEOUT, Engine, EngineError, PULL_TIMEOUT};

impl Engine {
    /// Makes sure that the engine has an image. An existing one is not pulled again: the managers
    /// decide once which version a tag means, and add the digest.
    pub async fn ensure_image(
        &self,
        reference: &str,
        credentials: Option<&RegistryCredentials>,
        report_progress: &(dyn Fn(String) + Send + Sync),
    ) -> Result<(), EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let local = docker.inspect_image(reference).await;
        match found(local.map_err(self.error()))? {
            Some(_) => Ok(()),
            None => self.pull(reference, credentials, report_progress).await,
        }
    }

    async fn pull(
        &self,
        reference: &str,
        credentials: Option<&RegistryCredentials>,
        report_progress: &(dyn Fn(String) + Send + Sync),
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
        let said = progress.try_for_each(|update| {
            if let Some(share) = layers.take(&update) {
                report_progress(format!("pulling image: {share} %"));
            }
            std::future::ready(Ok(()))
        });
        said.await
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
