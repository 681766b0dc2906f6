//! Moves what versions 0.5.0 and 0.6.0 kept in configs and labels into a project's record.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;

use crate::Labels;
use crate::images::PulledImage;
use crate::labels::NAMESPACE;
use crate::mounts::Mount;
use crate::record::{Flags, OwnedVolume, Record};

/// Prefix of a service's labels with the remembered flags of `up`.
const FLAG: &str = "orchctl.compose.flag.";
/// Labels of one config: the mounts and the flags of removed services, as JSON.
const MOUNTS: &str = "orchctl.compose.mounts";
const FLAGS: &str = "orchctl.compose.flags";
/// Label of the config that has the name of an import's job: the incomplete volume.
const INCOMPLETE: &str = "orchctl.compose.incomplete";
/// What follows the project's name in the name of the config with its home node.
pub const HOME_SUFFIX: &str = "_home";
/// Label of that config: the node's ID.
const HOME: &str = "orch.compose.node";
/// Prefix of further labels of that config: an adopted volume's name, with its service as value.
const ADOPTED: &str = "orchctl.compose.adopted.";
/// The end of the name of the config with a label for each image that has a successor.
const PULLED_SUFFIX: &str = "_pulled-images";
/// Before a reference in such a label's key: the value is the ID of an older image.
const REVERT: &str = "revert:";

/// The flags among these labels.
pub fn flags(labels: &Labels) -> Flags {
    let flag = |(key, value): (&String, &String)| {
        Some((key.strip_prefix(FLAG)?.to_owned(), value.clone()))
    };
    labels.iter().filter_map(flag).collect()
}

impl Record {
    /// Takes up one of a project's configs. Returns whether that has held a part of its state, and
    /// is no longer needed. One that cannot be parsed stays.
    pub fn take_up_config(&mut self, project: &str, name: &str, labels: &Labels) -> bool {
        let suffix = name.strip_prefix(project);
        if labels.contains_key(MOUNTS) {
            self.take_up_removed(labels).is_ok()
        } else if let Some(volume) = labels.get(INCOMPLETE) {
            // A deployer can write such a config, and must not block the volumes of others.
            let is_own = volume
                .strip_prefix(project)
                .is_some_and(|it| it.starts_with('_'));
            if is_own {
                self.imports.insert(volume.clone(), name.to_owned());
            }
            is_own
        } else if suffix == Some(HOME_SUFFIX) && labels.contains_key(HOME) {
            self.take_up_home(labels);
            true
        } else if suffix == Some(PULLED_SUFFIX) {
            self.take_up_pulled(labels)
        } else {
            false
        }
    }

    fn take_up_removed(&mut self, labels: &Labels) -> serde_json::Result<()> {
        let mounts: BTreeMap<String, Vec<Mount>> = parse(labels, MOUNTS)?;
        let former: BTreeMap<String, Labels> = parse(labels, FLAGS)?;
        for (key, rows) in mounts {
            self.data.0.entry(key).or_insert(rows);
        }
        for (key, labels) in former {
            self.former_settings.entry(key).or_insert(flags(&labels));
        }
        Ok(())
    }

    fn take_up_home(&mut self, labels: &Labels) {
        self.home = labels.get(HOME).cloned();
        // A deployer can write the configs of its stack, and must not choose what is deleted.
        if labels.contains_key(NAMESPACE) {
            return;
        }
        for (label, key) in labels {
            if let Some(volume) = label.strip_prefix(ADOPTED) {
                let owned = OwnedVolume::Anonymous(key.clone());
                self.volumes.entry(volume.to_owned()).or_insert(owned);
            }
        }
    }

    /// A user's config of that name has no such label.
    fn take_up_pulled(&mut self, labels: &Labels) -> bool {
        let (next, mut is_state) = (&mut self.next_images, false);
        for (key, value) in labels {
            if let Some(deployed) = key.strip_prefix(REVERT) {
                next.reverts.insert(deployed.to_owned(), value.clone());
                is_state = true;
            } else if let Ok((reference, volumes)) = serde_json::from_str(value) {
                let pulled = PulledImage { reference, volumes };
                next.pulled.insert(key.clone(), pulled);
                is_state = true;
            }
        }
        is_state
    }
}

fn parse<T: DeserializeOwned>(labels: &Labels, key: &str) -> serde_json::Result<T> {
    serde_json::from_str(labels.get(key).map_or("{}", String::as_str))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_configs_with_readable_state_are_taken_up() {
        let mut record = Record::default();
        for (name, key, value, is_state) in [
            ("shop_orchctl-mounts", MOUNTS, r#"{"db":["#, false),
            (
                "shop_orchctl-mounts",
                MOUNTS,
                r#"{"db":[{"Source":"shop_data"}]}"#,
                true,
            ),
            ("shop_home", "purpose", "page", false),
            ("shop_home", HOME, "n1", true),
            ("shop_pulled-images", NAMESPACE, "shop", false),
            ("shop_pulled-images", "db@1", r#"["db@2",["/data"]]"#, true),
            ("shop_pulled-images", "revert:web@2", "id", true),
        ] {
            let labels = Labels::from([(key.to_owned(), value.to_owned())]);
            assert_eq!(
                record.take_up_config("shop", name, &labels),
                is_state,
                "{key}={value}"
            );
        }
        assert_eq!(record.data.0["db"][0].source, "shop_data");
        assert_eq!(record.home.as_deref(), Some("n1"));
        assert_eq!(record.next_images.pulled["db@1"].volumes, ["/data"]);
        assert_eq!(record.next_images.reverts["web@2"], "id");
    }
}
