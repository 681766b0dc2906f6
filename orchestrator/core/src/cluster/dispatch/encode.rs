//! Encodes what is sent to nodes.

use std::hash::{DefaultHasher, Hasher as _};
use std::sync::Arc;

use serde::Serialize;

use crate::base::codec;

/// A message cannot be encoded.
#[derive(Debug, Clone, thiserror::Error)]
#[error("cannot encode a message to a node: {0}")]
pub struct EncodeError(String);

pub(super) fn encode(content: &impl Serialize) -> Result<Arc<[u8]>, EncodeError> {
    let bytes = codec::append(Vec::new(), content).map_err(|e| EncodeError(e.to_string()))?;
    Ok(bytes.into())
}

/// Identifies encoded content. It is never stored, and a build with another hash function only
/// finds no match.
pub(super) type Digest = u64;

pub(super) fn digest(content: &[u8]) -> Digest {
    let mut hasher = DefaultHasher::new();
    hasher.write(content);
    hasher.finish()
}
