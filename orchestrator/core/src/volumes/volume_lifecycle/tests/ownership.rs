//! The owner of a volume that was restored under another name.

use super::adoption::restore;
use super::backups::with_backups;
use crate::objects::Labels;
use crate::objects::disk::DiskVolume;
use crate::objects::ownership::{COPY_OF, has_inherited_labels, labels_of_copy};
use crate::objects::token::OWNER_LABELS;

fn labels() -> Labels {
    let keys = OWNER_LABELS.into_iter().chain(["team"]);
    keys.map(|key| (key.to_owned(), "main".to_owned()))
        .collect()
}

#[test]
fn copy_loses_its_owner_only_under_another_name() {
    assert_eq!(labels_of_copy(labels(), "main_data", "main_data"), labels());
    let copied = labels_of_copy(labels(), "main_data", "keepsafe");
    assert_eq!(Vec::from_iter(copied.keys()), [COPY_OF, "team"]);
}

#[test]
fn labels_count_as_inherited_only_after_a_restore_under_a_foreign_name() {
    let (mut bench, _) = with_backups(&[]);
    let created = bench.on_disk();
    restore(&mut bench);
    for (name, copy, expected) in [
        ("br_data", bench.on_disk(), true),
        ("main_data", bench.on_disk(), false),
        ("br_data", created, false),
    ] {
        let disk = DiskVolume {
            copies: vec![copy],
            has_unmarked_data: false,
        };
        assert_eq!(has_inherited_labels(name, &labels(), &disk), expected);
    }
}
