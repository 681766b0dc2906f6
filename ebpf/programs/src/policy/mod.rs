//! Decides who may open connections: network policy for tasks, and bans and limits for the clients
//! of published ports.

pub mod clients;
pub mod rules;
pub mod tasks;
