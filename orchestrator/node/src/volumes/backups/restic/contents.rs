//! Counts a snapshot's entries in the output of `ls` and `dump`, without keeping it.
//!
//! The `tar` crate does not serve here: it blocks, and it splits PAX records at newlines, which
//! names and extended attributes can contain.

use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicU64, Ordering};

use serde::Deserialize;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _};

const BLOCK: usize = 512;
const MAX_PAX_BYTES: u64 = 16 << 20;
/// The last record of a ZIP file, and the same with the two ZIP64 records before it.
const ZIP_END: usize = 22;
const ZIP64_END: usize = 98;

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Contents {
    /// Files, directories and symbolic links.
    pub entries: u64,
    /// The size of the files. Only `ls` is asked for it.
    pub bytes: u64,
}

/// A line of `ls --json`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Node {
    r#type: String,
    path: String,
    size: u64,
}

/// Counts the nodes that `dump` puts into an archive.
pub(super) async fn count_nodes(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Contents> {
    let (mut lines, mut contents) = (stream.split(b'\n'), Contents::default());
    while let Some(line) = lines.next_segment().await? {
        // Some builds print debug messages of the B2 library here.
        if !line.starts_with(b"{") {
            continue;
        }
        let node: Node = serde_json::from_slice(&line)?;
        let is_top_level = node.path.rfind('/') == Some(0);
        if is_top_level || ["file", "dir", "symlink"].contains(&node.r#type.as_str()) {
            contents.entries += 1;
            contents.bytes = contents.bytes.saturating_add(node.size);
        }
    }
    Ok(contents)
}

/// Adds the bytes of the files to `done` as they pass.
pub(super) async fn count_tar(
    stream: &mut (impl AsyncBufRead + Unpin),
    done: &AtomicU64,
) -> io::Result<Contents> {
    let (mut entries, mut next_size, mut block) = (0, None, vec![0; BLOCK]);
    loop {
        stream.read_exact(&mut block).await?;
        if block.iter().all(|byte| *byte == 0) {
            return Ok(Contents { entries, bytes: 0 });
        }
        let size = next_size.take().or_else(|| number(&block[124..135], 8));
        let size = size.ok_or(ErrorKind::InvalidData)?;
        match block[156] {
            b'x' if size <= MAX_PAX_BYTES => {
                let mut records = Vec::new();
                (&mut *stream).take(size).read_to_end(&mut records).await?;
                next_size = pax_size(&records);
            }
            b'0'..=b'7' => {
                skip(stream, size, done).await?;
                entries += 1;
            }
            _ => return Err(ErrorKind::InvalidData.into()),
        }
        let padding = size.wrapping_neg() % BLOCK as u64;
        skip(stream, padding, &AtomicU64::new(0)).await?;
    }
}

async fn skip(
    stream: &mut (impl AsyncBufRead + Unpin),
    bytes: u64,
    done: &AtomicU64,
) -> io::Result<()> {
    let mut rest = stream.take(bytes);
    while rest.limit() > 0 {
        let length = rest.fill_buf().await?.len();
        if length == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        rest.consume(length);
        done.fetch_add(length as u64, Ordering::Relaxed);
    }
    Ok(())
}

fn number(digits: &[u8], radix: u32) -> Option<u64> {
    u64::from_str_radix(std::str::from_utf8(digits).ok()?.trim(), radix).ok()
}

/// The size of a file of 8 GiB or more. Each record is `LENGTH KEY=VALUE` and a newline.
fn pax_size(mut records: &[u8]) -> Option<u64> {
    loop {
        let space = records.iter().position(|byte| *byte == b' ')?;
        let length = number(&records[..space], 10)?.try_into().ok()?;
        let (record, rest) = records.split_at_checked(length)?;
        if let Some(value) = record.get(space..)?.strip_prefix(b" size=") {
            return number(value, 10);
        }
        records = rest;
    }
}

/// Adds the bytes of the archive to `done` as they pass.
pub(super) async fn count_zip(
    stream: &mut (impl AsyncBufRead + Unpin),
    done: &AtomicU64,
) -> io::Result<Contents> {
    let mut tail = Vec::with_capacity(64 << 10);
    while let length @ 1.. = stream.read_buf(&mut tail).await? {
        done.fetch_add(length as u64, Ordering::Relaxed);
        tail.drain(..tail.len().saturating_sub(ZIP64_END));
    }
    let entries = zip_entries(&tail).ok_or(ErrorKind::InvalidData)?;
    Ok(Contents { entries, bytes: 0 })
}

fn zip_entries(tail: &[u8]) -> Option<u64> {
    let end = tail.last_chunk::<ZIP_END>()?.strip_prefix(b"PK\x05\x06")?;
    let entries = u16::from_le_bytes(*end[6..].first_chunk()?);
    if entries < u16::MAX {
        return Some(entries.into());
    }
    let end = tail
        .last_chunk::<ZIP64_END>()?
        .strip_prefix(b"PK\x06\x06")?;
    Some(u64::from_le_bytes(*end[28..].first_chunk()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_is_found_after_a_name_that_looks_like_one() {
        let records = b"19 path=a\n9 size=1\n19 size=9000000000\n";
        assert_eq!(pax_size(records), Some(9_000_000_000));
        assert_eq!(pax_size(&records[..19]), None);
        assert_eq!(pax_size(b"0 size=1\n"), None);
    }
}
