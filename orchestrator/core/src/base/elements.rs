//! Lists that another version of orchd may have written. An element that this version cannot read
//! does not affect the others.

use rmpv::Value;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The elements of a list. Only those that can be read are written again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Elements<T> {
    /// The elements that can be read.
    pub readable: Vec<T>,
    /// The others.
    pub unreadable: Vec<Unreadable>,
}

/// An element that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unreadable {
    /// Its field `id`; empty when it has none.
    pub id: String,
    /// The decoder's message.
    pub reason: String,
}

impl<T> From<Vec<T>> for Elements<T> {
    fn from(readable: Vec<T>) -> Self {
        Self {
            readable,
            unreadable: Vec::new(),
        }
    }
}

impl<T: Serialize> Serialize for Elements<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.readable.serialize(serializer)
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Elements<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut elements = Self::from(Vec::new());
        for value in Vec::<Value>::deserialize(deserializer)? {
            match read(&value) {
                Ok(element) => elements.readable.push(element),
                Err(reason) => elements.unreadable.push(Unreadable {
                    id: id_of(&value),
                    reason,
                }),
            }
        }
        Ok(elements)
    }
}

fn read<T: DeserializeOwned>(value: &Value) -> Result<T, String> {
    let mut bytes = Vec::new();
    rmpv::encode::write_value(&mut bytes, value).map_err(|e| e.to_string())?;
    rmp_serde::from_slice(&bytes).map_err(|e| e.to_string())
}

fn id_of(value: &Value) -> String {
    let fields = value.as_map().into_iter().flatten();
    let mut ids = fields.filter(|(name, _)| name.as_str() == Some("id"));
    let id = ids.next().and_then(|(_, id)| id.as_str());
    id.unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Colour {
        Red,
        Blue,
        Mixed(u8, Vec<u8>),
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Thing<C> {
        id: String,
        colour: C,
        address: IpAddr,
        amount: i64,
    }

    fn thing<C>(id: &str, colour: C) -> Thing<C> {
        Thing {
            id: id.to_owned(),
            colour,
            address: "fd00::1".parse().unwrap(),
            amount: -3,
        }
    }

    #[test]
    fn unreadable_list_elements_are_named_and_the_others_are_read() {
        #[derive(Serialize)]
        enum Newer {
            Red,
            Green,
        }
        let list = [thing("a", Newer::Red), thing("b", Newer::Green)];
        let bytes = rmp_serde::to_vec_named(&list).unwrap();
        let read: Elements<Thing<Colour>> = rmp_serde::from_slice(&bytes).unwrap();
        assert_eq!(read.readable, [thing("a", Colour::Red)]);
        let [unreadable] = &read.unreadable[..] else {
            panic!("{read:?}")
        };
        assert_eq!(unreadable.id, "b");
        assert!(unreadable.reason.contains("Green"), "{unreadable:?}");
    }

    #[test]
    fn list_that_tolerates_unreadable_elements_is_encoded_like_a_plain_list() {
        let mixed = Colour::Mixed(200, vec![1, 2]);
        let list = vec![thing("a", mixed), thing("b", Colour::Blue)];
        let plain = rmp_serde::to_vec_named(&list).unwrap();
        let elements = Elements::from(list);
        assert_eq!(rmp_serde::to_vec_named(&elements).unwrap(), plain);
        let read: Elements<Thing<Colour>> = rmp_serde::from_slice(&plain).unwrap();
        assert_eq!(read, elements);
    }
}
