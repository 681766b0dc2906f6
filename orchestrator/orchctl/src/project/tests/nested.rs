//! Paths inside other mounted directories.

use super::*;

const OVERLAY: &str = "./app:/0 ./app/v1.2:/0/v1.2 | ./app/v1.2:/0";
const SUBPATH: &str = "./app:/0 | ./app[v1.2]:/0";
const SEPARATE: &str = "./app:/0 | ./app/v1.2:/0";

/// Service `a` mounts `./app`, and `b` a path inside it.
struct Case {
    project: Project,
    /// What the outer and the inner path are on this machine.
    local: [Local; 2],
    deployed: BTreeMap<String, ServiceSpec>,
    removed: FormerMounts,
    volumes: Vec<NodeVolume>,
}

impl Case {
    fn new(mode: &str, extension: &Value) -> Self {
        let mut inner = mounts(&[&format!("./app/v1.2{mode}")]);
        inner["volumes"][0]["bind"] = json!({});
        Self {
            project: project(&json!({"a": mounts(&["./app"]), "b": inner}), extension).unwrap(),
            local: [Local::Directory; 2],
            deployed: BTreeMap::new(),
            removed: FormerMounts::new(),
            volumes: Vec::new(),
        }
    }

    fn write(&mut self, key: &str, node: &str) {
        self.volumes.push(NodeVolume {
            name: self.project.volume_of(Path::new(key)),
            node: node.to_owned(),
            labels: [(DIRECTORY.to_owned(), format!("./{key}"))].into(),
            ..NodeVolume::default()
        });
    }

    /// Removes the services, which have written to all of their writable volumes.
    fn down(&mut self) {
        for spec in std::mem::take(&mut self.deployed).values() {
            let mounts = &spec.task_template.container_spec.mounts;
            self.removed
                .insert(spec.name.replace("p_", ""), mounts.clone());
            self.volumes.extend(mounts.iter().map(|mount| NodeVolume {
                name: mount.source.clone(),
                node: "n1".to_owned(),
                labels: mount.volume_options.labels.clone(),
                unchanged: mount.read_only,
                ..NodeVolume::default()
            }));
        }
    }

    /// Silences the nodes.
    fn cut(&mut self) {
        self.volumes.iter_mut().for_each(|copy| copy.labels.clear());
    }

    fn keep_only(&mut self, service: &str, path: &str) {
        let mut keys = mounts(&[path]);
        keys["volumes"][0]["bind"] = json!({});
        self.project = project(&json!({service: keys}), &json!({})).unwrap();
    }

    /// Gives `b` another path after `down`, and returns the refusals.
    fn rename(&mut self, path: &str, extension: &Value) -> String {
        let services = json!({"a": mounts(&["./app"]), "b": mounts(&[path])});
        self.project = project(&services, extension).unwrap();
        let (all, before) = (
            self.project.select(&[], true).unwrap(),
            (&self.deployed, &self.removed),
        );
        String::from_iter(self.nested().unwrap().swaps(&all, before, &self.volumes))
    }

    fn nested(&self) -> Result<Project> {
        let mut project = self.project.clone();
        project.nest(&Surroundings {
            find: &|path| self.local[usize::from(path.ends_with("v1.2"))],
            deployed: &self.deployed,
            removed: &self.removed,
            volumes: &self.volumes,
        })?;
        Ok(project)
    }

    /// Returns the mounts of the services.
    fn up(&mut self) -> String {
        self.deployed = specs_of(&self.nested().unwrap()).unwrap();
        let services = self.deployed.values().map(|spec| {
            let mounts = spec
                .task_template
                .container_spec
                .mounts
                .iter()
                .map(|mount| {
                    let (options, target) = (&mount.volume_options, &mount.target);
                    format!(
                        "{}[{}]:{target}",
                        options.labels[DIRECTORY], options.subpath
                    )
                });
            Vec::from_iter(mounts).join(" ").replace("[]", "")
        });
        Vec::from_iter(services).join(" | ")
    }
}

#[test]
fn inner_path_is_part_of_data_and_has_its_own_volume_among_files() {
    use Local::{Directory, Empty, File, Missing};
    let (plain, data) = (json!({}), json!({"data": "./app"}));
    let files = json!({"files": "./app/v1.2"});
    for (mode, extension, local, expected) in [
        ("", &plain, [Directory, Directory], OVERLAY),
        (":ro", &plain, [Directory, Empty], OVERLAY),
        ("", &plain, [Directory, Missing], OVERLAY),
        (":ro", &plain, [Directory, Missing], SUBPATH),
        ("", &plain, [Empty, Missing], SUBPATH),
        ("", &data, [Directory, Directory], SUBPATH),
        (":ro", &data, [Directory, File], SUBPATH),
        (":ro", &plain, [Directory, File], SEPARATE),
        (":ro", &files, [Directory, Directory], SEPARATE),
    ] {
        let mut case = Case {
            local,
            ..Case::new(mode, extension)
        };
        assert_eq!(case.up(), expected, "{mode} {extension} {local:?}");
        let group = |name: &str| case.deployed[name].labels.get("orch.placement.group");
        assert_eq!(group("p_a") == group("p_b"), expected != SEPARATE);
        case.down();
        assert_eq!(case.up(), expected, "{mode} {extension} {local:?}");
        // A node that does not respond changes nothing.
        case.cut();
        assert_eq!(case.up(), expected, "{mode} {extension} {local:?}");
    }
}

