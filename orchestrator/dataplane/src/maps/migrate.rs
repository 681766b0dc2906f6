//! Takes over the connections from the maps of an earlier daemon, which have another layout or
//! another size, and reads their leases. The daemon writes all other content of the maps itself.
//!
//! A table of connections that has not changed is shared: old and new programs use the same one.
//! The others are copied twice: before the programs are replaced, and again afterwards for
//! connections that began in between. Entries in the new maps are never overwritten.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::mem::{offset_of, size_of};
use std::path::Path;

use aya::Pod;
use aya::maps::{HashMap, MapData, MapError, MapInfo};
use aya_obj::generated::BPF_NOEXIST;
use orch_ebpf_common::policy::{Learned, Observed, ObservedKey, OutsideKey};
use orch_ebpf_common::{
    Affinity, AffinityKey, Attachment, Backend, Flow, FlowKey, OriginalDestination, SocketKey,
    Target,
};

use crate::error::Error;
use crate::maps::pins::{Pins, pinned};

/// The tables that are shared if their keys, values and sizes are the same. A connection that
/// begins while they are copied can be lost.
pub(crate) const SHARED: [&str; 5] = [
    "FLOWS",
    "OPENING",
    "AFFINITY",
    "ORIGINAL_DESTINATIONS",
    "CONVERSATIONS",
];
/// Bytes of a flow.
const FLOW: usize = size_of::<Flow>();
const LAST_SEEN: usize = offset_of!(Flow, last_seen);

/// Copies the connections from the maps that are pinned in `from` to those in `to`. Returns the
/// number of entries that it added.
pub(crate) fn carry(from: &Path, to: &Path) -> Result<usize, Error> {
    let mut carried = copy_equal::<FlowKey, [u8; FLOW]>(from, to, "FLOWS", last_seen)?;
    carried += copy_equal::<FlowKey, [u8; FLOW]>(from, to, "OPENING", last_seen)?;
    carried += copy_equal::<AffinityKey, Affinity>(from, to, "AFFINITY", |_| 0)?;
    carried +=
        copy_equal::<SocketKey, OriginalDestination>(from, to, "ORIGINAL_DESTINATIONS", |_| 0)?;
    carried += copy_equal::<Backend, Target>(from, to, "TARGETS", |_| 0)?;
    carried += copy_equal::<FlowKey, u32>(from, to, "CONVERSATIONS", |seen| *seen)?;
    carried += copy_equal::<OutsideKey, Learned>(from, to, "LEARNED", |_| 0)?;
    carried += copy_equal::<ObservedKey, Observed>(from, to, "OBSERVED", |_| 0)?;
    Ok(carried)
}

/// The deadlines that the programs of other layouts enforce, by sandbox number.
pub(crate) fn lease_ends(pins: &Pins) -> Result<BTreeMap<u64, u64>, Error> {
    let mut ends = BTreeMap::new();
    for maps in pins.other_maps()? {
        if has::<u32, Attachment>(&maps, "ATTACHMENTS")? {
            let attachments: HashMap<MapData, u32, Attachment> = pinned(&maps, "ATTACHMENTS")?;
            let leased = attachments
                .iter()
                .flatten()
                .filter(|(_, it)| it.lease_end != 0);
            ends.extend(leased.map(|(_, it)| (it.sandbox, it.lease_end)));
        }
    }
    Ok(ends)
}

fn last_seen(flow: &[u8; FLOW]) -> u32 {
    let bytes = &flow[LAST_SEEN..LAST_SEEN + 4];
    bytes.try_into().map_or(0, u32::from_ne_bytes)
}

/// Whether there is a map with such keys and values.
fn has<K, V>(dir: &Path, map: &'static str) -> Result<bool, Error> {
    let path = dir.join(map);
    if !path.exists() {
        return Ok(false);
    }
    let info = MapInfo::from_pin(path).map_err(Error::map("read pinned", map))?;
    Ok(info.key_size() as usize == size_of::<K>() && info.value_size() as usize == size_of::<V>())
}

/// Copies a map if its layout is still the same, and it is not shared.
fn copy_equal<K: Pod, V: Pod>(
    from: &Path,
    to: &Path,
    map: &'static str,
    age: impl Fn(&V) -> u32,
) -> Result<usize, Error> {
    let id = |dir: &Path| {
        let info = MapInfo::from_pin(dir.join(map));
        info.map(|it| it.id())
            .map_err(Error::map("read pinned", map))
    };
    if !has::<K, V>(from, map)? || id(from)? == id(to)? {
        return Ok(0);
    }
    copy::<K, V>(from, to, map, age)
}

/// Copies the entries that `to` lacks, those with the lowest `order` first. If not all of them fit,
/// these are the ones that are dropped.
fn copy<K: Pod, V: Pod>(
    from: &Path,
    to: &Path,
    map: &'static str,
    order: impl Fn(&V) -> u32,
) -> Result<usize, Error> {
    let source: HashMap<MapData, K, V> = pinned(from, map)?;
    let mut target: HashMap<MapData, K, V> = pinned(to, map)?;
    let info = MapInfo::from_pin(from.join(map)).map_err(Error::map("read pinned", map))?;
    // The old programs still run. Reading would not end if entries disappeared as fast as they are
    // read.
    let mut entries: Vec<(K, V)> = source
        .iter()
        .take(info.max_entries() as usize)
        .filter_map(Result::ok)
        .collect();
    entries.sort_by_key(|(_, value)| order(value));
    let info = MapInfo::from_pin(to.join(map)).map_err(Error::map("read pinned", map))?;
    let (used, capacity) = (entries.len(), info.max_entries() as usize);
    if used > capacity {
        tracing::warn!(
            table = map,
            used,
            capacity,
            "the new table is too small for all entries, so the connections that were idle longest \
             may break"
        );
    }
    let mut copied = 0;
    for (key, value) in entries.into_iter().skip(used.saturating_sub(capacity)) {
        match target.insert(&key, &value, u64::from(BPF_NOEXIST)) {
            Ok(()) => copied += 1,
            Err(error) if is_skipped(&error) => {}
            Err(error) => return Err(Error::map("change", map)(error)),
        }
    }
    Ok(copied)
}

/// Whether the kernel refused an entry because there is one with its key, or because the table is
/// full and does not evict.
fn is_skipped(error: &MapError) -> bool {
    matches!(error, MapError::SyscallError(error)
        if [ErrorKind::AlreadyExists, ErrorKind::ArgumentListTooLong]
            .contains(&error.io_error.kind()))
}
