//! Simulates managers of the previous release in a cluster with current ones. They write entries
//! and snapshots of their level, and cannot read those of a higher one.

use orch_core::cluster::level::Level;
use orch_core::store::{self, DecodeError};

/// Fails if an orchd of this level cannot read an entry or a snapshot.
pub(super) fn check(level: Level, bytes: &[u8]) -> Result<(), DecodeError> {
    let (format, _) = store::split_header(bytes)?;
    if format > level {
        return Err(DecodeError::Newer(format));
    }
    Ok(())
}

/// An entry or a snapshot as an orchd of this level writes it.
pub(super) fn written_by(level: Level, mut bytes: Vec<u8>) -> Vec<u8> {
    let header = store::header(level);
    bytes[..header.len()].copy_from_slice(&header);
    bytes
}
