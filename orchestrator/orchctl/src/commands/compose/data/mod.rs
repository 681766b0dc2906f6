//! A project's directories and volumes: uploads, imports, backups and restores.

pub(super) mod backup;
pub(super) mod comparison;
pub(super) mod copy_back;
pub(super) mod files;
pub(super) mod given_path;
pub(super) mod import;
mod left_files;
mod remote;
pub(super) mod restore;
mod scan;
pub(super) mod volume_drivers;
