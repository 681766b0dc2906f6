//! A directory of blobs. A file has its digest as its name only when it is complete, verified and
//! durable.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, SystemTime};

use orch_units::{Blob, Digest};
use ring::digest::{Context, SHA256};

use crate::{at, invalid};

/// Bytes that a blob never takes, so that the Raft log and the engine on the same disk continue.
const RESERVE: u64 = 128 << 20;
/// Bytes between two syncs. On ext4, a sync of the Raft log waits for other files' dirty pages.
const SYNC_INTERVAL: u64 = 16 << 20;
const BUFFER: usize = 256 << 10;

/// The blobs in one directory. All methods block.
#[derive(Debug, Clone)]
pub struct Store {
    directory: PathBuf,
}

impl Store {
    /// The store in `directory`, which is created with the first blob.
    pub fn new(directory: PathBuf) -> Self {
        Self { directory }
    }

    /// Where a blob is, if the store has it.
    pub fn path(&self, digest: &Digest) -> PathBuf {
        self.directory.join(digest.hex())
    }

    fn partial_path(&self, digest: &Digest) -> PathBuf {
        self.path(digest).with_extension("partial")
    }

    /// The blob with this digest.
    pub fn find(&self, digest: &Digest) -> Option<Blob> {
        let size = fs::metadata(self.path(digest)).ok()?.len();
        Some(Blob {
            digest: *digest,
            size,
        })
    }

    /// Whether the store has a blob.
    pub fn has(&self, blob: &Blob) -> bool {
        self.find(&blob.digest) == Some(*blob)
    }

    /// Like [`Self::find`], and makes the blob count as new.
    pub fn retain(&self, digest: &Digest) -> Option<Blob> {
        self.set_age(digest, Duration::ZERO).ok()?;
        self.find(digest)
    }

    /// Lets a sweep remove a blob after [`Blob::RELEASE_PERIOD`], unless it is in use by then or
    /// has been retained again.
    pub fn release(&self, digest: &Digest) {
        let age = Blob::UPLOAD_PERIOD.saturating_sub(Blob::RELEASE_PERIOD);
        // If this fails, the blob is gone, or goes later.
        drop(self.set_age(digest, age));
    }

    fn set_age(&self, digest: &Digest, age: Duration) -> io::Result<()> {
        let _lock = self.lock();
        self.open(digest)?.set_modified(SystemTime::now() - age)
    }

    /// Keeps a blob from becoming new between a sweep's look at its age and its removal. `None` on
    /// a file system without locks, which a client's temporary store may be on.
    fn lock(&self) -> Option<File> {
        let directory = File::open(&self.directory).ok()?;
        directory.lock().ok()?;
        Some(directory)
    }

    /// Opens a blob.
    pub fn open(&self, digest: &Digest) -> io::Result<File> {
        let path = self.path(digest);
        File::open(&path).map_err(at(&path))
    }

    /// Stores everything that `content` yields.
    pub fn add(&self, content: &mut dyn Read) -> io::Result<Blob> {
        self.create()?;
        let temporary = tempfile::NamedTempFile::new_in(&self.directory);
        let temporary = temporary.map_err(at(&self.directory))?;
        let mut hasher = Hasher::default();
        self.append(content, temporary.as_file(), &mut hasher)?;
        let blob = hasher.finish();
        self.commit(temporary.path(), &blob.digest)?;
        Ok(blob)
    }

    /// The offset at which the download of a blob continues. Fails if the rest does not fit.
    pub fn resume_offset(&self, blob: &Blob) -> io::Result<u64> {
        self.create()?;
        let offset = fs::metadata(self.partial_path(&blob.digest)).map_or(0, |file| file.len());
        let offset = offset.min(blob.size);
        self.check_space(blob.size - offset).map(|()| offset)
    }

