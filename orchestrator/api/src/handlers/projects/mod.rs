//! Compose projects and stacks.

pub mod files;
pub mod sleep;
pub mod stack_rights;
pub mod stack_volumes;
pub mod stacks;
