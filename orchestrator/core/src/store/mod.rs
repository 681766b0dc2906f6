//! The replicated store: all objects of the cluster, and nothing else.
//!
//! The store owns lookups, versions and the deterministic application of committed changes. It must
//! not know what decides, how entries are replicated or where they are stored: a [`Tx`] turns a
//! decision into [`Change`]s, consensus commits them, and [`State::apply`] applies them in the same
//! way on every manager. A `State` is a persistent value: cloning it is cheap and gives a snapshot.

mod encoding;
mod index;
mod kinds;
mod lookups;
mod merge;
mod migrate;
mod sidecar_lookups;
mod stack_lookups;
mod state;
mod tables;
mod tx;
pub mod usage;

pub(crate) use encoding::size;
pub use encoding::{
    DatedState, DecodeError, decode_entry, decode_state, encode_entry, encode_state, entry_size,
    header, split_header,
};
pub use index::{Holders, Load, TakenAddresses};
pub use kinds::{Object, ObjectKey, State};
pub use merge::merged;
pub use state::{ApplyError, Change, UNKNOWN_VERSIONS, continues};
pub use tables::Changed;
pub use tx::{Entropy, Tx};
