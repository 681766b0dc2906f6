//! The directory of pins, which keeps maps and links alive while no daemon runs.
//!
//! ```text
//! <bpf-dir>/v<layout>/maps/<MAP>        one per map of the BPF object
//! <bpf-dir>/v<layout>/links/<hook>      one per attached program
//! ```
//!
//! The layout's number changes with the layout of a map, so that a new daemon never misreads an old
//! map. The pins of an older or newer daemon are removed when the new programs are attached and
//! have taken over its connections. So is `v<layout>-<n>`, where maps of another size are put
//! aside.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use aya::maps::{MapInfo, MapType};
use aya_obj::Object;
use orch_ebpf_common::LAYOUT_VERSION;

use crate::error::Error;
use crate::system::{kernel, mounts};
use aya::Pod;
use aya::maps::{Array, HashMap, Map, MapData};

/// Directory of the maps, within that of a layout.
const MAPS: &str = "maps";
/// Directory of the links, within that of a layout.
const LINKS: &str = "links";

/// Pins of one host under one layout.
#[derive(Debug, Clone)]
pub(crate) struct Pins {
    base: PathBuf,
    layout: PathBuf,
}

impl Pins {
    /// Makes the directories under `base`, and mounts a BPF file system if none is there.
    pub fn open(base: &Path) -> Result<Self, Error> {
        mounts::ensure_bpf_fs(base)?;
        let pins = Self::at(base);
        pins.make()?;
        Ok(pins)
    }

    /// The pins under `base`, whether they exist or not.
    pub fn at(base: &Path) -> Self {
        Self {
            base: base.to_owned(),
            layout: base.join(format!("v{LAYOUT_VERSION}")),
        }
    }

    /// Where maps are pinned.
    pub fn maps(&self) -> PathBuf {
        self.layout.join(MAPS)
    }

    /// Where links are pinned.
    pub fn links(&self) -> PathBuf {
        self.layout.join(LINKS)
    }

    /// Where the link `name` is pinned.
    pub fn link(&self, name: &str) -> PathBuf {
        self.links().join(name)
    }

    /// Names of the pinned links of all layouts.
    pub fn all_link_names(&self) -> Result<BTreeSet<String>, Error> {
        let mut names = BTreeSet::new();
        for layout in self.layouts()? {
            names.extend(entries(&layout.join(LINKS))?);
        }
        Ok(names)
    }

    /// The pins of the links with this name in other layouts.
    pub fn links_elsewhere(&self, name: &str) -> Result<Vec<PathBuf>, Error> {
        let layouts = self.other_layouts()?.into_iter();
        let paths = layouts.map(|layout| layout.join(LINKS).join(name));
        Ok(paths.filter(|path| path.exists()).collect())
    }

    /// Moves a pin that [`Self::links_elsewhere`] found to this layout.
    pub fn claim_link(&self, found: &Path, name: &str) -> Result<(), Error> {
        fs::rename(found, self.link(name))
            .map_err(Error::io(format!("move pin {}", found.display())))
    }

    /// Removes a link's pin under every layout. Returns whether there was one.
    pub fn unpin_link(&self, name: &str) -> Result<bool, Error> {
        let own = self.link(name);
        let mut pins = self.links_elsewhere(name)?;
        pins.extend(own.exists().then_some(own));
        for path in &pins {
            Self::unpin(path)?;
        }
        Ok(!pins.is_empty())
    }

    /// The directories of all layouts.
    fn layouts(&self) -> Result<Vec<PathBuf>, Error> {
        let names = entries(&self.base)?;
        let layouts = names.iter().filter(|name| name.starts_with('v'));
        Ok(layouts.map(|name| self.base.join(name)).collect())
    }

    /// The directories of other layouts.
    fn other_layouts(&self) -> Result<Vec<PathBuf>, Error> {
        let mut layouts = self.layouts()?;
        layouts.retain(|layout| *layout != self.layout);
        Ok(layouts)
    }

    /// If the programs of `object` cannot use the pinned maps, puts everything of this layout
    /// aside, as if it were another layout.
    ///
    /// Maps refer to each other, so one that differs affects all others. The daemon can write their
    /// content again, except for the connections, which can be shared or copied.
    pub fn set_unusable_maps_aside(&self, object: &Object) -> Result<(), Error> {
        let dir = self.maps();
        for name in entries(&dir)? {
            let usable = match object.maps.get(&name) {
                Some(wanted) => same_layout(&dir.join(&name), wanted)?,
                None => false,
            };
            if !usable {
                tracing::info!(
                    map = name,
                    "a pinned map has another layout; creating it again"
                );
                return self.set_aside();
            }
        }
        Ok(())
    }

