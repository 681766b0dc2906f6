//! A member with a long log.

use super::*;

#[test]
fn long_log_is_applied_in_pieces() {
    const ENTRIES: u64 = 8;
    let disk = Disk::founded(&[1]);
    let mut entries: Vec<Entry> = (2..2 + ENTRIES)
        .map(|index| Entry {
            index,
            term: 1,
            data: vec![0; 400 << 10].into(),
            ..Entry::default()
        })
        .collect();
    let last = entries.last().map(|entry| entry.index).unwrap();
    let hard_state = HardState {
        term: 1,
        commit: last,
        ..HardState::default()
    };
    disk.write(Batch {
        entries: std::mem::take(&mut entries),
        hard_state: Some(hard_state),
        ..Batch::default()
    });
    let settings = Settings {
        id: 1,
        applied: 1,
        committed: None,
    };
    let mut member = Member::start(disk, settings, Entropy::from_seed(1)).unwrap();
    let mut pieces = Vec::new();
    while let Some(effects) = member.poll().unwrap() {
        pieces.push(effects.apply.len());
    }
    // Raft returns up to 1 MiB before and after each step.
    assert_eq!(pieces, [4, 4]);
    assert_eq!(member.applied().index, last);
}
