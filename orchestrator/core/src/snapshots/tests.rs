//! Choice and retention, from the tags that a backup writes.

use std::collections::BTreeMap;

use super::*;
use crate::ids::{ClusterId, CopyId};
use crate::objects::lineage::{Origin, Timeline};
use crate::time::Timestamp;

const OWN: u128 = 1;
const OTHER: u128 = 2;
const DAY: u64 = 24;

fn hour(count: u64) -> Timestamp {
    Timestamp::from_nanos(count * 3_600_000_000_000)
}

fn timeline(began: u64, origin: Origin) -> Timeline {
    Timeline {
        id: CopyId::from_random(began.into()),
        origin,
        began_at: hour(began),
    }
}

/// A repository in which each snapshot's ID is its volume and its hour, such as `db007`.
#[derive(Clone, Default)]
struct Repository(Vec<Listed>);

impl Repository {
    fn add(mut self, name: &str, cluster: u128, time: u64, tags: Vec<String>) -> Self {
        self.0.push(Listed {
            id: format!("{name}{time:03}"),
            time: hour(time),
            host: host(&ClusterId::from_random(cluster)),
            tags,
            size: None,
        });
        self
    }

    fn upload(time: u64) -> Upload {
        Upload {
            id: CopyId::from_random(time.into()),
        }
    }

    fn unfinished(self, cluster: u128, time: u64, timeline: &Timeline) -> Self {
        let tags = Self::upload(time).tags("db", Some(timeline));
        self.add("db", cluster, time, tags)
    }

    fn saved(self, cluster: u128, time: u64, timeline: &Timeline) -> Self {
        let tags = Self::upload(time).receipt_tags(&BTreeMap::from([("db".to_owned(), time)]));
        (self.unfinished(cluster, time, timeline)).add("receipt", cluster, time, tags)
    }

    fn saved_by_0_4(self, cluster: u128, time: u64) -> Self {
        self.add("db", cluster, time, vec![volume_tag("db")])
    }

    /// The ID, followed by those that the note offers.
    fn choose(&self, timeline: Option<&Timeline>, id: Option<&str>) -> Result<String, String> {
        let (all, cluster) = (VolumeSnapshot::all(&self.0), ClusterId::from_random(OWN));
        let viewpoint = Viewpoint {
            volume: "db",
            cluster: Some(&cluster),
            timeline,
        };
        let Chosen { snapshot, note } = viewpoint.choose(&all, id)?;
        let note = note.unwrap_or_default();
        let offered = note.split("--snapshot ").skip(1).map(|rest| &rest[..5]);
        Ok(Vec::from_iter([snapshot.id.as_str()].into_iter().chain(offered)).join(" "))
    }

    fn expired(&self, period: &str, count: u32) -> String {
        let rules = BTreeMap::from([("db".to_owned(), Rules::from([(period.to_owned(), count)]))]);
        expired(&self.0, &ClusterId::from_random(OWN), &rules).join(" ")
    }
}

