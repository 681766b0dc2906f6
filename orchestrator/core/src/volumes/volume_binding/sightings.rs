//! The copies that nodes have reported from their disks, and which of them is provably the newest.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::objects::Node;
use crate::objects::disk::{DiskCopy, DiskState};
use crate::store::State;

/// Copies that a message describes.
const MAX_DESCRIBED: usize = 5;

/// A copy on a node, as last reported.
#[derive(Debug, Clone, Copy)]
pub struct Sighting<'a> {
    /// The node.
    pub node: &'a Node,
    /// The copy.
    pub copy: &'a DiskCopy,
}

impl Sighting<'_> {
    /// Whether a rehearsal other than this cluster has left it. Only a user can choose such a copy.
    pub fn is_test_data(&self, state: &State) -> bool {
        let own = state.cluster().and_then(|cluster| cluster.forks.last());
        let rehearsal = self
            .copy
            .lineage
            .as_ref()
            .and_then(|lineage| lineage.rehearsal.as_ref());
        rehearsal.is_some() && rehearsal != own.map(|fork| &fork.writer)
    }
}

/// The reported copies of one volume.
pub fn sightings<'a>(state: &'a State, name: &str) -> Vec<Sighting<'a>> {
    let mut seen = Vec::new();
    for node in state.nodes() {
        let copies = node.disk_volume(name).into_iter();
        let copies = copies.flat_map(|volume| &volume.copies);
        seen.extend(copies.map(|copy| Sighting { node, copy }));
    }
    remove_former_identities(&mut seen);
    seen
}

/// The reported copies of all volumes, by name.
pub(crate) fn all_sightings(state: &State) -> BTreeMap<&str, Vec<Sighting<'_>>> {
    let mut all = BTreeMap::<&str, Vec<Sighting>>::new();
    for node in state.nodes() {
        for (name, volume) in node.description.iter().flat_map(|known| &known.copies) {
            let copies = volume.copies.iter().map(|copy| Sighting { node, copy });
            all.entry(name).or_default().extend(copies);
        }
    }
    all.values_mut().for_each(remove_former_identities);
    all
}

/// A host that has rejoined is two nodes, and only the report of the new one counts.
fn remove_former_identities(seen: &mut Vec<Sighting<'_>>) {
    let live = seen.iter().filter(|sighting| sighting.node.may_serve());
    let live = Vec::from_iter(live.map(|sighting| &sighting.copy.id));
    seen.retain(|sighting| sighting.node.may_serve() || !live.contains(&&sighting.copy.id));
}

/// The nodes that are up, and have not reported their disks since the cluster was restored.
pub fn awaited_nodes(state: &State) -> impl Iterator<Item = &Arc<Node>> {
    let nodes = state.nodes();
    nodes.filter(|node| node.may_serve() && node.unfit.is_none() && node.has_stale_volumes())
}

/// The copy that tasks may use, if it has provably replaced all others.
pub(crate) fn newest<'a>(seen: &[Sighting<'a>]) -> Option<Sighting<'a>> {
    let is_usable = |copy: &DiskCopy| match &copy.state {
        DiskState::Active => true,
        // No task has run since the final pass if the move's copy was never installed.
        DiskState::Released { operation, .. } => seen.iter().any(|target| {
            Some(&target.copy.id) == operation.as_ref()
                && target.copy.is_staged()
                && target.node.may_serve()
        }),
        DiskState::Retired | DiskState::Staged { .. } => false,
    };
    let mut usable = seen.iter().filter(|candidate| is_usable(candidate.copy));
    let found = usable.find(|candidate| {
        let mut others = seen
            .iter()
            .filter(|other| !std::ptr::eq(*other, *candidate));
        others.all(|other| outranks(candidate.copy, other.copy))
    });
    found.copied()
}

fn outranks(copy: &DiskCopy, other: &DiskCopy) -> bool {
    // Without a lineage, a copy is either staged, or its marker says whether it was replaced.
    let is_known_to_be_old = other.lineage.is_none() && other.state != DiskState::Active;
    is_known_to_be_old || copy.supersedes(&other.id, other.generation())
}

/// The copies with their ages, the newest first. Empty if there are none.
pub(super) fn describe(mut seen: Vec<Sighting<'_>>) -> String {
    seen.sort_by_key(|sighting| std::cmp::Reverse(sighting.copy.as_of));
    let described = seen
        .iter()
        .take(MAX_DESCRIBED)
        .map(|Sighting { node, copy }| {
            let kind = match copy.state {
                _ if copy.lineage.iter().any(|own| own.rehearsal.is_some()) => "a rehearsal's copy",
                _ if copy.is_empty => "an empty copy",
                _ if copy.is_incomplete() => "an incomplete copy",
                DiskState::Active | DiskState::Staged { .. } => "a copy",
                DiskState::Released { .. } => "a copy that may have moved on",
                DiskState::Retired => "a superseded copy",
            };
            let age = copy
                .as_of
                .map(|time| format!(" from {}", time.to_utc_text()));
            format!("{} has {kind}{}", node.name(), age.unwrap_or_default())
        });
    Vec::from_iter(described).join(", ")
}
