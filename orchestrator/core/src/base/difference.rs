//! Differences, which turn one value into another and are small if little has changed.
//!
//! Maps, sets and lists are compared by their entries, structs by their fields ([`differences!`]),
//! and everything else as a whole.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::base::elements::Elements;
use crate::base::planted::{self, Fault};

/// A value whose changes can be sent as differences.
pub trait Differ {
    /// What turns one such value into another.
    type Difference;

    /// The difference that turns this value into `next`; `None` if there is no difference to send.
    fn difference(&self, next: &Self) -> Option<Self::Difference>;

    /// Applies a difference to this value.
    fn apply(&mut self, difference: Self::Difference);
}

/// A value that is compared and replaced as a whole.
pub trait Whole: Clone + PartialEq {}

impl Whole for bool {}
impl Whole for u64 {}
impl Whole for String {}
impl Whole for Duration {}
impl Whole for IpAddr {}
impl Whole for SocketAddr {}
impl Whole for Option<u32> {}
impl Whole for Option<u64> {}

/// The difference is a one-element tuple, so that a change to `None` differs from "no change".
impl<T: Whole> Differ for T {
    type Difference = (T,);

    fn difference(&self, next: &Self) -> Option<(T,)> {
        (self != next).then(|| (next.clone(),))
    }

    fn apply(&mut self, (next,): (T,)) {
        *self = next;
    }
}

impl<T: Differ + Clone> Differ for Arc<T> {
    type Difference = T::Difference;

    fn difference(&self, next: &Self) -> Option<T::Difference> {
        (!Arc::ptr_eq(self, next))
            .then(|| T::difference(self, next))
            .flatten()
    }

    fn apply(&mut self, difference: T::Difference) {
        Arc::make_mut(self).apply(difference);
    }
}

/// How a set has changed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SetDifference<T: Ord> {
    gone: BTreeSet<T>,
    new: BTreeSet<T>,
}

impl<T: Ord + Clone> Differ for BTreeSet<T> {
    type Difference = SetDifference<T>;

    fn difference(&self, next: &Self) -> Option<SetDifference<T>> {
        (self != next).then(|| SetDifference {
            gone: BTreeSet::difference(self, next).cloned().collect(),
            new: BTreeSet::difference(next, self).cloned().collect(),
        })
    }

    fn apply(&mut self, SetDifference { gone, new }: SetDifference<T>) {
        for item in &gone {
            self.remove(item);
        }
        self.extend(new);
    }
}

/// How a map has changed; `D` is the difference of its values.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MapDifference<K: Ord, V, D> {
    pub(crate) gone: BTreeSet<K>,
    pub(crate) new: BTreeMap<K, V>,
    changed: BTreeMap<K, D>,
}

impl<K: Ord, V, D> MapDifference<K, V, D> {
    /// `None` if there is no difference.
    fn new(gone: BTreeSet<K>, new: BTreeMap<K, V>, changed: BTreeMap<K, D>) -> Option<Self> {
        let differs = !(gone.is_empty() && new.is_empty() && changed.is_empty());
        differs.then_some(Self { gone, new, changed })
    }

    /// Takes the new entries out of a difference.
    pub(crate) fn take_new(difference: &mut Option<Self>) -> BTreeMap<K, V> {
        let Some(Self { gone, new, changed }) = difference.take() else {
            return BTreeMap::new();
        };
        *difference = Self::new(gone, BTreeMap::new(), changed);
        new
    }

    /// Adds new entries to a difference.
    pub(crate) fn add_new(difference: &mut Option<Self>, new: BTreeMap<K, V>) {
        match difference {
            Some(difference) => difference.new.extend(new),
            None => *difference = Self::new(BTreeSet::new(), new, BTreeMap::new()),
        }
    }
}

impl<K: Ord + Clone, V: Differ + Clone> Differ for BTreeMap<K, V> {
    type Difference = MapDifference<K, V, V::Difference>;

    fn difference(&self, next: &Self) -> Option<Self::Difference> {
        let (mut gone, mut new) = (BTreeSet::new(), BTreeMap::new());
        let mut changed = BTreeMap::new();
        let mut before = self.iter().peekable();
        for (key, value) in next {
            while let Some((key, _)) = before.next_if(|(old, _)| *old < key) {
                gone.insert(key.clone());
            }
            match before.next_if(|(old, _)| *old == key) {
                Some((_, old)) => {
                    let difference = old.difference(value);
                    changed.extend(difference.map(|difference| (key.clone(), difference)));
                }
                None => drop(new.insert(key.clone(), value.clone())),
            }
        }
        gone.extend(before.map(|(key, _)| key.clone()));
        MapDifference::new(gone, new, changed)
    }

    fn apply(&mut self, difference: Self::Difference) {
        let MapDifference { gone, new, changed } = difference;
        for key in gone {
            self.remove(&key);
        }
        for (key, difference) in changed {
            if let Some(value) = self.get_mut(&key) {
                value.apply(difference);
            }
        }
        self.extend(new);
    }
}

