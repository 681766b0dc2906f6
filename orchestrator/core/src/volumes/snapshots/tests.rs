//! Choice and retention, from the tags that a backup writes.

use std::collections::BTreeMap;

use super::*;
use crate::base::ids::{ClusterId, CopyId, PlanId};
use crate::base::time::Timestamp;
use crate::objects::Volume;
use crate::objects::backups::Stamp;
use crate::objects::backups::{BackupSet, ProjectStamp, Purpose};
use crate::objects::lineage::{Origin, Timeline};
use crate::objects::writer::{Fork, Writer};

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
            stamp: None,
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
        self.choose_as(&[OWN], timeline, id)
    }

    fn choose_as(
        &self,
        line: &[u128],
        timeline: Option<&Timeline>,
        id: Option<&str>,
    ) -> Result<String, String> {
        let catalog = Catalog::new(&self.0, Vec::new());
        let viewpoint = Viewpoint {
            volume: "db",
            writer: Some(writer(line)),
            timeline,
            anchor: None,
            since: None,
        };
        let chosen = viewpoint
            .choose(&catalog, id)
            .map_err(|error| error.to_string())?;
        let (snapshot, note) = (chosen.snapshot, chosen.notes.join("; "));
        let offered = note.split("--snapshot ").skip(1).map(|rest| &rest[..5]);
        Ok(Vec::from_iter([snapshot.id.as_str()].into_iter().chain(offered)).join(" "))
    }

    fn expired(&self, period: &str, count: u32) -> String {
        let latest = VolumeSnapshot::all(&self.0)
            .into_iter()
            .filter(|own| own.is_complete && own.writer() == Some(&ClusterId::from_random(OWN)));
        let latest = latest.max_by_key(VolumeSnapshot::order).unwrap();
        let retention = Retention {
            checkpoint_rules: None,
            operation: CopyId::from_random(0),
            rules: Rules::from([(period.to_owned(), count)]),
            latest: latest.id,
            now: latest.time,
        };
        let (catalog, record) = (
            Catalog::new(&self.0, Vec::new()),
            Volume::named("db".to_owned()),
        );
        let expired = retention.expired(&catalog, &ClusterId::from_random(OWN), &record);
        catalog.with_receipts(&expired).join(" ")
    }

    /// A numbered backup, which is made after all earlier ones, whatever its `time` says.
    fn stamped(self, line: &[u128], time: u64, purpose: Purpose) -> Self {
        let upload = Upload {
            stamp: Some(Stamp {
                writer: writer(line),
                sequence: self.0.len() as u64 + 1,
                purpose,
                project: None,
            }),
            ..Self::upload(time)
        };
        let id = *line.last().unwrap();
        self.add(
            "db",
            id,
            time,
            upload.tags("db", Some(&timeline(0, Origin::Existing))),
        )
        .add("receipt", id, time, upload.receipt_tags(&BTreeMap::new()))
    }

    fn by(self, line: &[u128], time: u64) -> Self {
        self.stamped(line, time, Purpose::Scheduled)
    }
}

/// The last writer of a line that begins with a cluster's first.
fn writer(line: &[u128]) -> Writer {
    let forks = line[1..].iter().map(|id| Fork {
        writer: ClusterId::from_random(*id),
        at: hour(0),
        version: 0,
        state_at: hour(0),
    });
    Writer {
        cluster: ClusterId::from_random(line[0]),
        forks: forks.collect(),
    }
}

