//! The digest by which secrets and certificates are recognized.

use orch_units::Digest;
use ring::digest::{SHA256, digest};

/// What is stored in place of a secret. A fast hash is enough, because secrets are random.
pub fn hash(secret: &[u8]) -> Digest {
    let mut hash = Digest::LOWEST;
    hash.0.copy_from_slice(digest(&SHA256, secret).as_ref());
    hash
}
