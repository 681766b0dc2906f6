//! Keeps the database usable on a full disk.
//!
//! redb refuses even reads after one failed write, and it writes when it opens or compacts a file.
//! So the first write that finds no room waits in memory, and so does everything after it. The file
//! stays as a crash at that moment would leave it, until [`Backlog::flush`] continues in order.

use std::collections::VecDeque;
use std::io;
use std::ops::Bound;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use redb::{BackendError, StorageBackend};

/// A file, and the operations that wait for room on its disk. Clones share both.
#[derive(Debug, Clone)]
pub(super) struct Backlog {
    file: Arc<dyn StorageBackend>,
    waiting: Arc<RwLock<VecDeque<Operation>>>,
}

#[derive(Debug)]
enum Operation {
    Write { offset: u64, data: Vec<u8> },
    SetLen(u64),
    Sync,
}

/// Whether a write has succeeded. Fails unless it only lacked room.
pub(super) fn had_room(written: Result<(), BackendError>) -> io::Result<bool> {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    match written.map_err(io::Error::from) {
        Err(error) if matches!(error.kind(), StorageFull | QuotaExceeded) => Ok(false),
        written => written.map(|()| true),
    }
}

impl Backlog {
    pub fn before(file: impl StorageBackend) -> Self {
        Self {
            file: Arc::new(file),
            waiting: Arc::default(),
        }
    }

    /// Carries out what waits. Returns `false` if there is still no room for all of it.
    pub fn flush(&self) -> io::Result<bool> {
        if self.waiting().is_empty() {
            return Ok(true);
        }
        let mut waiting = self.waiting_mut();
        while let Some(operation) = waiting.front() {
            let is_done = match operation {
                Operation::Write { offset, data } => had_room(self.file.write(*offset, data)),
                Operation::SetLen(len) => had_room(self.file.set_len(*len)),
                Operation::Sync => self.sync(),
            };
            if !is_done? {
                return Ok(false);
            }
            waiting.pop_front();
        }
        Ok(true)
    }

    /// A sync that fails must not be repeated: the kernel may have dropped the data.
    fn sync(&self) -> io::Result<bool> {
        self.file.sync_data()?;
        Ok(true)
    }

    /// Makes an attempt unless earlier operations wait. Without success, the operation waits too.
    fn try_or_keep(
        &self,
        attempt: impl FnOnce() -> io::Result<bool>,
        operation: impl FnOnce() -> Operation,
    ) -> Result<(), BackendError> {
        let is_next = self.waiting().is_empty();
        if !(is_next && attempt()?) {
            self.waiting_mut().push_back(operation());
        }
        Ok(())
    }

    fn waiting(&self) -> RwLockReadGuard<'_, VecDeque<Operation>> {
        self.waiting.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn waiting_mut(&self) -> RwLockWriteGuard<'_, VecDeque<Operation>> {
        self.waiting.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn len_after(&self, waiting: &VecDeque<Operation>) -> Result<u64, BackendError> {
        let after = |len: u64, operation: &Operation| match operation {
            Operation::Write { offset, data } => len.max(offset + data.len() as u64),
            Operation::SetLen(len) => *len,
            Operation::Sync => len,
        };
        Ok(waiting.iter().fold(self.file.len()?, after))
    }
}

impl StorageBackend for Backlog {
    fn len(&self) -> Result<u64, BackendError> {
        self.len_after(&self.waiting())
    }

    fn read(&self, start: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let waiting = self.waiting();
        if waiting.is_empty() {
            return self.file.read(start, out);
        }
        let end = start + out.len() as u64;
        if end > self.len_after(&waiting)? {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        let in_out = |offset: u64| (offset.clamp(start, end) - start) as usize;
        let (stored, beyond) = out.split_at_mut(in_out(self.file.len()?));
        if !stored.is_empty() {
            self.file.read(start, stored)?;
        }
        beyond.fill(0);
        for operation in waiting.iter() {
            match operation {
                Operation::Write { offset, data } => {
                    let covered = &mut out[in_out(*offset)..in_out(offset + data.len() as u64)];
                    let skipped = data.len().min(start.saturating_sub(*offset) as usize);
                    covered.copy_from_slice(&data[skipped..][..covered.len()]);
                }
                Operation::SetLen(len) => out[in_out(*len)..].fill(0),
                Operation::Sync => {}
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let attempt = || had_room(self.file.set_len(len));
        self.try_or_keep(attempt, || Operation::SetLen(len))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.try_or_keep(|| self.sync(), || Operation::Sync)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let attempt = || had_room(self.file.write(offset, data));
        self.try_or_keep(attempt, || Operation::Write {
            offset,
            data: data.to_vec(),
        })
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_range(start, end)
    }

    fn try_lock_shared_range(
        &self,
        start: Bound<u64>,
        end: Bound<u64>,
    ) -> Result<bool, BackendError> {
        self.file.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.query_lock_range(start, end)
    }
}