#[test]
fn cluster_takes_its_own_or_its_predecessors_newest_and_leaves_doubts_to_the_user() {
    let [first, copy, other, next, stranger]: [&[u128]; 5] =
        [&[OWN], &[OWN, 3], &[OWN, 4], &[OWN, 3, 5], &[OTHER]];
    let none = Repository::default;
    let two = || none().by(first, 1).by(first, 2);
    let upgraded = none().saved(OWN, 900, &timeline(0, Origin::Existing));
    #[rustfmt::skip]
    let cases = [
        ("a rehearsal", two().by(copy, 3), first, Some("db002 db003")),
        ("only a rehearsal", none().by(copy, 3), first, None),
        ("the predecessor's", two(), copy, Some("db002")),
        ("its own", two().by(copy, 3).by(first, 4), copy, Some("db003 db004")),
        ("the nearest predecessor's", two().by(copy, 3), next, Some("db003")),
        ("a descendant's", two().by(next, 3), copy, Some("db002 db003")),
        ("a newer sibling", two().by(other, 3), copy, None),
        ("an older sibling", two().by(other, 3).by(first, 4), copy, Some("db004 db003")),
        ("a sibling beside its own", two().by(copy, 3).by(other, 4), copy, Some("db003 db004")),
        ("a new cluster", two(), stranger, Some("db002")),
        ("a new cluster and two writers", two().by(copy, 3), stranger, None),
        ("a clock ahead", two().by(first, 900).by(first, 3), first, Some("db003 db900")),
        ("a clock behind", two().by(first, 0), first, Some("db000 db002")),
        ("a clock ahead in 0.5.0", upgraded.by(first, 3), first, Some("db003 db900")),
    ];
    for (case, repository, line, expected) in cases {
        match (repository.choose_as(line, None, None), expected) {
            (Err(doubt), None) => assert!(doubt.contains("--writer"), "{case}: {doubt}"),
            (chosen, _) => assert_eq!(chosen.ok().as_deref(), expected, "{case}"),
        }
    }
}

#[test]
fn partial_listing_has_no_default_but_serves_an_id() {
    let catalog = Catalog::new(
        &Repository::default().by(&[OWN], 1).0,
        vec!["db002".to_owned()],
    );
    let viewpoint = Viewpoint {
        since: None,
        volume: "db",
        writer: Some(writer(&[OWN])),
        timeline: None,
        anchor: None,
    };
    let error = viewpoint.choose(&catalog, None).unwrap_err().to_string();
    assert!(error.contains("db002 cannot be read"), "{error}");
    assert!(
        !viewpoint
            .choose(&catalog, Some("db001"))
            .unwrap()
            .is_default
    );
}

