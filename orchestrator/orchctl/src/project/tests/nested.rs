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
            volumes: Vec::new(),
        }
    }

    fn write(&mut self, key: &str, node: &str, paths: Option<&[&str]>) {
        self.volumes.push(NodeVolume {
            name: self.project.volume_of(Path::new(key)),
            node: node.to_owned(),
            labels: [(DIRECTORY.to_owned(), format!("./{key}"))].into(),
            written_paths: paths.map(|paths| paths.iter().map(ToString::to_string).collect()),
            ..NodeVolume::default()
        });
    }

    /// Returns the mounts of the services.
    fn up(&mut self) -> String {
        let mut project = self.project.clone();
        project.recall_directories(&self.volumes);
        project.nest(&Surroundings {
            find: &|path| self.local[usize::from(path.ends_with("v1.2"))],
            deployed: &self.deployed,
            volumes: &self.volumes,
            is_below_level_5: false,
        });
        self.deployed = specs_of(&project).unwrap();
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
        // A node that does not respond changes nothing.
        case.write("app", "n1", None);
        assert_eq!(case.up(), expected, "{mode} {extension} {local:?}");
    }
}

#[test]
fn existing_volumes_are_joined_only_if_that_hides_no_write() {
    for (in_outer, inner_node, expected) in [
        (Some(&[][..]), Some("n1"), OVERLAY),
        (Some(&[]), Some("n2"), SEPARATE),
        (Some(&["v1.2"]), None, SUBPATH),
        (Some(&["v1.2"]), Some("n1"), SEPARATE),
        (None, Some("n1"), SEPARATE),
    ] {
        let mut case = Case::new("", &json!({}));
        case.write("app", "n1", in_outer);
        if let Some(node) = inner_node {
            case.write("app/v1.2", node, None);
        }
        assert_eq!(case.up(), expected, "{in_outer:?} {inner_node:?}");
    }
}

#[test]
fn outer_mount_keeps_the_inner_data_when_its_service_is_gone() {
    let mut case = Case::new("", &json!({}));
    case.write("app/v1.2", "n1", None);
    case.write("other", "n1", None);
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
        written.iter().for_each(|key| case.write(key, "n1", None));
        case.project
            .unify_links(&|_| Some("/p/app".into()), &case.volumes);
        assert_eq!(case.up(), expected);
    }
}
