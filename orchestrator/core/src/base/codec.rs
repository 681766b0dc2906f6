//! The encoding of everything that is stored or sent: MessagePack with field names.
//!
//! serde's code is generic, so each crate that calls it compiles it again, for the type and all
//! its fields. Other crates therefore use these traits, whose implementations are compiled here.
//! `codec_types.rs` lists the types that have them.

pub use rmp_serde::decode::Error as DecodeError;
pub use rmp_serde::encode::Error as EncodeError;
use serde::Serialize;

/// A type that is stored or sent.
pub trait Encode {
    /// Its encoding.
    fn to_bytes(&self) -> Result<Vec<u8>, EncodeError>;
}

/// A type that is loaded or received.
pub trait Decode: Sized {
    /// Reads its encoding.
    fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError>;
}

/// Appends `content` to `bytes`. This is the only serializer: one with another type of output would
/// compile all encoders again.
pub(crate) fn append<T: Serialize + ?Sized>(
    mut bytes: Vec<u8>,
    content: &T,
) -> Result<Vec<u8>, EncodeError> {
    // Skips the first few reallocations.
    bytes.reserve(128);
    content.serialize(&mut rmp_serde::Serializer::new(&mut bytes).with_struct_map())?;
    Ok(bytes)
}
