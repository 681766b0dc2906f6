//! Leaves out of an entry what its own later changes replace.

use std::collections::BTreeSet;

use super::state::Change;

/// These changes, with only the last version of an object that they write several times: a pass
/// makes a task, gives it addresses and then a node. The state after them is the same.
pub fn merged(changes: &[Change]) -> Vec<Change> {
    let mut written_later = BTreeSet::new();
    let mut left: Vec<Change> = changes
        .iter()
        .rev()
        .filter(|change| match change {
            Change::Put(object) => written_later.insert(object.key()),
            // The object must be there, which may be by an earlier change.
            Change::Remove(key) => {
                written_later.remove(key);
                true
            }
        })
        .cloned()
        .collect();
    left.reverse();
    left
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::Node;
    use crate::store::ObjectKey;
    use crate::testing::fixture::Bench;

    #[test]
    fn merged_entry_has_the_last_version_of_each_object_before_and_after_its_removal() {
        let bench = Bench::with_nodes(2);
        let version = |n, message: &str| {
            let mut node = Node::clone(bench.state.node(&bench.node(n)).unwrap());
            node.status.message = message.to_owned();
            Change::Put(node.into())
        };
        let gone = || Change::Remove(ObjectKey::Node(bench.node(1)));
        let changes = [
            version(0, "first"),
            version(1, "first"),
            gone(),
            version(0, "second"),
            version(1, "made again"),
            version(1, "last"),
        ];
        let left = [
            version(1, "first"),
            gone(),
            version(0, "second"),
            version(1, "last"),
        ];
        assert_eq!(merged(&changes), left);
        let (mut all, mut state) = (bench.state.clone(), bench.state.clone());
        all.apply(state.version() + 1, changes).unwrap();
        state.apply(state.version() + 1, left).unwrap();
        assert_eq!(state, all);
    }
}
