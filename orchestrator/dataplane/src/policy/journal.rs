//! A file of JSON lines that outlives the daemon. It is not synced, because its containers end with
//! the boot. A failed write is only logged: DNS must work with a full file system.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;

pub(super) struct Journal {
    path: PathBuf,
    lines: usize,
    has_failed: bool,
}

impl Journal {
    /// Also returns the entries that can be read. The last line may be incomplete, so call
    /// [`Self::replace`] next.
    pub fn open<T: DeserializeOwned>(path: PathBuf) -> (Self, Vec<T>) {
        let text = fs::read_to_string(&path).unwrap_or_default();
        let entries = text
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok());
        let journal = Self {
            path,
            lines: text.lines().count(),
            has_failed: false,
        };
        (journal, entries.collect())
    }

    pub fn lines(&self) -> usize {
        self.lines
    }

    pub fn append(&mut self, entries: &[impl Serialize]) {
        if !entries.is_empty() {
            self.lines += entries.len();
            self.report(append(&self.path, entries));
        }
    }

    /// Without entries, this removes the file.
    pub fn replace(&mut self, entries: &[impl Serialize]) {
        self.lines = entries.len();
        let new = self.path.with_extension("new");
        let replace = || {
            remove(&new)?;
            if entries.is_empty() {
                return remove(&self.path);
            }
            append(&new, entries)?;
            fs::rename(&new, &self.path)
        };
        self.report(replace());
    }

    fn report(&mut self, result: io::Result<()>) {
        if let (Err(error), false) = (&result, self.has_failed) {
            let path = self.path.display();
            tracing::warn!(%error, %path, "cannot save DNS responses for later network policy");
        }
        self.has_failed = result.is_err();
    }
}

fn append(path: &Path, entries: &[impl Serialize]) -> io::Result<()> {
    let mut bytes = Vec::new();
    for entry in entries {
        serde_json::to_writer(&mut bytes, entry)?;
        bytes.push(b'\n');
    }
    let mut file = File::options()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(&bytes)
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
