//! Generates the state's types and accessors from the list of stored kinds.

use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

/// An object that differs between two states.
#[derive(Debug)]
pub struct Changed<'a, T> {
    /// The old version; `None` if the object is new.
    pub old: Option<&'a Arc<T>>,
    /// The new version; `None` if the object is gone.
    pub new: Option<&'a Arc<T>>,
}

impl<'a, T> Changed<'a, T> {
    /// The new object, or the old one if it is gone.
    pub fn any(&self) -> Option<&'a Arc<T>> {
        self.new.or(self.old)
    }

    /// Whether the object exists in both states, and both are alike.
    pub fn is_alike(&self, alike: impl Fn(&T, &T) -> bool) -> bool {
        self.old
            .zip(self.new)
            .is_some_and(|(old, new)| alike(old, new))
    }
}

/// What differs between two tables. Skips parts that they share.
pub(super) fn changed<'a, K: Ord + 'a, T: Eq + 'a>(
    old: &'a OrdMap<K, Arc<T>>,
    new: &'a OrdMap<K, Arc<T>>,
) -> impl Iterator<Item = Changed<'a, T>> {
    old.diff(new).map(|item| {
        let (old, new) = match item {
            DiffItem::Add(_, new) => (None, Some(new)),
            DiffItem::Update { old, new } => (Some(old.1), Some(new.1)),
            DiffItem::Remove(_, old) => (Some(old), None),
        };
        Changed { old, new }
    })
}

/// Defines `Object`, `ObjectKey` and `State`. The cluster is a singleton, so it has no table.
macro_rules! stored_kinds {
    (
        Cluster { same_settings: $same_cluster:path, }
        $(
            $(#[$doc:meta])*
            $kind:ident($object:ty) {
                key: $key:ident as $key_type:ty,
                $(#[$serde:meta])*
                table: $table:ident,
                get: $get:ident,
                changed: $changed:ident,
                $(index: $index:path,)?
                $(same_settings: $same:path,)?
            }
        )+
    ) => {
        /// Any object. A change and the state that results from it share the object in memory.
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Object {
            /// The cluster itself.
            Cluster(Arc<Cluster>),
            $($(#[$doc])* $kind(Arc<$object>),)+
        }

        /// Identifies any object.
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum ObjectKey {
            /// The cluster itself.
            Cluster,
            $($(#[$doc])* $kind($key_type),)+
        }

        impl From<Cluster> for Object {
            fn from(cluster: Cluster) -> Self {
                Self::Cluster(Arc::new(cluster))
            }
        }

        $(impl From<$object> for Object {
            fn from(object: $object) -> Self {
                Self::$kind(Arc::new(object))
            }
        })+

        impl Object {
            /// Its key.
            pub fn key(&self) -> ObjectKey {
                match self {
                    Self::Cluster(_) => ObjectKey::Cluster,
                    $(Self::$kind(object) => ObjectKey::$kind(object.$key.clone()),)+
                }
            }

            /// Its versions and times, to change them. Copies the object if it is shared.
            pub(super) fn meta_mut(&mut self) -> &mut Meta {
                match self {
                    Self::Cluster(cluster) => &mut Arc::make_mut(cluster).meta,
                    $(Self::$kind(object) => &mut Arc::make_mut(object).meta,)+
                }
            }
        }

        /// All objects of the cluster at one version.
        #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(from = "Stored")]
        pub struct State {
            pub(super) version: u64,
            pub(super) cluster: Option<Arc<Cluster>>,
            $($(#[$serde])* pub(super) $table: OrdMap<$key_type, Arc<$object>>,)+
            #[serde(skip)]
            pub(super) index: Index,
        }

        /// A state as it is stored: without its index.
        #[derive(Deserialize)]
        struct Stored {
            version: u64,
            cluster: Option<Arc<Cluster>>,
            $($(#[$serde])* $table: OrdMap<$key_type, Arc<$object>>,)+
        }

        impl From<Stored> for State {
            fn from(Stored { version, cluster, $($table,)+ }: Stored) -> Self {
                let mut index = Index::default();
                $($(for object in $table.values() {
                    $index(&mut index, None, Some(object));
                })?)+
                Self { version, cluster, $($table,)+ index }
            }
        }

        impl State {
            /// The number of objects in each table.
            pub fn counts(&self) -> std::collections::BTreeMap<&'static str, usize> {
                [$((stringify!($table), self.$table.len()),)+].into()
            }

            /// The cluster, once initialised.
            pub fn cluster(&self) -> Option<&Arc<Cluster>> {
                self.cluster.as_ref()
            }

            $(
                #[doc = concat!("All ", stringify!($table), ", in key order.")]
                pub fn $table(&self) -> impl Iterator<Item = &Arc<$object>> {
                    self.$table.values()
                }

                #[doc = concat!("The ", stringify!($get), " with this key.")]
                pub fn $get(&self, $key: &$key_type) -> Option<&Arc<$object>> {
                    self.$table.get($key)
                }

                #[doc = concat!("The ", stringify!($table), " that differ from an earlier state.")]
                pub fn $changed<'a>(
                    &'a self,
                    since: &'a Self,
                ) -> impl Iterator<Item = Changed<'a, $object>> {
                    changed(&since.$table, &self.$table)
                }
            )+

            /// The metadata of the stored object, if `object` leaves the user's settings as they
            /// are. The outer `None` is for kinds that do not track their settings.
            pub(super) fn with_same_settings(&self, object: &Object) -> Option<Option<Meta>> {
                if let Object::Cluster(new) = object {
                    let old = self.cluster().filter(|old| $same_cluster(old, new));
                    return Some(old.map(|old| old.meta));
                }
                $($(if let Object::$kind(new) = object {
                    let old = self.$table.get(&new.$key).filter(|old| $same(old, new));
                    return Some(old.map(|old| old.meta));
                })?)+
                None
            }

            pub(super) fn put(&mut self, object: Object) {
                match object {
                    Object::Cluster(new) => self.cluster = Some(new),
                    $(Object::$kind(new) => {
                        let _old = self.$table.insert(new.$key.clone(), Arc::clone(&new));
                        $($index(&mut self.index, _old.as_deref(), Some(&new));)?
                    })+
                }
            }

            /// Returns whether the object existed.
            pub(super) fn remove(&mut self, key: &ObjectKey) -> bool {
                match key {
                    ObjectKey::Cluster => self.cluster.take().is_some(),
                    $(ObjectKey::$kind(key) => {
                        let old = self.$table.remove(key);
                        $($index(&mut self.index, old.as_deref(), None);)?
                        old.is_some()
                    })+
                }
            }
        }
    };
}
pub(super) use stored_kinds;
