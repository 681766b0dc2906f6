//! Secrets and configs, which containers get as files. They differ in their read access.

use std::fmt;

pub use orch_common::CONTAINER_USER;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Labels, Meta};
use crate::base::ids::FileId;

/// A secret or a config.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    /// Its id.
    pub id: FileId,
    /// Versions and times.
    pub meta: Meta,
    /// Whether it is a secret or a config.
    pub kind: FileKind,
    /// What the user set.
    pub spec: FileSpec,
    /// Whether new content has replaced it. It is kept for services that may be rolled back to it.
    #[serde(default)]
    pub is_replaced: bool,
}

/// Whether a file is a secret or a config.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FileKind {
    /// Only the containers that use it can read it.
    Secret,
    /// The API returns its content.
    Config,
}

impl FileKind {
    /// Docker's name for it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }
}

/// What the user sets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSpec {
    /// Unique among files of its kind.
    pub name: String,
    /// User labels, the only part that can change.
    pub labels: Labels,
    /// The content.
    pub data: Content,
    /// Whether the content is a template, which is filled in for each task.
    #[serde(default)]
    pub is_template: bool,
}

/// The bytes of a file. Never shown in logs.
#[derive(Clone, PartialEq, Eq)]
pub struct Content(pub Vec<u8>);

impl fmt::Debug for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl Serialize for Content {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Content {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_byte_buf(Bytes)
    }
}

/// Reads bytes in every form in which data formats write them.
struct Bytes;

impl<'de> Visitor<'de> for Bytes {
    type Value = Content;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Content, E> {
        Ok(Content(bytes.to_vec()))
    }

    fn visit_byte_buf<E: Error>(self, bytes: Vec<u8>) -> Result<Content, E> {
        Ok(Content(bytes))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Content, A::Error> {
        let mut bytes = Vec::new();
        while let Some(byte) = items.next_element()? {
            bytes.push(byte);
        }
        Ok(Content(bytes))
    }
}

/// A secret or config as a file of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileMount {
    /// The secret or config.
    pub file: FileId,
    /// Whether it is a secret or a config.
    pub kind: FileKind,
    /// The name of the secret or config, as the user wrote it.
    pub source: String,
    /// The file's path: absolute, or relative to the usual folder of its kind.
    pub target: String,
    /// Its owner, or [`CONTAINER_USER`].
    pub uid: u32,
    /// Its group, or [`CONTAINER_USER`].
    pub gid: u32,
    /// Its permissions.
    pub mode: u32,
}

impl FileMount {
    /// Whether its owner or group is known only once the container exists.
    pub fn depends_on_user(&self) -> bool {
        self.uid == CONTAINER_USER || self.gid == CONTAINER_USER
    }

    /// Where it is in the container.
    pub fn path(&self) -> String {
        match self.kind {
            _ if self.target.starts_with('/') => self.target.clone(),
            FileKind::Secret => format!("/run/secrets/{}", self.target),
            FileKind::Config => format!("/{}", self.target),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_content_is_encoded_as_bytes_and_hidden_from_logs() {
        let content = Content(vec![0, 200, 255, b'x']);
        let encoded = rmp_serde::to_vec_named(&content).unwrap();
        assert_eq!(encoded.len(), 2 + content.0.len());
        let decoded: Content = rmp_serde::from_slice(&encoded).unwrap();
        assert_eq!(decoded, content);
        assert_eq!(format!("{content:?}"), "4 bytes");
    }
}