/// Parts that two maps share are not compared.
impl<K: Ord + Clone, V: Differ + Clone + PartialEq> Differ for OrdMap<K, V> {
    type Difference = MapDifference<K, V, V::Difference>;

    fn difference(&self, next: &Self) -> Option<Self::Difference> {
        let (mut gone, mut new) = (BTreeSet::new(), BTreeMap::new());
        let mut changed = BTreeMap::new();
        for item in self.diff(next) {
            match item {
                DiffItem::Add(key, value) => drop(new.insert(key.clone(), value.clone())),
                DiffItem::Remove(key, _) => drop(gone.insert(key.clone())),
                DiffItem::Update { old, new } => {
                    let difference = old.1.difference(new.1);
                    changed.extend(difference.map(|difference| (new.0.clone(), difference)));
                }
            }
        }
        MapDifference::new(gone, new, changed)
    }

    fn apply(&mut self, difference: Self::Difference) {
        let MapDifference { gone, new, changed } = difference;
        for key in gone {
            self.remove(&key);
        }
        for (key, difference) in changed {
            if let Some(value) = self.get_mut(&key) {
                value.apply(difference);
            }
        }
        self.extend(new);
    }
}

/// An object that has an id in a list.
pub trait Listed {
    /// The type of its id, by which the list is sorted.
    type Id: Ord + Clone;

    /// Its id.
    fn id(&self) -> &Self::Id;

    /// Whether another object with this id is the same for the nodes that get the list.
    fn same_for_nodes(&self, other: &Self) -> bool;
}

/// How a list has changed.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(bound(deserialize = "K: Ord + Deserialize<'de>, T: DeserializeOwned"))]
pub struct ListDifference<K: Ord, T> {
    pub(crate) gone: BTreeSet<K>,
    pub(crate) put: Elements<Arc<T>>,
}

impl<T: Listed> Differ for Vec<Arc<T>> {
    type Difference = ListDifference<T::Id, T>;

    fn difference(&self, next: &Self) -> Option<Self::Difference> {
        if planted::is(Fault::LoseChange) && self.len() == next.len() {
            return None;
        }
        let is_shared = |(old, new)| Arc::ptr_eq(old, new);
        if self.len() == next.len() && self.iter().zip(next).all(is_shared) {
            return None;
        }
        let mut before: BTreeMap<&T::Id, &Arc<T>> = self.iter().map(|o| (o.id(), o)).collect();
        let mut put = Vec::new();
        for object in next {
            let known = before.remove(object.id());
            let same = |old: &Arc<T>| Arc::ptr_eq(old, object) || old.same_for_nodes(object);
            if !known.is_some_and(same) {
                put.push(Arc::clone(object));
            }
        }
        let gone: BTreeSet<T::Id> = before.into_keys().cloned().collect();
        let differs = !(gone.is_empty() && put.is_empty());
        differs.then(|| ListDifference {
            gone,
            put: put.into(),
        })
    }

    fn apply(&mut self, ListDifference { gone, put }: Self::Difference) {
        let before = std::mem::take(self).into_iter();
        let kept = before.filter(|object| !gone.contains(object.id()));
        let all: BTreeMap<T::Id, Arc<T>> = kept
            .chain(put.readable)
            .map(|object| (object.id().clone(), object))
            .collect();
        self.extend(all.into_values());
    }
}

/// Implements [`Differ`] for a struct, field by field. All fields must be listed: a forgotten one
/// does not compile, so that none is missing in what nodes get.
macro_rules! differences {
    (
        $(#[$doc:meta])*
        $difference:ident of $whole:ident { $($field:ident: $type:ty,)+ }
        $(without $($other:ident),+)?
    ) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
        pub struct $difference {
            $(
                #[serde(default, skip_serializing_if = "Option::is_none")]
                $field: Option<<$type as $crate::base::difference::Differ>::Difference>,
            )+
        }

        impl $difference {
            /// Whether anything differs.
            #[allow(dead_code, reason = "not every difference is asked")]
            fn is_any(&self) -> bool {
                $(self.$field.is_some())||+
            }
        }

        impl $crate::base::difference::Differ for $whole {
            type Difference = $difference;

            fn difference(&self, next: &Self) -> Option<$difference> {
                let $whole { $($field,)+ $($($other: _,)+)? } = self;
                let difference = $difference {
                    $($field: $crate::base::difference::Differ::difference($field, &next.$field),)+
                };
                difference.is_any().then_some(difference)
            }

            fn apply(&mut self, difference: $difference) {
                $(
                    if let Some(difference) = difference.$field {
                        $crate::base::difference::Differ::apply(&mut self.$field, difference);
                    }
                )+
            }
        }
    };
}
pub(crate) use differences;
