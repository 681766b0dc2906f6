//! `run --volume` never copies from a directory that may have a service's data.

use super::*;
use crate::project::one_off::{Sharing, Usage};

#[test]
fn given_directory_is_private_or_files_only_if_no_service_can_have_data_there() {
    use Sharing::{Data, EarlierRuns, Files, Private};
    for (own, stated, given, usage, expected) in [
        ("./other", None, "./d:/x", Usage::None, Some(Private)),
        ("./other", None, "./d:/x:ro", Usage::None, None),
        // A service of another profile has used it.
        ("./other", None, "./d:/x", Usage::Services, Some(Data)),
        (
            "./other",
            None,
            "./d:/x",
            Usage::OneOffCommands,
            Some(EarlierRuns),
        ),
        ("./d", None, "./d:/x", Usage::None, Some(Data)),
        ("./d", None, "/p/d:/x", Usage::None, Some(Data)),
        ("./d:ro", None, "./d:/x", Usage::None, Some(Files)),
        ("./d:ro", Some("data"), "./d:/x", Usage::None, Some(Data)),
        ("./d", Some("files"), "./d:/x", Usage::None, Some(Files)),
        ("./d", Some("data"), "./d/inner:/x", Usage::None, Some(Data)),
    ] {
        let stated = stated.map_or(json!({}), |list| json!({list: ["./d"]}));
        let mut project = project(&json!({"db": mounts(&[own]), "tool": {}}), &stated).unwrap();
        project.mount("tool", given, Path::new("/p")).unwrap();
        let found = Surroundings {
            find: &|_| Local::Directory,
            deployed: &BTreeMap::new(),
            removed: &FormerMounts::new(),
            volumes: &[],
        };
        project.nest(&found).unwrap();
        project.make_given_private("-run-1", &|_| usage);
        let directories = project.directories.iter();
        let shipments = directories.map(|(key, of)| (key.clone(), of.ship(&facts(), version(1))));
        let directory = project
            .writable_directories("tool", &shipments.collect(), true)
            .pop();
        assert_eq!(
            directory.as_ref().map(|found| found.sharing),
            expected,
            "{own} {given}"
        );
        let is_renamed = directory.is_some_and(|found| found.volume.ends_with("-run-1"));
        assert_eq!(is_renamed, expected == Some(Sharing::Private));
    }
}

#[test]
fn host_path_of_a_one_off_command_constrains_no_other_service() {
    let mut project = project(
        &json!({"db": mounts(&["a"]), "tool": mounts(&["a"])}),
        &json!({}),
    )
    .unwrap();
    project
        .mount("tool", "/srv/saved:/saved", Path::new("/p"))
        .unwrap();
    let specs = specs_of(&project).unwrap();
    let constraints = |name: &str| specs[name].task_template.placement.constraints.concat();
    assert_eq!(
        [constraints("p_tool"), constraints("p_db")],
        ["node.id==n", ""]
    );

    let on = |node: &str| NodeVolume {
        name: "p_a".to_owned(),
        node: node.to_owned(),
        ..NodeVolume::default()
    };
    let is_away =
        |node| data_away_from("n", &specs["p_tool"], specs.values(), &[on(node)]).is_some();
    assert!(is_away("other") && !is_away("n"));
}

#[test]
fn absolute_path_inside_the_working_directory_can_be_copied_unless_a_service_has_it_from_its_node()
{
    let project = project(&json!({"db": mounts(&["/p/data"])}), &json!({})).unwrap();
    for (given, base, expected) in [
        ("/p/saved:/x:ro", "/p", Some("./saved:/x:ro")),
        ("/p/sub:/x", "/p/sub", Some("./:/x")),
        ("/p/data/inner:/x", "/p", None),
        ("/p/../etc:/x", "/p", None),
        ("/srv:/x", "/", None),
        ("named:/x", "/p", None),
    ] {
        let relative = project.relative_volume(given, Path::new(base));
        assert_eq!(relative.as_deref(), expected, "{given}");
    }
}

#[test]
fn given_host_path_is_found_also_beside_one_of_the_service() {
    let mut project = project(&json!({"db": mounts(&["/srv/own"])}), &json!({})).unwrap();
    project
        .mount("db", "/srv/saved:/saved", Path::new("/p"))
        .unwrap();
    let plan = Plan::default();
    assert_eq!(
        project.given_host_paths("db", &plan),
        [Path::new("/srv/saved")]
    );
    assert!(project.needs_host_itself("db", &plan));
}