#[test]
fn existing_outer_volume_gets_no_new_mount() {
    for (mode, written, expected) in [
        ("", &["app"][..], SUBPATH),
        ("", &["app/v1.2"], OVERLAY),
        ("", &["app", "app/v1.2"], SEPARATE),
        (":ro", &["app"], SEPARATE),
    ] {
        for only_metadata_changed in [false, true] {
            let mut case = Case::new(mode, &json!({}));
            written.iter().for_each(|key| case.write(key, "n1"));
            case.volumes[0].only_metadata_changed = only_metadata_changed;
            assert_eq!(case.up(), expected, "{mode} {written:?}");
            assert_eq!(
                case.nested().unwrap().warnings.is_empty(),
                expected != SEPARATE
            );
        }
    }
}

#[test]
fn running_service_that_has_not_written_yet_gets_no_new_mount() {
    let mut case = Case::new("", &json!({}));
    let both = case.project.clone();
    case.keep_only("a", "./app");
    case.up();
    case.project = both;
    assert_eq!(case.up(), SUBPATH);
}

#[test]
fn silent_node_is_refused_after_down() {
    for extension in [json!({}), json!({"data": "./app"})] {
        let mut case = Case::new("", &extension);
        let is_overlay = case.up() == OVERLAY;
        case.down();
        case.cut();
        assert!(case.nested().unwrap_err().to_string().contains("node n1"));
        case.keep_only("a", "./app");
        assert_eq!(case.nested().is_err(), is_overlay);
        case.keep_only("b", "./app/v1.2");
        assert_eq!(case.nested().is_err(), !is_overlay);
    }
}

#[test]
fn inner_path_stays_in_the_outer_volume_when_its_service_is_gone() {
    let mut case = Case::new("", &json!({}));
    case.local = [Local::Missing; 2];
    case.up();
    case.keep_only("b", "./app/v1.2");
    assert_eq!(case.up(), "./app[v1.2]:/0");
    case.down();
    assert_eq!(case.up(), "./app[v1.2]:/0");

    case.keep_only("b", "./new");
    let deployed = [("b".to_owned(), case.deployed["p_b"].clone())].into();
    let swaps = case.project.swaps(
        &["b".to_owned()].into(),
        (&deployed, &case.removed),
        &case.volumes,
    );
    let refusal = swaps.first().unwrap();
    assert!(refusal.contains("{./new: ./app/v1.2}"));
}

#[test]
fn written_outer_files_need_a_choice() {
    let mut case = Case::new("", &json!({"files": "./app"}));
    case.write("app", "n1");
    assert!(case.nested().is_err());
    let chosen = json!({"files": "./app", "moved": {"./app/v1.2": "./app/v1.2"}});
    case.project = Case::new("", &chosen).project;
    assert_eq!(case.up(), SEPARATE);
}

#[test]
fn outer_mount_keeps_the_inner_data_when_its_service_is_gone() {
    let mut case = Case::new("", &json!({}));
    case.write("app/v1.2", "n1");
    case.write("other", "n1");
    case.project = project(&json!({"a": mounts(&["./app"])}), &json!({})).unwrap();
    assert_eq!(case.up(), "./app:/0 ./app/v1.2:/0/v1.2");
}

#[test]
fn symbolic_link_shares_the_volume_that_has_data() {
    for (written, expected) in [
        (&[][..], "./app:/0 | ./app:/0"),
        (&["link"], "./link:/0 | ./link:/0"),
        (&["app", "link"], "./app:/0 | ./link:/0"),
    ] {
        let mut case = Case::new("", &json!({}));
        let services = json!({"a": mounts(&["./app"]), "b": mounts(&["./link"])});
        case.project = project(&services, &json!({})).unwrap();
        written.iter().for_each(|key| case.write(key, "n1"));
        case.project
            .unify_links(&|_| Some("/p/app".into()), &case.volumes);
        assert_eq!(case.up(), expected);
    }
}

#[test]
fn rename_after_down_is_refused_until_moved_leads_to_the_data() {
    let (plain, data) = (json!({}), json!({"data": "./app"}));
    let renamed = "./app:/0 ./app/v1.2:/0/new | ./app/v1.2:/0";
    for (extension, old, new, expected) in [
        (&data, "./app/v1.2", "./new", SUBPATH),
        (&data, "./old", "./app/v1.2", "./app:/0 | ./old:/0"),
        (&plain, "./app/v1.2", "./new", SEPARATE),
        (&plain, "./app/v1.2", "./app/new", renamed),
    ] {
        let (mut case, mut extension) = (Case::new("", extension), extension.clone());
        case.rename(old, &extension);
        case.up();
        case.down();
        assert_eq!(case.rename(old, &extension), "");
        assert_eq!(case.nested().unwrap().warnings, [""; 0]);
        let refusal = case.rename(new, &extension);
        assert!(
            refusal.contains(&format!("{{{new}: {old}}}")),
            "{new}: {refusal}"
        );
        for former in [new, old] {
            extension["moved"] = json!({new: former});
            assert_eq!(case.rename(new, &extension), "");
        }
        assert_eq!([case.up(), case.up()], [expected; 2]);
        // Each service has the same mounts without the other one.
        case.down();
        for ((name, path), expected) in [("a", "./app"), ("b", new)]
            .into_iter()
            .zip(expected.split(" | "))
        {
            case.project = project(&json!({name: mounts(&[path])}), &extension).unwrap();
            assert_eq!(case.up(), expected, "{old} to {new}");
        }
    }
}

#[test]
fn former_path_that_is_still_mounted_is_refused() {
    let mut case = Case::new("", &json!({}));
    let services = json!({"a": mounts(&["./old", "./new"])});
    case.project = project(&services, &json!({"moved": {"./new": "./old"}})).unwrap();
    assert!(
        case.nested()
            .unwrap_err()
            .to_string()
            .contains("still mounted")
    );
}
