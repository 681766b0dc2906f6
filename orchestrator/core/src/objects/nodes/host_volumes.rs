//! The volumes of a host, as managers know them: they only have to find those that tasks ask for.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::objects::disk::DiskVolumes;

/// Maximum number of volumes that are stored by name. Every manager stores those of every host.
const NAMED: usize = 1000;

/// Named volumes that only one host has. Those beyond the first 1,000 are known by a mark of 4
/// bytes, so that a host with very many does not fill the managers' log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostVolumes {
    /// The names of the first ones.
    pub names: BTreeSet<String>,
    /// The marks of the others.
    pub marks: BTreeSet<VolumeMark>,
    /// The marks of volumes that a driver or a file server provides.
    pub shared: BTreeSet<VolumeMark>,
    /// The marks of volumes that have only the files that orchd has put there.
    pub unchanged: BTreeSet<VolumeMark>,
    /// The stacks and Compose projects that have volumes here, even if they were removed.
    pub stacks: BTreeSet<String>,
    /// The copies in those that a cluster has tracked.
    pub copies: DiskVolumes,
}

impl HostVolumes {
    /// The volumes with these names.
    pub fn of(mut names: BTreeSet<String>) -> Self {
        let others = match names.iter().nth(NAMED).cloned() {
            Some(next) => names.split_off(&next),
            None => BTreeSet::new(),
        };
        Self {
            names,
            shared: BTreeSet::new(),
            unchanged: BTreeSet::new(),
            stacks: BTreeSet::new(),
            copies: DiskVolumes::new(),
            marks: others.iter().map(|name| VolumeMark::of(name)).collect(),
        }
    }
}

/// Stands for a volume's name. On a host with 100,000 volumes, another name has the mark of one of
/// them in one case of 40,000.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct VolumeMark(pub u32);

impl VolumeMark {
    /// The mark of a name. Hosts and managers must agree on it: it is FNV-1a with 32 bits.
    pub fn of(name: &str) -> Self {
        const BASIS: u32 = 0x811c_9dc5;
        const PRIME: u32 = 0x0100_0193;
        let mix = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(PRIME);
        Self(name.bytes().fold(BASIS, mix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_mark_is_the_fnv_1a_hash_of_the_volume_name() {
        // From the test vectors of FNV-1a.
        assert_eq!(VolumeMark::of(""), VolumeMark(0x811c_9dc5));
        assert_eq!(VolumeMark::of("foobar"), VolumeMark(0xbf9c_f968));
    }

    #[test]
    fn volume_names_of_a_host_beyond_its_first_thousand_are_stored_as_hashes_only() {
        let names: BTreeSet<_> = (0..1500).map(|number| format!("v{number:04}")).collect();
        let volumes = HostVolumes::of(names);
        assert_eq!((volumes.names.len(), volumes.marks.len()), (1000, 500));
        assert!(volumes.names.contains("v0999"));
        assert!(volumes.marks.contains(&VolumeMark::of("v1000")));
    }
}
