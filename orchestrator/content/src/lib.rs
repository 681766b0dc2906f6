//! Content-addressed storage for images and project files, shared by the daemon and the CLI.
//!
//! | Module | Subject |
//! |---|---|
//! | `store` | blobs on disk, verified by their digest |
//! | [`image`] | the archives of `docker save` and `docker load` |
//! | [`isolation`] | the layer that orchd adds to its images in containerd's store |
//! | [`manifest`] | the files of an archive, and which of them are shipped |
//! | [`pack`], [`unpack`] | a directory as a blob, and its copy in a volume |
//! | [`pipe`] | connects this blocking code to asynchronous streams |
//! | [`walk`] | the entries below a directory |
//! | `writers` | the files that processes have open for writing |

pub mod image;
pub mod isolation;
pub mod manifest;
pub mod pack;
pub mod pipe;
mod store;
#[cfg(test)]
mod tests;
// Only nodes unpack, with system calls that the CLI's other platforms lack.
#[cfg(target_os = "linux")]
pub mod unpack;
pub mod walk;
mod writers;

use std::io;
use std::path::Path;

pub use orch_units::{Blob, Digest};
pub use store::{Store, digest_of, disk_space};
pub use writers::open_for_writing;

/// The ends of the names of the files that SQLite keeps beside a database.
pub const JOURNALS: [&str; 3] = ["-journal", "-wal", "-shm"];

/// Adds the path to an error.
fn at(path: &Path) -> impl Fn(io::Error) -> io::Error + '_ {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}
