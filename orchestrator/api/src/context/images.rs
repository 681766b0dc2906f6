//! The images of other hosts' containers. Portainer inspects a container and then its image before
//! it offers a console, and the manager that it asks may not have that image.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use percent_encoding::percent_decode_str;

/// Number of images that are remembered. A client asks for the image right after the container.
const REMEMBERED: usize = 256;

/// The ids of images, each with a container that was inspected through this manager. The newest
/// one is first. Clones share them.
#[derive(Clone, Default)]
pub struct Images(Arc<Mutex<VecDeque<(String, String)>>>);

impl Images {
    fn known(&self) -> MutexGuard<'_, VecDeque<(String, String)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn remember(&self, image: &str, container: &str) {
        let mut known = self.known();
        known.retain(|(id, _)| id != image);
        known.push_front((image.to_owned(), container.to_owned()));
        known.truncate(REMEMBERED);
    }

    /// A container that has the image which this path inspects.
    pub fn container_for(&self, path: &str) -> Option<String> {
        let image = path.strip_prefix("/images/")?.strip_suffix("/json")?;
        let image = percent_decode_str(image).decode_utf8().ok()?;
        let known = self.known();
        let (_, container) = known.iter().find(|(id, _)| *id == image)?;
        Some(container.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_leads_to_its_latest_container_until_many_others_follow() {
        let images = Images::default();
        images.remember("sha256:a", "old");
        images.remember("sha256:a", "new");
        let found = |path| images.container_for(path);
        assert_eq!(found("/images/sha256%3Aa/json").as_deref(), Some("new"));
        assert_eq!(found("/images/sha256:a/history"), None);
        (0..REMEMBERED).for_each(|number| images.remember(&number.to_string(), "other"));
        assert_eq!(found("/images/sha256:a/json"), None);
    }
}
