//! Gigabyte transfers and kill matrices, which `cargo xtask test heavy` runs outside of CI.

mod branches;
mod clones;
mod database;
mod disaster;
mod many_nodes;
mod memory;
mod old_rsync;
mod patroni;
mod patroni_guide;
mod policy;
mod repository;
mod restic;
mod s3;
mod sentinel;
mod soak;
mod teardown;
mod transfer;
