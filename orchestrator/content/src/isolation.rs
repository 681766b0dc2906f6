//! Keeps the images that orchd loads into containerd's store from spoiling others.
//!
//! That store does not download a layer that it has unpacked already, even if it has the layer only
//! in another compression. The pulled image runs, but cannot be saved or pushed. An unpacked layer
//! is identified together with all layers below it, so orchd puts an empty layer of its own at the
//! bottom. The configuration is edited as text, so that the original's digest can be restored.

use std::io;

use orch_units::{Blob, Digest};

use crate::store::Hasher;

/// An empty tar archive. Builders write theirs with 2 or 20 blocks.
pub(crate) const LAYER: &[u8] = &[0; 7 * 512];

pub(crate) fn layer() -> Blob {
    let mut hasher = Hasher::default();
    // Hashing cannot fail.
    drop(io::Write::write_all(&mut hasher, LAYER));
    hasher.finish()
}

/// Whether this is the layer that orchd has added to an image.
pub fn is_added(digest: &Digest) -> bool {
    *digest == layer().digest
}

/// The configuration with the added layer. `None` if it has no layers to isolate.
pub(crate) fn add(config: &str) -> Option<String> {
    const KEY: &str = "\"diff_ids\"";
    // A label may have the same name.
    config.match_indices(KEY).find_map(|(start, _)| {
        let value = config[start + KEY.len()..].trim_start().strip_prefix(':')?;
        let layers = value.trim_start().strip_prefix('[')?;
        let head = config.strip_suffix(layers)?;
        let has_layers = layers.trim_start().starts_with('"');
        has_layers.then(|| format!("{head}{}{layers}", entry()))
    })
}

/// The configuration as it was before [`add`].
pub(crate) fn remove(config: &str) -> String {
    config.replacen(&format!("[{}", entry()), "[", 1)
}

fn entry() -> String {
    format!("\"{}\",", layer().digest)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn layer_is_added_at_the_bottom_and_removed_without_a_trace() {
        let labels = json!({"diff_ids": "[\"diff_ids\":[\"a\"]]"});
        let mut config = json!({"Labels": labels, "rootfs": {"diff_ids": ["a", "b"]}});
        let texts = [format!("{config}"), format!("{config:#}")];
        config["rootfs"]["diff_ids"] = json!([layer().digest, "a", "b"]);
        for text in texts {
            let isolated = add(&text).unwrap();
            assert_eq!(serde_json::from_str::<Value>(&isolated).unwrap(), config);
            assert_eq!(remove(&isolated), text);
        }
        assert_eq!(add(r#"{"rootfs": {"diff_ids": []}}"#), None);
    }
}
