//! Compares the content of the maps with what was written into them.
//!
//! Pure. Only this daemon may write the maps, so another program or a user has changed an entry
//! that differs.

use std::collections::BTreeMap;

use orch_ebpf_common::{Backend, Config, Load, Target};

use crate::diagnose::shown::Shown;
use crate::maps::tables::{Change, Operation, Tables, with_maps};

/// The content of all maps that the loader fills.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Inspection {
    /// Every map, with its entries.
    pub maps: Vec<MapContent>,
    /// Entries that are wrong, or were wrong until they were restored.
    pub differences: Vec<Difference>,
}

/// The content of one map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MapContent {
    /// Its name.
    pub map: &'static str,
    /// The number of entries that it must have.
    pub wanted: usize,
    /// Its keys and values, as text.
    pub entries: Vec<(String, String)>,
}

/// An entry that is wrong.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// Name of the map.
    pub map: &'static str,
    /// Its key, as text.
    pub key: String,
    /// The value found, as text; `None` if there was none.
    pub found: Option<String>,
    /// The value that it must have; `None` if the entry must not exist.
    pub wanted: Option<String>,
}

impl Difference {
    /// What is wrong, in one word.
    pub fn kind(&self) -> &'static str {
        match (&self.found, &self.wanted) {
            (None, _) => "missing",
            (Some(_), None) => "unexpected",
            (Some(_), Some(_)) => "altered",
        }
    }
}

macro_rules! define_inspection {
    ($($field:ident, $variant:ident, $name:literal, $kind:ident, $key:ty => $value:ty;)*) => {
        /// The entries of the maps in `found`, and their wanted number from `wanted`.
        fn contents(found: &Tables, wanted: &Tables) -> Vec<MapContent> {
            vec![$(MapContent {
                map: $name,
                wanted: wanted.$field.len(),
                entries: found
                    .$field
                    .iter()
                    .map(|(key, value)| (key.shown(), value.shown()))
                    .collect(),
            },)*]
        }

        /// The difference that `repair` removes.
        fn difference(repair: &Operation, found: &Tables) -> Difference {
            match repair {
                $(Operation::$variant(Change::Put(key, value)) => Difference {
                    map: $name,
                    key: key.shown(),
                    found: found.$field.get(key).map(Shown::shown),
                    wanted: Some(value.shown()),
                },
                Operation::$variant(Change::Delete(key)) => Difference {
                    map: $name,
                    key: key.shown(),
                    found: found.$field.get(key).map(Shown::shown),
                    wanted: None,
                },)*
            }
        }
    };
}

with_maps!(define_inspection);

impl Inspection {
    /// Converts the found content, and the differences that `repairs` remove, to text.
    pub(crate) fn new(found: &Tables, wanted: &Tables, repairs: &[Operation]) -> Self {
        Self {
            maps: contents(found, wanted),
            differences: repairs
                .iter()
                .map(|repair| difference(repair, found))
                .collect(),
        }
    }

    /// Adds `TARGETS`, which the programs fill, as it is in the second `now`.
    pub(crate) fn add_targets(&mut self, targets: &BTreeMap<Backend, Target>, now: u32) {
        let entries = targets.iter().map(|(key, Target { load, health })| {
            let state = match (health.ejections, health.until.saturating_sub(now)) {
                (0, _) => String::new(),
                (_, 0) => ", ejected until a trial connection succeeds".to_owned(),
                (_, seconds) => format!(", ejected for {seconds}s"),
            };
            let load = Load::at(*load, now);
            let (total, long_lived) = (load.total(), load.long_lived);
            (
                key.shown(),
                format!("{total} open, {long_lived} long-lived{state}"),
            )
        });
        self.maps.push(MapContent {
            map: "TARGETS",
            wanted: targets.len(),
            entries: entries.collect(),
        });
    }

    /// Adds the one entry of `CONFIG`.
    pub(crate) fn add_config(&mut self, found: &Config, wanted: &Config) {
        self.maps.push(MapContent {
            map: "CONFIG",
            wanted: 1,
            entries: vec![("0".to_owned(), found.shown())],
        });
        if found != wanted {
            self.differences.push(Difference {
                map: "CONFIG",
                key: "0".to_owned(),
                found: Some(found.shown()),
                wanted: Some(wanted.shown()),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use orch_ebpf_common::{Address, Network, Vni};

    use super::*;
    use crate::maps::diff::repairs;

    fn peer(last: u8) -> Address {
        IpAddr::from([192, 0, 2, last]).into()
    }

    #[test]
    fn missing_unexpected_and_altered_map_entries_are_reported() {
        let mut wanted = Tables::default();
        wanted.peers.insert(peer(1), 1);
        wanted.networks.insert(Vni::new(4096), Network { flags: 0 });
        let mut found = Tables::default();
        found.peers.insert(peer(9), 1);
        let internal = Network {
            flags: Network::INTERNAL,
        };
        found.networks.insert(Vni::new(4096), internal);

        let inspection = Inspection::new(&found, &wanted, &repairs(&found, &wanted));

        let mut differences: Vec<_> = inspection
            .differences
            .iter()
            .map(|found| (found.map, found.kind(), found.key.as_str()))
            .collect();
        differences.sort_unstable();
        assert_eq!(
            differences,
            [
                ("NETWORKS", "altered", "4096"),
                ("PEERS", "missing", "192.0.2.1"),
                ("PEERS", "unexpected", "192.0.2.9"),
            ]
        );
        let peers = inspection.maps.iter().find(|map| map.map == "PEERS");
        let peers = peers.unwrap();
        assert_eq!((peers.wanted, peers.entries.len()), (1, 1));
    }

    #[test]
    fn repairs_restore_the_written_content_of_the_maps() {
        let mut wanted = Tables::default();
        wanted.peers.insert(peer(1), 1);
        let mut found = Tables::default();
        found.peers.insert(peer(9), 1);
        for repair in repairs(&found, &wanted) {
            found.record(&repair);
        }
        assert_eq!(found, wanted);
        assert_eq!(repairs(&found, &wanted), []);
    }
}
