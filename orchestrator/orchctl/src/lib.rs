//! `orchctl`: docker's nouns, verbs and flags over orchd's Engine API socket.
//!
//! The way of a command: `args` (clap) and `flags` (values parsed at the edge) → `spec` (pure:
//! flags to the API's JSON) → `client` (the only place that knows HTTP) → `view` and `format`
//! (pure: models to docker's text) → stdout. `progress` follows a service until it converges;
//! `stack` makes specs of compose files, and `project` makes a stack of a Compose project; `top`
//! watches everything; `shell` connects the terminal to a process in a task, and `copy` packs and
//! unpacks its files.

pub mod adopt;
pub mod advice;
pub mod args;
pub mod client;
pub mod commands;
pub mod completion;
pub mod container_options;
pub mod copy;
pub mod flags;
pub mod format;
pub mod hint;
pub mod input;
pub mod model;
pub mod output;
pub mod poll;
pub mod progress;
pub mod project;
pub mod provision;
pub mod shell;
pub mod spec;
pub mod stack;
pub mod top;
pub mod view;