#[test]
fn retention_follows_the_sequence_and_spares_other_writers_and_recent_commands() {
    let (own, none) = (&[OWN], Repository::default);
    let commands =
        |count| (1..=count).fold(none(), |all, time| all.stamped(own, time, Purpose::Command));
    let upgraded = none().saved(OWN, 1, &timeline(0, Origin::Existing));
    #[rustfmt::skip]
    let cases = [
        ("a rehearsal", none().by(&[OWN, 3], 1).by(&[OWN, 3], 2).by(own, 3), ""),
        ("0.5.0", upgraded.by(own, 2), "db001 receipt001"),
        ("a clock ahead", none().by(own, 900).by(own, 2), "db900 receipt900"),
        ("ten commands", commands(10).by(own, 6 * DAY), ""),
        ("eleven commands", commands(11), "db001 receipt001"),
        ("a command of last week", commands(1).by(own, 8 * DAY), "db001 receipt001"),
    ];
    for (case, repository, expected) in cases {
        assert_eq!(repository.expired("last", 1), expected, "{case}");
    }
    let days = none().by(own, DAY).by(own, 2 * DAY).by(own, 3 * DAY);
    assert_eq!(days.by(own, 0).expired("daily", 3), "db024 receipt024");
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
            two().saved(OWN, 21, adopted).saved(OWN, 22, first), Some(adopted), "db021 db022"),
        ("not saved since a restore", two(), Some(restored), "db001 db002"),
        ("saved since a restore", two().saved(OWN, 31, restored), Some(restored), "db031"),
        ("not saved since forget", two(), Some(emptied), "db002"),
        ("saved since forget", two().saved(OWN, 11, emptied), Some(emptied), "db011 db002"),
        ("saved by 0.4.0 since forget", two().saved_by_0_4(OWN, 11), Some(emptied), "db011 db002"),
        ("unfinished", two().unfinished(OWN, 3, first), Some(first), "db002 db003"),
        ("a new cluster", foreign(), Some(emptied), "db001"),
        ("deployed too early", foreign().saved(OWN, 11, emptied), Some(emptied), "db011 db001"),
        ("another cluster's", two().saved(OTHER, 21, adopted), Some(first), "db002 db021"),
        ("copies taken over", foreign().saved(OTHER, 21, adopted), Some(first),
            "db001 db021"),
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
fn named_snapshot_has_its_true_timeline_and_stays_with_the_tags_of_any_release() {
    let first = &timeline(0, Origin::Existing);
    let set = BackupSet {
        id: PlanId::from_random(1),
        name: Some("before".to_owned()),
        volumes: 1,
    };
    let project = ProjectStamp {
        stack: "shop".to_owned(),
        deployment: None,
        set: Some(set),
    };
    let upload = Upload {
        stamp: Some(Stamp {
            writer: writer(&[OWN]),
            sequence: 1,
            purpose: Purpose::Scheduled,
            project: Some(project.into()),
        }),
        ..Repository::upload(1)
    };
    let (tags, own) = (
        upload.tags("db", Some(first)),
        format!("timeline={}", first.id),
    );
    // 0.6.0 spares a snapshot that has these.
    for key in ["project=", "set=", "set-volumes=", "name="] {
        assert!(tags.iter().any(|tag| tag.starts_with(key)), "{key}");
    }
    let mut released = tags.clone();
    *released.iter_mut().find(|tag| **tag == own).unwrap() = format!("timeline={}", upload.id);
    released.push(format!("real-{own}"));
    for tags in [tags, released] {
        let named = Repository::default().add("db", OWN, 1, tags);
        let named = named.add("receipt", OWN, 1, upload.receipt_tags(&BTreeMap::new()));
        let read = VolumeSnapshot::all(&named.0).remove(0);
        assert_eq!(read.timeline.unwrap().id, first.id);
        let later = named.by(&[OWN], 2).by(&[OWN], 3);
        assert_eq!(later.expired("last", 1), "db002 receipt002");
    }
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
            Vec::from_iter(kept_in_order(&rules, &times)),
            expected,
            "{rules:?}"
        );
    }
}

#[test]
fn note_offers_a_writers_last_snapshot_whatever_its_clock_says() {
    let repository = Repository::default()
        .stamped(&[OWN], 10, Purpose::Scheduled)
        .stamped(&[OWN, OTHER], 30, Purpose::Scheduled)
        .stamped(&[OWN, OTHER], 20, Purpose::Scheduled);
    assert_eq!(repository.choose(None, None).unwrap(), "db010 db020");
}

#[test]
fn backup_of_one_of_two_volumes_is_incomplete_also_after_its_project_was_removed() {
    let mut repository = Repository::default();
    for (volume, time) in [("db", 1), ("uploads", 2)] {
        let project = ProjectStamp {
            stack: "shop".to_owned(),
            deployment: None,
            set: None,
        };
        let upload = Upload {
            stamp: Some(Stamp {
                writer: writer(&[OWN]),
                sequence: time,
                purpose: Purpose::Scheduled,
                project: Some(project.into()),
            }),
            ..Repository::upload(time)
        };
        repository = repository
            .add(volume, OWN, time, upload.tags(volume, None))
            .add("receipt", OWN, time, upload.receipt_tags(&BTreeMap::new()));
    }
    let catalog = Catalog::new(&repository.0, Vec::new());
    let all = Checkpoint::all([&catalog], "shop", &[].into());
    let counts = all.iter().map(|it| (it.volumes().len(), it.is_complete()));
    assert_eq!(Vec::from_iter(counts), [(1, false); 2]);
}
