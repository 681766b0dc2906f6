//! Neither another checkout nor an edit of the file loses or hides data.

use super::*;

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
