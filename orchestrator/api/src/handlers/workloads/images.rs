//! Resolves an image's tag to a digest, so that all tasks of a service run the same image, wherever
//! and whenever they start. [`TagLookup`] decides; this module asks the registry.

use std::time::Duration;

use axum::Json;
use axum::response::{IntoResponse as _, Response};
use orch_core::control::{Manifest, TagLookup};
use orch_core::objects::{RegistryCredentials, Service, ServiceSpec};
use orch_core::store::State;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use crate::context::Api;
use crate::engine::registry;
use crate::engine::upstream::Upstream;

/// Timeout of a lookup that the client has not asked for. SDKs give up on a request after 60 s.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of a lookup that can only lead to a warning.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);

/// The request in which a spec was posted.
pub struct Posted<'a> {
    pub state: &'a State,
    /// The service that it updates.
    pub service: Option<&'a Service>,
    /// The login that the service will have.
    pub credentials: Option<&'a RegistryCredentials>,
    /// Whether the client wants the digest in the image's name.
    pub wants_digest: bool,
}

/// Records the digest of the spec's tag. Returns a warning for the user.
pub async fn pin(
    upstream: &Upstream,
    posted: &Posted<'_>,
    spec: &mut ServiceSpec,
) -> Option<String> {
    let lookup = TagLookup::of(posted.state, posted.service, spec, posted.wants_digest)?;
    if let Some(pushed) = Manifest::of_pushed(posted.state, &spec.task.container.image) {
        return lookup.apply(posted.service, spec, Ok(pushed));
    }
    let timeout = match lookup {
        // `registry` has its own timeouts, which allow for slow registries.
        TagLookup::Requested => Duration::MAX,
        TagLookup::NewTasks => LOOKUP_TIMEOUT,
        TagLookup::Check => CHECK_TIMEOUT,
    };
    let query = registry::look_up(upstream, &spec.task.container.image, posted.credentials);
    let manifest = match tokio::time::timeout(timeout, upstream.unless_hung(query)).await {
        Ok(Ok(Some(Ok(answer)))) => read(&answer).ok_or_else(|| "no digest was sent".to_owned()),
        Ok(Ok(Some(Err(error))) | Err(error)) => Err(error.to_string()),
        Ok(Ok(None)) | Err(_) => Err("the request timed out".to_owned()),
    };
    lookup.apply(posted.service, spec, manifest)
}

/// The response to `GET /distribution/IMAGE/json` if the image was pushed to the cluster. Docker's
/// clients pin a service to the digest in it.
pub async fn describe_pushed(api: &Api, path: &str) -> Option<Response> {
    let image = path.strip_prefix("/distribution/")?.strip_suffix("/json")?;
    let manager = api.manager().ok()?;
    manager.catch_up().await;
    let pushed = Manifest::of_pushed(
        &manager.state(),
        &percent_decode_str(image).decode_utf8().ok()?,
    )?;
    let platforms = pushed
        .platforms
        .iter()
        .map(|(os, architecture)| json!({"os": os, "architecture": architecture}));
    let descriptor = json!({"mediaType": "application/vnd.oci.image.config.v1+json", "digest": pushed.digest, "size": 0});
    Some(
        Json(json!({"Descriptor": descriptor, "Platforms": Vec::from_iter(platforms)}))
            .into_response(),
    )
}

/// The digest and the platforms as (os, architecture). The architecture `arm` is left out, as by
/// Docker's clients: nodes report it with its version, such as `armv7l`, and those of `arm64` run
/// such images too.
fn read(answer: &Value) -> Option<Manifest> {
    let digest = answer["Descriptor"]["digest"].as_str()?.to_owned();
    let platforms = answer["Platforms"].as_array().into_iter().flatten();
    let platforms = platforms.filter_map(|platform| {
        let word = |name: &str| platform[name].as_str().map(str::to_owned);
        let architecture = word("architecture")?;
        let is_arm = architecture.eq_ignore_ascii_case("arm");
        let architecture = if is_arm { String::new() } else { architecture };
        Some((word("os")?, architecture))
    });
    let platforms = platforms.collect();
    Some(Manifest { digest, platforms })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_digest_and_platforms_are_read_from_the_registrys_answer() {
        let answer = json!({
            "Descriptor": {"digest": "sha256:ab", "size": 1},
            "Platforms": [
                {"architecture": "amd64", "os": "linux"},
                {"architecture": "arm", "os": "linux", "variant": "v7"},
                {"os": "linux"},
            ],
        });
        let linux = |architecture: &str| ("linux".to_owned(), architecture.to_owned());
        let platforms = vec![linux("amd64"), linux("")];
        let digest = "sha256:ab".to_owned();
        assert_eq!(read(&answer), Some(Manifest { digest, platforms }));
        assert_eq!(read(&json!({"message": "no such image"})), None);
    }
}
