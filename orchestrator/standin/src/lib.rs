//! The stand-in: a small process between Docker Engine and orchd, its network driver.
//!
//! The engine has no time limit for a call, and makes its calls before it answers its own clients.
//! A driver that does not answer stops the whole engine. So this process owns the socket that the
//! engine calls. It passes calls on to orchd. While orchd does not answer, it refuses them at once
//! and says why, and containers without a cluster network are not affected.
//!
//! It has no settings and stores nothing. [`orchd-node`] uses its protocol and sockets, because an
//! orchd without a stand-in serves the engine itself.
//!
//! [`orchd-node`]: https://docs.rs/orchd-node

pub mod hangs;
pub mod protocol;
pub mod relay;
pub mod server;
pub mod socket;
pub mod systemd;
