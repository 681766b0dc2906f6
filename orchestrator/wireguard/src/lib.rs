//! What the daemon shares with the program `orchd-wireguard`: keys and messages.
//!
//! The program is the part of the data plane that replaces a missing kernel module. It runs as
//! root and reads the network, so it does not link the BPF loader.

mod keys;
pub mod protocol;

pub use keys::{OwnKeys, PrivateKey};
