//! What sleeping services need from the kernel: their held packets, and their clients.

pub(crate) mod clients;
pub(crate) mod held;
pub(crate) mod readiness;
mod startup;
