//! Bulk transfers between nodes, relayed by a manager.
//!
//! ```text
//! receiver ──bulk connection──> manager <──call back── source
//! ```
//!
//! Both nodes connect to the manager's usual port. The manager passes the bytes on as they come, so
//! a slow receiver slows its source and nothing else. It serves the receivers in [`relay`], and a
//! source responds in [`source`]. Volumes need both directions, which `stream` carries.

pub mod evidence;
pub mod relay;
pub mod source;
mod stream;
