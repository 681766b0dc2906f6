//! Divides what a project has into that which goes with it, and that which stays.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Names;
use crate::record::{OwnedVolume, Record};
use crate::request::Removal;
use crate::selection::Selection;

/// The volumes and images of a project that another stack or service also has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Shared {
    /// The volumes.
    pub volumes: Names,
    /// The pushed images.
    pub images: Names,
}

/// Why an object outlives a project.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeepReason {
    /// The project declares it as external.
    External,
    /// Its name is the same for all projects of the same files.
    CommonName,
    /// It is [`Shared`].
    Shared,
    /// It only has the project's prefix, like a copy that a user has put aside.
    NeverUsed,
}

/// The removal of all that a project has made.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Teardown {
    /// What goes.
    pub removal: Removal,
    /// The volumes that stay.
    pub kept_volumes: BTreeMap<String, KeepReason>,
    /// The images that stay, because they are shared.
    pub kept_images: Names,
}

impl KeepReason {
    /// Its text for people.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::External => "it is external",
            Self::CommonName => "its name lacks the project's, so others may share it",
            Self::Shared => "another stack or service uses it",
            Self::NeverUsed => "the project has never used it",
        }
    }
}

impl Teardown {
    /// `on_nodes` are the volumes that the nodes have found for the project.
    pub fn new(project: &str, record: &Record, shared: &Shared, on_nodes: &Names) -> Self {
        let mut removal = Removal {
            images: &record.images - &shared.images,
            forgets_data: true,
            forgets_project: true,
            ..Selection::default().removal(record)
        };
        let mut kept_volumes = BTreeMap::new();
        for name in record.volumes.keys().chain(on_nodes) {
            let reason = match record.volumes.get(name) {
                Some(OwnedVolume::External) => KeepReason::External,
                _ if shared.volumes.contains(name) => KeepReason::Shared,
                None | Some(OwnedVolume::Named(_)) if !has_project_name(name, project) => {
                    KeepReason::CommonName
                }
                None => KeepReason::NeverUsed,
                Some(_) => {
                    removal.volumes.insert(name.clone());
                    continue;
                }
            };
            kept_volumes.insert(name.clone(), reason);
        }
        Self {
            removal,
            kept_volumes,
            kept_images: &record.images & &shared.images,
        }
    }
}

/// Whether a volume's name has the project's name as a whole word.
pub fn has_project_name(volume: &str, project: &str) -> bool {
    volume.match_indices(project).any(|(start, _)| {
        !volume[..start].ends_with(char::is_alphanumeric)
            && !volume[start + project.len()..].starts_with(char::is_alphanumeric)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_volumes_that_the_project_alone_has_used_go() {
        let named = || Some(OwnedVolume::Named(String::new()));
        let cases = [
            ("pr-1_data", named(), None),
            ("data-pr-1", named(), None),
            ("pr-1_up", Some(OwnedVolume::Directory("up".into())), None),
            ("0a1b", Some(OwnedVolume::Anonymous("db".into())), None),
            ("pr-12_data", named(), Some(KeepReason::CommonName)),
            ("pr-1_lent", named(), Some(KeepReason::Shared)),
            (
                "pr-1_old",
                Some(OwnedVolume::External),
                Some(KeepReason::External),
            ),
            ("pr-1_before", None, Some(KeepReason::NeverUsed)),
        ];
        let shared = Shared {
            volumes: ["pr-1_lent".to_owned()].into(),
            ..Shared::default()
        };
        for (name, kind, reason) in cases {
            let mut record = Record::default();
            record
                .volumes
                .extend(kind.map(|kind| (name.to_owned(), kind)));
            let teardown = Teardown::new("pr-1", &record, &shared, &[name.to_owned()].into());
            assert_eq!(teardown.kept_volumes.get(name).copied(), reason, "{name}");
            assert_eq!(teardown.removal.volumes.contains(name), reason.is_none());
        }
    }
}
