//! The steps for tracked volumes and their operations.

use rmpv::Value;

use super::fields::Fields;
use crate::objects::lineage::MAX_PREDECESSORS;

fn map<const N: usize>(fields: [(&str, Value); N]) -> Value {
    Value::Map(fields.map(|(name, value)| (name.into(), value)).into())
}

/// Version 0.4.0 had no lineages. Its current copy begins a timeline, and has superseded the old
/// ones. The time of the record's last change is after all backups that the record knows.
pub(super) fn begin_lineage(volume: &mut Value) {
    if !volume["current"]["lineage"].is_nil() {
        return;
    }
    let generation = |old: &Value| old["generation"].as_u64().unwrap_or(0);
    let old_copies = volume["old_copies"].as_array().into_iter().flatten();
    let latest = old_copies.clone().map(generation).max().unwrap_or(0);
    let predecessors = old_copies.rev().take(MAX_PREDECESSORS).map(|old| {
        map([
            ("copy", old["id"].clone()),
            ("generation", generation(old).into()),
        ])
    });
    let timeline = map([
        ("id", volume["current"]["id"].clone()),
        ("origin", "Existing".into()),
        ("began_at", volume["meta"]["updated_at"].clone()),
    ]);
    let lineage = map([
        ("timeline", timeline),
        ("generation", latest.saturating_add(1).into()),
        ("predecessors", Value::Array(predecessors.collect())),
    ]);
    if let Some(current) = volume.field_mut("current") {
        current.set("lineage", lineage);
    }
}

/// A restore of 0.5.0 names only its cluster, which is also the first writer.
pub(super) fn name_writer(operation: &mut Value) {
    let work = operation.field_mut("work");
    let snapshots = work.and_then(|work| work.field_mut("Restore")?.field_mut("snapshots"));
    let Some(Value::Map(choices)) = snapshots else {
        return;
    };
    for (_, choice) in choices {
        if let Some(cluster) = choice.remove("cluster")
            && choice["writer"].is_nil()
        {
            let forks = Value::Array(Vec::new());
            choice.set("writer", map([("cluster", cluster), ("forks", forks)]));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    use super::*;
    use crate::base::codec;
    use crate::base::ids::{ClusterId, CopyId, FileId, NodeId};
    use crate::base::time::Timestamp;
    use crate::objects::lineage::{Lineage, Origin, Timeline};
    use crate::objects::operation::{Restore, Work};
    use crate::objects::volume::{CopyStatus, CurrentCopy, Fate, OldCopy};
    use crate::objects::writer::Writer;
    use crate::objects::{Volume, VolumeCopy};

    fn convert<T: DeserializeOwned>(content: &impl Serialize) -> T {
        rmp_serde::from_slice(&codec::append(Vec::new(), content).unwrap()).unwrap()
    }

    fn migrated(volume: &Volume) -> Volume {
        let mut value = convert(volume);
        begin_lineage(&mut value);
        convert(&value)
    }

    #[test]
    fn current_copy_gets_a_lineage_once_that_supersedes_the_old_copies() {
        let mut volume = Volume::named("db".to_owned());
        assert_eq!(migrated(&volume), volume);
        let (id, at) = (CopyId::from_random, Timestamp::from_nanos(7));
        let place = VolumeCopy {
            node: NodeId::from_random(1),
            hostname: "n1".to_owned(),
        };
        let mut expected = Lineage::first(Timeline {
            id: id(99),
            origin: Origin::Existing,
            began_at: at,
        });
        for number in 0..40 {
            let old = OldCopy::new(id(number), place.clone(), at, Fate::Kept);
            expected.supersede(&old.id, 0);
            volume.old_copies.push(old);
        }
        volume.current = Some(CurrentCopy::new(id(99), place, CopyStatus::Present));
        volume.meta.updated_at = at;
        volume = migrated(&volume);
        assert_eq!(volume.lineage(), Some(&expected));
        volume.meta.updated_at = Timestamp::from_nanos(8);
        assert_eq!(migrated(&volume), volume);
    }

    #[test]
    fn restore_gets_its_cluster_as_the_writer_unless_it_has_one() {
        let writer = |number| Writer {
            cluster: ClusterId::from_random(number),
            forks: Vec::new(),
        };
        for (stored, expected) in [(None, writer(1)), (Some(writer(2)), writer(2))] {
            let choice = map([
                ("secret", convert(&FileId::from_random(1))),
                ("volume", "db".into()),
                ("id", Value::Nil),
                ("cluster", convert(&writer(1).cluster)),
                ("writer", convert(&stored)),
            ]);
            let restore = map([("snapshots", map([("db", choice)]))]);
            let mut operation = map([("work", map([("Restore", restore)]))]);
            name_writer(&mut operation);
            name_writer(&mut operation);
            let Work::Restore(Restore { snapshots, .. }) = convert(&operation["work"]) else {
                panic!("{operation}")
            };
            assert_eq!(snapshots["db"].writer, Some(expected));
        }
    }
}
