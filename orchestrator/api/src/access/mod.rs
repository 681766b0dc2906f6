//! Who may call the API, and what a caller must not see. `gate` is the layer that uses the rest.

pub mod caller;
pub mod fields;
pub mod gate;
pub mod host_header;
pub mod identify;
pub mod identity;
pub mod table;
pub mod target;
pub mod token;
pub mod ui_login;