#[test]
fn restore_takes_the_newest_complete_snapshot_of_the_lineage() {
    let (first, emptied) = (&timeline(0, Origin::Empty), &timeline(10, Origin::Empty));
    let adopted = &timeline(20, Origin::Existing);
    let snapshot = Some("db001".to_owned());
    let restored = &timeline(30, Origin::Restored { snapshot });
    let none = Repository::default;
    let two = || none().saved(OWN, 1, first).saved(OWN, 2, first);
    let foreign = || none().saved(OTHER, 1, first);
    #[rustfmt::skip]
    let cases = [
        ("the newest", two(), Some(first), "db002"),
        ("no record", two().saved(OWN, 21, adopted), None, "db021"),
        ("an old record", two().saved(OWN, 21, adopted), Some(first), "db021"),
        ("a late backup of a replaced copy",
            two().saved(OWN, 21, adopted).saved(OWN, 22, first), Some(adopted), "db021"),
        ("not saved since a restore", two(), Some(restored), "db001"),
        ("saved since a restore", two().saved(OWN, 31, restored), Some(restored), "db031"),
        ("not saved since forget", two(), Some(emptied), "db002"),
        ("saved since forget", two().saved(OWN, 11, emptied), Some(emptied), "db011 db002"),
        ("saved by 0.4.0 since forget", two().saved_by_0_4(OWN, 11), Some(emptied), "db011 db002"),
        ("unfinished", two().unfinished(OWN, 3, first), Some(first), "db002 db003"),
        ("a new cluster", foreign(), Some(emptied), "db001"),
        ("deployed too early", foreign().saved(OWN, 11, emptied), Some(emptied), "db011 db001"),
        ("another cluster's", two().saved(OTHER, 21, adopted), Some(first), "db002 db021"),
        ("copies taken over", foreign().saved(OTHER, 21, adopted), Some(first), "db001"),
        ("moved to a node of 0.4.0", two().saved_by_0_4(OWN, 3), Some(first), "db003"),
        ("only 0.4.0", none().saved_by_0_4(OWN, 1).saved_by_0_4(OTHER, 2), None, "db001 db002"),
    ];
    for (case, repository, timeline, expected) in cases {
        assert_eq!(
            repository.choose(timeline, None).unwrap(),
            expected,
            "{case}"
        );
    }
}

#[test]
fn incomplete_snapshot_is_restored_only_by_its_id() {
    let first = &timeline(0, Origin::Empty);
    let repository = Repository::default().unfinished(OWN, 1, first);
    let repository = repository.unfinished(OWN, 2, first);
    assert_eq!(repository.choose(None, Some("DB001")).unwrap(), "db001");
    for (id, cause) in [
        (None, "no complete snapshot"),
        (Some("db00"), "several"),
        (Some("db003"), "no snapshot db003"),
    ] {
        let error = repository.choose(Some(first), id).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn retention_spares_what_a_restore_may_need() {
    let (first, emptied) = (&timeline(0, Origin::Empty), &timeline(10, Origin::Empty));
    let two = || {
        Repository::default()
            .saved(OWN, 1, first)
            .saved(OWN, 2, first)
    };
    let companion = Repository::upload(1).tags("wal", Some(first));
    #[rustfmt::skip]
    let cases = [
        ("the rule", two(), "db001 receipt001"),
        ("a replaced copy", two().saved(OWN, 11, emptied), "db001 receipt001"),
        ("0.4.0", two().saved_by_0_4(OWN, 0), "db001 receipt001"),
        ("an upload in progress", two().unfinished(OWN, 3, first), "db001 receipt001"),
        ("an old failure", two().unfinished(OWN, 0, first), "db000 db001 receipt001"),
        ("another cluster", two().saved(OTHER, 0, first), "db001 receipt001"),
        ("a shared receipt", two().add("wal", OWN, 1, companion), "db001"),
    ];
    for (case, repository, expected) in cases {
        assert_eq!(repository.expired("last", 1), expected, "{case}");
    }
    assert_eq!(two().expired("fortnightly", 1), "");
}

#[test]
fn rules_keep_the_newest_snapshot_of_each_period() {
    // 1970 began on a Thursday.
    let times = [0, 1, DAY, DAY + 1, 3 * DAY, 4 * DAY, 40 * DAY, 400 * DAY].map(hour);
    let cases: [(&[_], &[usize]); 8] = [
        (&[], &[0, 1, 2, 3, 4, 5, 6, 7]),
        (&[("last", 2)], &[6, 7]),
        (&[("hourly", 6)], &[2, 3, 4, 5, 6, 7]),
        (&[("daily", 6)], &[1, 3, 4, 5, 6, 7]),
        (&[("weekly", 4)], &[4, 5, 6, 7]),
        (&[("monthly", 3)], &[5, 6, 7]),
        (&[("yearly", 3)], &[0, 6, 7]),
        (&[("last", 1), ("yearly", 2)], &[6, 7]),
    ];
    for (rules, expected) in cases {
        let rules = Rules::from_iter(rules.iter().map(|(name, count)| (name.to_string(), *count)));
        assert_eq!(
            Vec::from_iter(kept_by(&rules, &times)),
            expected,
            "{rules:?}"
        );
    }
}
