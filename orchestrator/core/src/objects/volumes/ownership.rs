//! Which stack an engine's volume belongs to. Its labels cannot change after its creation.

use crate::objects::Labels;
use crate::objects::disk::DiskVolume;
use crate::objects::lineage::Origin;
use crate::objects::token::OWNER_LABELS;

/// The label of a volume that was made from one with another name: that name. Such a copy has no
/// owner, and belongs to the project that uses its name.
pub const COPY_OF: &str = "orch.copy-of";
/// Docker's labels that tie a volume to a stack, a project or a container.
const OWNING_PREFIXES: [&str; 3] = [
    "com.docker.stack.",
    "com.docker.compose.",
    "com.docker.volume.anonymous",
];

/// The labels of the volume `name`, which gets the data of the volume `source` with these `labels`.
pub fn labels_of_copy(mut labels: Labels, source: &str, name: &str) -> Labels {
    if name != source {
        labels.retain(|key, _| !OWNING_PREFIXES.iter().any(|prefix| key.starts_with(prefix)));
        labels.insert(COPY_OF.to_owned(), source.to_owned());
    }
    labels
}

/// Whether a volume's labels say that a stack has created it.
pub fn is_created_by(labels: &Labels, stack: &str) -> bool {
    owners(labels).any(|owner| owner == stack)
}

/// Whether a volume's name has a stack's prefix.
pub fn is_named_after(name: &str, stack: &str) -> bool {
    name.strip_prefix(stack)
        .is_some_and(|rest| rest.starts_with('_'))
}

/// Whether a volume was restored under another name by 0.5.0 or earlier, which gave it the labels
/// of its source.
pub fn has_inherited_labels(name: &str, labels: &Labels, disk: &DiskVolume) -> bool {
    let mut lineages = disk.copies.iter().filter_map(|copy| copy.lineage.as_ref());
    lineages.any(|lineage| matches!(lineage.timeline.origin, Origin::Restored { .. }))
        && !owners(labels).any(|owner| is_named_after(name, owner))
}

fn owners(labels: &Labels) -> impl Iterator<Item = &String> {
    OWNER_LABELS.iter().filter_map(|label| labels.get(*label))
}