    /// Pins the tables of other layouts in this one too, if the programs of `object` can use them
    /// and have none of their own yet.
    pub fn share(&self, names: &[&'static str], object: &Object) -> Result<(), Error> {
        for other in self.other_maps()? {
            for &name in names {
                let (found, own) = (other.join(name), self.maps().join(name));
                if let Some(wanted) = object.maps.get(name)
                    && found.exists()
                    && !own.exists()
                    && same_layout(&found, wanted)?
                {
                    let linked = fs::hard_link(&found, own);
                    linked.map_err(Error::io(format!("share {}", found.display())))?;
                }
            }
        }
        Ok(())
    }

    fn set_aside(&self) -> Result<(), Error> {
        let mut number = 0;
        let aside = loop {
            let aside = self.base.join(format!("v{LAYOUT_VERSION}-{number}"));
            if !aside.exists() {
                break aside;
            }
            number += 1;
        };
        fs::rename(&self.layout, aside)
            .map_err(Error::io(format!("move {}", self.layout.display())))?;
        self.make()
    }

    fn make(&self) -> Result<(), Error> {
        for dir in [self.maps(), self.links()] {
            fs::create_dir_all(&dir).map_err(Error::io(format!("create {}", dir.display())))?;
        }
        Ok(())
    }

    /// The directories of maps of other layouts.
    pub fn other_maps(&self) -> Result<Vec<PathBuf>, Error> {
        let others = self.other_layouts()?.into_iter();
        Ok(others.map(|layout| layout.join(MAPS)).collect())
    }

    /// Removes the pins of other layouts.
    pub fn remove_other_layouts(&self) -> Result<(), Error> {
        for path in self.other_layouts()? {
            tracing::info!(path = %path.display(), "removing the pins of another version");
            remove_tree(&path)?;
        }
        Ok(())
    }

    /// Removes a pin; one that is gone already is fine.
    pub fn unpin(path: &Path) -> Result<(), Error> {
        match fs::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Error::io(format!("remove {}", path.display()))(error))
            }
            _ => Ok(()),
        }
    }

    /// Removes every pin under `base`, of all layouts, and `base` itself.
    pub fn remove_all(base: &Path) -> Result<(), Error> {
        remove_tree(base)
    }
}

/// Whether the map pinned at `path` is what `wanted` describes.
fn same_layout(path: &Path, wanted: &aya_obj::Map) -> Result<bool, Error> {
    let info = MapInfo::from_pin(path).map_err(Error::map("read pinned", "info"))?;
    let kind = info.map_type().map_err(Error::map("read pinned", "info"))?;
    if kind as u32 != wanted.map_type() || info.map_flags() != wanted.map_flags() {
        return Ok(false);
    }
    // The loader rounds a ring buffer's size up to pages; it has no keys and values.
    let ring = kind == MapType::RingBuf;
    Ok(ring
        || (info.key_size() == wanted.key_size()
            && info.value_size() == wanted.value_size()
            && info.max_entries() == wanted.max_entries()))
}

/// Names of the entries of a directory; none if it does not exist.
fn entries(dir: &Path) -> Result<Vec<String>, Error> {
    let list = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.map_err(Error::io(format!("list {}", dir.display())))?,
    };
    list.map(|entry| entry.map(|entry| entry.file_name().to_string_lossy().into_owned()))
        .collect::<Result<_, _>>()
        .map_err(Error::io(format!("list {}", dir.display())))
}

fn remove_tree(path: &Path) -> Result<(), Error> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(Error::io(format!("remove {}", path.display()))(error))
        }
        _ => Ok(()),
    }
}

/// How full a table is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TableFill {
    /// The name of its map.
    pub name: &'static str,
    /// Entries in use.
    pub entries: u64,
    /// Entries that fit into it.
    pub capacity: u64,
}

/// The number of entries with which the map in `dir` was created.
pub(crate) fn capacity(dir: &Path, map: &'static str) -> Result<u32, Error> {
    let info = MapInfo::from_pin(dir.join(map)).map_err(Error::map("open", map))?;
    Ok(info.max_entries())
}

/// The table that is pinned in `dir` as `map`.
pub(crate) fn pinned<K: Pod, V: Pod>(
    dir: &Path,
    map: &'static str,
) -> Result<HashMap<MapData, K, V>, Error> {
    MapData::from_pin(dir.join(map))
        .and_then(|data| HashMap::try_from(Map::LruHashMap(data)))
        .map_err(Error::map("open", map))
}

/// The array that is pinned in `maps` as `name`.
pub(crate) fn pinned_array<V: Pod>(
    maps: &Path,
    name: &'static str,
) -> Result<Array<MapData, V>, Error> {
    MapData::from_pin(maps.join(name))
        .and_then(|data| Array::try_from(Map::Array(data)))
        .map_err(Error::map("open", name))
}

/// Reads a pinned hash table in batches. `K` and `V` must be its key and value.
pub(crate) fn for_each_entry<K: Pod + Default, V: Pod + Default>(
    dir: &Path,
    map: &'static str,
    mut visit: impl FnMut(&K, &V),
) -> Result<(), Error> {
    const BATCH: usize = 1024;
    let table = MapData::from_pin(dir.join(map)).map_err(Error::map("open", map))?;
    let (mut keys, mut values) = (vec![K::default(); BATCH], vec![V::default(); BATCH]);
    let mut position = None;
    loop {
        let read = kernel::read_entries(table.fd().as_fd(), &mut position, &mut keys, &mut values);
        let count = read.map_err(Error::io(format!("read the map {map}")))?;
        for (key, value) in keys.iter().zip(&values).take(count) {
            visit(key, value);
        }
        if position.is_none() {
            return Ok(());
        }
    }
}
