//! Certificates, roles, tokens and the audit log.

pub(crate) mod evidence;
pub(crate) mod external_authority;
pub(crate) mod locking;
pub(crate) mod remote;
pub(crate) mod roles;
pub(crate) mod tokens;
pub(crate) mod trust;
