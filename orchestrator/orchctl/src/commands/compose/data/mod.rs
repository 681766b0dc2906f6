//! A project's directories and volumes: uploads, imports, backups and restores.

pub(super) mod backup;
pub(super) mod copy_back;
pub(super) mod files;
pub(super) mod given_path;
pub(super) mod import;
pub(super) mod inventory;
pub(super) mod restore;
pub(super) mod tracking;
pub(super) mod volume_drivers;
