//! Neither another checkout nor an edit of the file loses or hides data.

use super::*;
use crate::project::directory::{Inventory, Names};

fn counted(number: u8, checkout: u64, files: usize, untracked: u32) -> Version {
    Version {
        inventory: Some(Inventory {
            checkout,
            files,
            untracked: Names::of(&(1..=untracked).collect()),
            is_file: false,
        }),
        ..version(number)
    }
}

#[test]
fn checkout_deletes_only_what_it_has_shipped_or_git_tracks() {
    let (full, empty) = (counted(1, 1, 3, 1), counted(1, 1, 0, 0));
    for (is_writable, deployed, local, expected) in [
        (true, full, version(0), Some(1)),
        (true, full, counted(2, 1, 0, 0), Some(1)),
        (true, version(1), counted(2, 1, 0, 0), Some(1)),
        (true, empty, counted(2, 1, 0, 0), Some(2)),
        (true, full, counted(2, 1, 2, 0), Some(2)),
        (true, full, counted(2, 2, 2, 0), None),
        (true, full, counted(2, 2, 2, 1), Some(2)),
        (true, full, counted(2, 2, 9, 0), None),
        (true, full, counted(2, 2, 9, 2), Some(2)),
        (true, counted(1, 1, 20, 20), counted(2, 2, 30, 20), Some(2)),
        (true, counted(1, 1, 20, 20), counted(2, 2, 30, 19), None),
        (false, full, version(0), Some(1)),
        (false, full, counted(2, 2, 0, 0), Some(1)),
        (false, full, counted(2, 1, 0, 0), Some(2)),
    ] {
        let directory = Directory {
            is_writable,
            ..Directory::at("/p/d".into())
        };
        let running = directory.decide(&Facts {
            local: Ok((deployed, false)),
            ..facts(1)
        });
        let is_empty = local.inventory.unwrap_or_default().files == 0;
        let names = match local.inventory.unwrap_or_default().untracked {
            Names::Few(hashes) => hashes.into(),
            Names::Many(_) => [1].into(),
        };
        let decided = directory.decide(&Facts {
            local: Ok((local, is_empty)),
            names,
            running: running.ok().map(|decision| decision.shipment),
            ..facts(1)
        });
        assert_eq!(
            decided
                .ok()
                .map(|decision| decision.shipment.version.archive.0[0]),
            expected,
            "{local:?}"
        );
    }
}

/// The refusals if a project in which `db` has written to `./data` gets these services.
fn refusals(services: &Value, moved: &Value, undefined: &[&str]) -> String {
    let spec = translate(&json!({"db": mounts(&["./data"])}))
        .unwrap()
        .remove("p_db")
        .unwrap();
    let mount = &spec.task_template.container_spec.mounts[0];
    let volumes = &[NodeVolume {
        name: mount.source.clone(),
        labels: mount.volume_options.labels.clone(),
        ..NodeVolume::default()
    }];
    let down = (
        BTreeMap::new(),
        [("db".to_owned(), vec![mount.clone()])].into(),
    );
    let up = ([("db".to_owned(), spec)].into(), FormerMounts::new());
    let undefined = undefined.iter().map(ToString::to_string).collect();
    let [up, down] = [&up, &down].map(|(deployed, removed)| {
        let mut project = project(services, &json!({"moved": moved})).unwrap();
        let found = Surroundings {
            find: &|_| Local::Directory,
            deployed,
            removed,
            volumes,
        };
        project.nest(&found).unwrap();
        let all = project.select(&[], true).unwrap();
        String::from_iter(project.abandoned(&all, (deployed, removed), (&undefined, true), volumes))
    });
    assert_eq!(up, down);
    up
}

#[test]
fn written_directory_does_not_give_way_to_a_new_place() {
    for (sources, moved, is_refused) in [
        (&["/p/data"][..], json!({}), true),
        (&["/p/data"], json!({"/p/data": "/p/data"}), false),
        (&["a"], json!({}), true),
        (&["a"], json!({"a": "a"}), false),
        (&["./c"], json!({"./c": "./typo"}), true),
        (&["./c"], json!({"./c": "./b", "./b": "./data"}), false),
        (
            &["./c"],
            json!({"./c": "./b", "./b": "./a", "./a": "./b"}),
            true,
        ),
        (&["/dev", "./c"], json!({}), true),
        (&["/dev", "./c"], json!({"./c": "./c"}), false),
        (&["/dev", "./c:ro", "a"], json!({}), false),
        (&["./data", "./c"], json!({}), false),
    ] {
        let found = refusals(&json!({"db": mounts(sources)}), &moved, &[]);
        assert_eq!(!found.is_empty(), is_refused, "{sources:?} {moved}");
    }
    let renamed = json!({"pg": mounts(&["/dev", "./c"])});
    assert!(refusals(&renamed, &json!({}), &["db"]).contains("{./c: ./data}"));
    // `db` is in another profile.
    assert_eq!(refusals(&renamed, &json!({}), &[]), "");
}