    /// Appends `rest` to the download of a blob. After an interruption, the received part stays;
    /// content with another digest is discarded. Only one call for a blob may run at a time.
    pub fn resume(&self, blob: &Blob, rest: &mut dyn Read) -> io::Result<()> {
        let path = self.partial_path(&blob.digest);
        let file = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .open(&path);
        let mut file = file.map_err(at(&path))?;
        let mut hasher = Hasher::default();
        io::copy(&mut file, &mut hasher)?;
        let missing = blob.size.saturating_sub(hasher.size);
        let appended = self.append(&mut rest.take(missing), &file, &mut hasher);
        if appended
            .as_ref()
            .is_err_and(|error| error.kind() == io::ErrorKind::StorageFull)
        {
            fs::remove_file(&path)?;
        }
        appended?;
        let received = hasher.finish();
        if received.size < blob.size {
            let message = format!(
                "the transfer ended after {} of {} bytes",
                received.size, blob.size
            );
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, message));
        }
        if received != *blob {
            fs::remove_file(&path)?;
            return Err(invalid(format!(
                "received {} instead of {}",
                received.digest, blob.digest
            )));
        }
        self.commit(&path, &blob.digest)
    }

    /// Removes a blob whose content no longer has its digest. Returns whether it did.
    pub fn remove_if_corrupt(&self, digest: &Digest) -> io::Result<bool> {
        let is_corrupt = digest_of(&mut self.open(digest)?)?.digest != *digest;
        if is_corrupt {
            fs::remove_file(self.path(digest))?;
        }
        Ok(is_corrupt)
    }

    /// All complete blobs.
    pub fn blobs(&self) -> Vec<Blob> {
        let entries = fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten();
        let digests = entries.filter_map(|entry| Digest::from_hex(entry.file_name().to_str()?));
        digests.filter_map(|digest| self.find(&digest)).collect()
    }

    /// Removes the blobs, downloads and temporary files that `may_delete` selects by their digest
    /// and age.
    pub fn sweep(&self, may_delete: impl Fn(Option<Digest>, Duration) -> bool) -> io::Result<()> {
        let Ok(entries) = fs::read_dir(&self.directory) else {
            return Ok(());
        };
        for entry in entries {
            let path = entry?.path();
            let digest = path
                .file_stem()
                .and_then(|stem| Digest::from_hex(stem.to_str()?));
            let _lock = self.lock();
            let modified = path.metadata().and_then(|file| file.modified()).ok();
            let age = modified.and_then(|time| time.elapsed().ok());
            if may_delete(digest, age.unwrap_or_default()) {
                fs::remove_file(&path).map_err(at(&path))?;
            }
        }
        Ok(())
    }

    fn create(&self) -> io::Result<()> {
        let created = fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory);
        created.map_err(at(&self.directory))
    }

    /// A second thread syncs each part while the next one arrives.
    fn append(
        &self,
        content: &mut dyn Read,
        mut file: &File,
        hasher: &mut Hasher,
    ) -> io::Result<()> {
        let mut buffer = vec![0; BUFFER];
        let mut next_sync = hasher.size;
        std::thread::scope(|scope| {
            let (requests, requested) = mpsc::sync_channel(0);
            let syncing = scope.spawn(move || requested.iter().try_for_each(|()| file.sync_data()));
            loop {
                let length = content.read(&mut buffer)?;
                if length == 0 || hasher.size >= next_sync {
                    if requests.send(()).is_err() || length == 0 {
                        break;
                    }
                    self.check_space(0)?;
                    next_sync = hasher.size + SYNC_INTERVAL;
                }
                file.write_all(&buffer[..length])
                    .map_err(at(&self.directory))?;
                hasher.write_all(&buffer[..length])?;
            }
            drop(requests);
            let synced = syncing.join().map_err(|_| io::ErrorKind::Other)?;
            synced.map_err(at(&self.directory))
        })
    }

    fn commit(&self, file: &Path, digest: &Digest) -> io::Result<()> {
        let lock = self.lock();
        fs::rename(file, self.path(digest)).map_err(at(file))?;
        drop(lock);
        File::open(&self.directory)?.sync_all()
    }

    fn check_space(&self, bytes: u64) -> io::Result<()> {
        let needed = bytes.saturating_add(RESERVE);
        match disk_space(&self.directory) {
            // The kernel's words, by which the scheduler recognizes a full disk.
            Some((free, _)) if free < needed => Err(io::Error::new(
                io::ErrorKind::StorageFull,
                format!(
                    "no space left on device: {} needs {} MiB free",
                    self.directory.display(),
                    needed.div_ceil(1 << 20)
                ),
            )),
            Some(_) | None => Ok(()),
        }
    }
}

/// The free and the total bytes of a path's file system, if it reports them.
pub fn disk_space(path: &Path) -> Option<(u64, u64)> {
    let disk = rustix::fs::statvfs(path)
        .ok()
        .filter(|disk| disk.f_blocks > 0)?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    Some((bytes(disk.f_bavail), bytes(disk.f_blocks)))
}

/// The digest and size of everything that `content` yields.
pub fn digest_of(content: &mut dyn Read) -> io::Result<Blob> {
    let mut hasher = Hasher::default();
    io::copy(content, &mut hasher)?;
    Ok(hasher.finish())
}

/// Hashes and counts what is written to it.
pub(crate) struct Hasher {
    context: Context,
    size: u64,
}

impl Default for Hasher {
    fn default() -> Self {
        Self {
            context: Context::new(&SHA256),
            size: 0,
        }
    }
}

impl Hasher {
    pub(crate) fn finish(self) -> Blob {
        let mut digest = Digest::LOWEST;
        digest.0.copy_from_slice(self.context.finish().as_ref());
        Blob {
            digest,
            size: self.size,
        }
    }
}

impl Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.context.update(bytes);
        self.size += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
