//! The snapshots of several copies of a cluster, whose clocks may be wrong.

use super::*;
use crate::base::ids::ClusterId;
use crate::cluster::cluster_backup::snapshots::{Relation, check_removal, relations};
use crate::objects::writer::{Fork, Writer};
use crate::volumes::snapshots::{Listed, host};

fn hour(number: u64) -> Timestamp {
    Timestamp::default() + Duration::from_hours(number)
}

/// Each writer has a series of its own. The first one has the number 0.
fn written(writer: u64, sequence: u64, at: u64) -> Snapshot {
    Snapshot {
        id: format!("{writer}-{sequence:02}"),
        writer: Some(ClusterId::from_random(writer.into())),
        sequence: Some(sequence),
        taken_at: hour(at),
        ..snapshot(&host(&ClusterId::from_random(0)), writer, 0)
    }
}

fn of_old_release(at: u64) -> Snapshot {
    Snapshot {
        writer: None,
        sequence: None,
        ..written(0, 0, at)
    }
}

#[test]
fn sequence_decides_within_a_writer_and_the_user_between_writers() {
    let set_again = Snapshot {
        series: hour(1),
        ..written(0, 9, 1)
    };
    for (other, expected) in [
        (written(0, 1, 999), Some("0-05")),
        (of_old_release(1), Some("0-05")),
        (set_again, Some("0-09")),
        (of_old_release(999), None),
        (written(1, 9, 9), None),
    ] {
        let all = [written(0, 5, 5), other];
        let chosen = choose(&all, None).ok();
        assert_eq!(chosen.map(|only| only.id.as_str()), expected, "{all:#?}");
    }
}

#[test]
fn retention_spares_recent_commands_and_counts_extra_backups_separately() {
    let mut saved = vec![of_old_release(0), written(1, 1, 1)];
    saved.extend((1..=16).map(|number| Snapshot {
        purpose: match number {
            1..=11 => Purpose::Command,
            12 => Purpose::Schedule,
            _ => Purpose::NewVolume,
        },
        ..written(0, number, number)
    }));
    let listed = saved.iter().map(|snapshot| Listed {
        id: snapshot.id.clone(),
        time: snapshot.taken_at,
        host: snapshot.cluster.clone(),
        tags: snapshot.tags(),
        size: None,
    });
    assert_eq!(Snapshot::all(&Vec::from_iter(listed)), saved);
    let rules = [("last".to_owned(), 1)].into();
    assert_eq!(
        expired(&saved, &written(0, 16, 16), &rules),
        ["0-00", "0-01", "0-13"]
    );
    assert_eq!(expired(&saved, &written(0, 16, 200), &rules).len(), 13);
    let wrong_clock = [written(0, 1, 999), written(0, 2, 2)];
    assert_eq!(expired(&wrong_clock, &wrong_clock[1], &rules), ["0-01"]);
}

#[test]
fn only_a_predecessor_that_has_ended_is_inherited() {
    use Relation::{Inherited, OtherCluster, OtherCopy, Own};
    let own = written(1, 9, 9);
    let mut writer = Writer {
        cluster: ClusterId::from_random(0),
        forks: Vec::new(),
    };
    writer.forks.push(Fork {
        state_at: Timestamp::default(),
        writer: ClusterId::from_random(1),
        at: hour(6),
        version: 5,
    });
    let mut all = vec![
        own.clone(),
        of_old_release(1),
        written(2, 9, 9),
        snapshot("b", 1, 1),
    ];
    let found = relations(&all, &writer, own.series);
    assert_eq!(found, [Own, Inherited, OtherCopy, OtherCluster]);
    let may_remove = |index: usize| check_removal(&all, &found, &[all[index].id.clone()]).is_ok();
    assert_eq!([0, 1, 2, 3].map(may_remove), [false, true, true, false]);
    assert!(check_removal(&all[1..], &found[1..], &[]).is_err());
    all.push(written(0, 7, 7));
    assert_eq!(relations(&all, &writer, own.series)[1], OtherCopy);
}
