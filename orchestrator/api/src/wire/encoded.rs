//! The JSON of the cluster's objects, which is kept until they change. Programs ask for the same
//! lists every few seconds, and a list then only joins what is here.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use axum::body::Bytes;
use orch_core::objects::{Network, Service, StoredFile, Task};
use serde::Serialize;

/// Bytes of the largest JSON that is kept. A larger one is mostly the content of a config, which is
/// encoded nearly as fast as it is copied.
const LARGEST: usize = 16 << 10;
/// Number of entries below which those of objects that are gone are not looked for.
const FEW: usize = 256;

/// The JSON of each kind of objects, as their lists have it.
#[derive(Default)]
pub struct Encoded {
    pub services: Cache<Service>,
    /// Without the parts that depend on other objects.
    pub tasks: Cache<Task>,
    pub networks: Cache<Network>,
    /// Networks as they are shown inside tasks.
    pub networks_of_tasks: Cache<Network>,
    pub files: Cache<StoredFile>,
}

/// The JSON of the objects of one kind.
///
/// An object in a state never changes: its next version is another one in memory. So an entry
/// belongs to an object's place in memory, and is right for every state that has the object.
pub struct Cache<T>(Mutex<Entries<T>>);

struct Entries<T> {
    /// The weak reference keeps other objects from getting the same place.
    by_place: HashMap<usize, (Weak<T>, Bytes)>,
    /// The number of entries at which those of objects that are gone are dropped next.
    limit: usize,
}

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self(Mutex::new(Entries {
            by_place: HashMap::new(),
            limit: FEW,
        }))
    }
}

impl<T> Cache<T> {
    /// The JSON of an object. `render` must depend on nothing but the object.
    pub fn json<'a, S: Serialize>(
        &self,
        object: &'a Arc<T>,
        render: impl FnOnce(&'a T) -> S,
    ) -> Result<Bytes, serde_json::Error> {
        let place = Arc::as_ptr(object).addr();
        if let Some((_, json)) = self.entries().by_place.get(&place) {
            return Ok(json.clone());
        }
        let json = Bytes::from(serde_json::to_vec(&render(object))?.into_boxed_slice());
        if json.len() <= LARGEST {
            let mut entries = self.entries();
            entries.drop_outdated();
            let entry = (Arc::downgrade(object), json.clone());
            entries.by_place.insert(place, entry);
        }
        Ok(json)
    }

    fn entries(&self) -> MutexGuard<'_, Entries<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Entries<T> {
    /// Drops the entries of objects that are gone, whenever there are half as many more entries as
    /// after the last time.
    fn drop_outdated(&mut self) {
        if self.by_place.len() >= self.limit {
            let is_there = |object: &Weak<T>| object.strong_count() > 0;
            self.by_place.retain(|_, (object, _)| is_there(object));
            self.limit = FEW.max(self.by_place.len() * 3 / 2);
        }
    }
}

/// The JSON of an object that has fields, with one more at its end.
pub fn with_field(object: &[u8], name: &str, value: &[u8]) -> Bytes {
    let open = object.strip_suffix(b"}").unwrap_or(object);
    let parts = [open, b",\"", name.as_bytes(), b"\":", value, b"}"];
    parts.concat().into()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn object_is_encoded_once_and_again_after_a_change() {
        let (cache, renderings) = (Cache::default(), Cell::new(0));
        let json = |object: &Arc<u32>| {
            let render = |number: &u32| {
                renderings.set(renderings.get() + 1);
                *number
            };
            cache.json(object, render).unwrap()
        };
        let mut object = Arc::new(1);
        assert_eq!([json(&object), json(&object)], ["1", "1"]);
        assert_eq!(renderings.get(), 1);
        *Arc::make_mut(&mut object) = 2;
        assert_eq!(json(&object), "2");
    }

    #[test]
    fn entries_of_objects_that_are_gone_are_dropped() {
        let cache = Cache::default();
        let lasting: Vec<_> = (0..1_000).map(Arc::new).collect();
        for object in lasting.iter().cloned().chain((0..10_000).map(Arc::new)) {
            cache.json(&object, |number| *number).unwrap();
            assert!(cache.entries().by_place.len() <= 1_500);
        }
        assert!(cache.entries().by_place.len() >= lasting.len());
    }
}
