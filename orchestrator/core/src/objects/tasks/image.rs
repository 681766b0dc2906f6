//! Image references, and which image a task spec means.

use serde::{Deserialize, Serialize};

use crate::objects::task::{ContainerSpec, TaskSpec};

/// The parts of `REPOSITORY[:TAG][@DIGEST]`, normalized so that equal images have equal parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImageRef<'a> {
    /// The repository, without the optional prefixes of Docker Hub.
    pub repository: &'a str,
    /// The tag; `latest` if the reference has neither a tag nor a digest. An image id has none.
    pub tag: Option<&'a str>,
    /// The digest, such as `sha256:...`.
    pub digest: Option<&'a str>,
}

impl<'a> ImageRef<'a> {
    /// Splits a reference. The engine checks whether the parts are valid.
    pub fn parse(text: &'a str) -> Self {
        let split = text.split_once('@');
        let (name, digest) = split.map_or((text, None), |(name, digest)| (name, Some(digest)));
        let (repository, tag) = match name.rsplit_once(':') {
            _ if is_image_id(name) => (name, None),
            Some((repository, tag)) if !tag.contains('/') => (repository, Some(tag)),
            Some(_) | None => (name, digest.is_none().then_some("latest")),
        };
        let strip = |name: &'a str, prefix| name.strip_prefix(prefix).unwrap_or(name);
        let prefixes = ["index.docker.io/", "docker.io/", "library/"];
        Self {
            repository: prefixes.into_iter().fold(repository, strip),
            tag,
            digest,
        }
    }

    /// Whether it is a tag without a digest, and so may mean another image tomorrow.
    pub fn is_mutable(&self) -> bool {
        self.tag.is_some() && self.digest.is_none()
    }

    /// `REPOSITORY:TAG`, if it is a tag without a digest.
    pub fn tag_name(&self) -> Option<String> {
        let tag = self.tag.filter(|_| self.digest.is_none())?;
        Some(format!("{}:{tag}", self.repository))
    }

    /// Whether both name the same tag of the same repository.
    pub fn has_same_tag(&self, other: &ImageRef<'_>) -> bool {
        (self.repository, self.tag) == (other.repository, other.tag)
    }
}

fn is_image_id(name: &str) -> bool {
    name.starts_with("sha256:") || (name.len() == 64 && name.bytes().all(|b| b.is_ascii_hexdigit()))
}

/// How current the image of a task must be, if its spec names a tag without a digest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PullPolicy {
    /// A restart or a failover: a local image is used without asking the registry.
    #[default]
    IfMissing,
    /// The first task of a slot: an unresolved tag is pulled, and any local version will do if that
    /// fails.
    Refresh,
    /// A task of an update: as `Refresh`, but it is rejected rather than run on a version that is
    /// known to be the wrong one.
    Update,
}

impl ContainerSpec {
    /// The image with its digest, wherever that is recorded.
    pub fn image_ref(&self) -> ImageRef<'_> {
        let named = ImageRef::parse(&self.image);
        ImageRef {
            digest: named.digest.or(self.image_digest.as_deref()),
            ..named
        }
    }

    /// The reference by which a node pulls the image.
    pub fn pinned_image(&self) -> String {
        match &self.image_digest {
            Some(digest) => format!("{}@{digest}", self.image),
            None => self.image.clone(),
        }
    }
}

impl TaskSpec {
    /// Whether both are equal, apart from how they spell the same image.
    pub fn is_equivalent(&self, other: &Self) -> bool {
        let (own, second) = (&self.container, &other.container);
        if own.image == second.image || own.image_ref() != second.image_ref() {
            return self == other;
        }
        self.clone().with_image_of(other) == *other
    }

    /// This spec with the image and digest of another.
    pub(crate) fn with_image_of(mut self, other: &Self) -> Self {
        let (own, second) = (&mut self.container, &other.container);
        own.image.clone_from(&second.image);
        own.image_digest.clone_from(&second.image_digest);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_split_and_normalized() {
        let id = "0a".repeat(32);
        for (text, expected) in [
            ("redis", ("redis", Some("latest"), None)),
            ("docker.io/library/redis:7", ("redis", Some("7"), None)),
            ("host:5000/a", ("host:5000/a", Some("latest"), None)),
            ("host:5000/a:1@d:0", ("host:5000/a", Some("1"), Some("d:0"))),
            ("redis@d:0", ("redis", None, Some("d:0"))),
            ("sha256:0a", ("sha256:0a", None, None)),
            (&id, (&id, None, None)),
        ] {
            let found = ImageRef::parse(text);
            assert_eq!((found.repository, found.tag, found.digest), expected);
        }
    }
}
