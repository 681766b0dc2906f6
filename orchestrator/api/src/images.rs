//! Resolves an image's tag to a digest, so that all tasks of a service run the same image, wherever
//! and whenever they start. Docker's own clients do this themselves.

use orch_core::objects::{RegistryCredentials, TaskSpec};
use serde_json::Value;

use super::registry;
use super::upstream::Upstream;

/// Adds the image's digest to its name, and its platforms to the placement. Returns a warning for
/// the user if the registry does not answer.
pub async fn pin(
    upstream: &Upstream,
    task: &mut TaskSpec,
    credentials: Option<&RegistryCredentials>,
) -> Option<String> {
    let image = task.container.image.clone();
    if image.contains('@') {
        return None;
    }
    let answer = registry::look_up(upstream, &image, credentials).await;
    let known = answer.and_then(Result::ok);
    let Some((digest, platforms)) = known.and_then(|answer| read(&answer)) else {
        return Some(format!(
            "image {image} could not be accessed on a registry to record its digest. Each node \
             will access {image} independently, possibly leading to different nodes running \
             different versions of the image."
        ));
    };
    task.container.image = format!("{image}@{digest}");
    task.placement.platforms = platforms;
    None
}

type Platforms = Vec<(String, String)>;

/// The digest and the platforms as (os, architecture). The architecture `arm` is left out, as by
/// Docker's clients: nodes report it with its version, such as `armv7l`, and those of `arm64` run
/// such images too.
fn read(answer: &Value) -> Option<(String, Platforms)> {
    let digest = answer["Descriptor"]["digest"].as_str()?.to_owned();
    let platforms = answer["Platforms"].as_array().into_iter().flatten();
    let platforms = platforms.filter_map(|platform| {
        let word = |name: &str| platform[name].as_str().map(str::to_owned);
        let architecture = word("architecture")?;
        let is_arm = architecture.eq_ignore_ascii_case("arm");
        let architecture = if is_arm { String::new() } else { architecture };
        Some((word("os")?, architecture))
    });
    Some((digest, platforms.collect()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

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
        assert_eq!(read(&answer), Some(("sha256:ab".to_owned(), platforms)));
        assert_eq!(read(&json!({"message": "no such image"})), None);
    }
}
