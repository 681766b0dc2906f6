//! This manager's copies of the changes that other managers have recorded, in
//! `copies/CLUSTER/NODE`. The last record of a copy says where it continues, so there is no
//! separate position that a crash could leave behind or ahead.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::{fs, io};

use orch_api_types::orch::AuditRecord;
use orch_core::base::ids::{ClusterId, NodeId};

use super::files::{self, CHANGES, Filter, Writer};

/// Records of one node in one response.
const BATCH: usize = 5000;

/// The time of the last record in each copy.
pub type Positions = BTreeMap<NodeId, String>;

/// All methods wait for the disk.
#[derive(Clone)]
pub struct Copies {
    own: PathBuf,
    directory: PathBuf,
    writing: Arc<Mutex<()>>,
}

impl Copies {
    pub(super) fn new(own: &Path, cluster: &ClusterId, writing: Arc<Mutex<()>>) -> Self {
        Self {
            own: own.to_owned(),
            directory: own.join("copies").join(cluster.as_str()),
            writing,
        }
    }

    fn path(&self, origin: &NodeId) -> PathBuf {
        self.directory.join(origin.as_str())
    }

    pub fn positions(&self) -> io::Result<Positions> {
        let mut positions = Positions::new();
        if !self.directory.try_exists()? {
            return Ok(positions);
        }
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            if let Ok(origin) = NodeId::parse(&entry.file_name().to_string_lossy()) {
                positions.insert(origin, files::last_time(&entry.path(), CHANGES)?);
            }
        }
        Ok(positions)
    }

    /// The next records of a copy, or without an `origin` of this node's own log.
    pub fn after(&self, origin: Option<&NodeId>, last: &str) -> io::Result<Vec<AuditRecord>> {
        let directory = origin.map_or_else(|| self.own.clone(), |origin| self.path(origin));
        files::read_after(&directory, CHANGES, last, BATCH)
    }

    /// Appends the records that follow `last`, unless another manager has supplied some first.
    pub fn append(&self, origin: &NodeId, last: &str, records: &[AuditRecord]) -> io::Result<()> {
        let _turn = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let directory = self.path(origin);
        if files::last_time(&directory, CHANGES)? != last {
            return Ok(());
        }
        let mut writer = Writer::new(&directory, CHANGES);
        records.iter().try_for_each(|record| writer.append(record))
    }

    /// The newest records of each copy that fit.
    pub fn read(&self, filter: &Filter) -> io::Result<Vec<AuditRecord>> {
        let mut records = Vec::new();
        for origin in self.positions()?.keys() {
            records.extend(files::read(&self.path(origin), CHANGES, filter)?);
        }
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_that_two_managers_supply_is_stored_once() {
        let directory = tempfile::tempdir().unwrap();
        let copies = Copies::new(directory.path(), &ClusterId::from_random(1), Arc::default());
        let origin = NodeId::from_random(2);
        let records = ["1", "2", "3"].map(|time| AuditRecord {
            time: time.to_owned(),
            ..AuditRecord::default()
        });
        copies.append(&origin, "", &records[..2]).unwrap();
        copies.append(&origin, "", &records).unwrap();
        assert_eq!(copies.positions().unwrap()[&origin], "2");
        copies.append(&origin, "2", &records[2..]).unwrap();
        assert_eq!(copies.after(Some(&origin), "").unwrap(), records);
    }
}
