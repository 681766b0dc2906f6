//! Tests of the permissions of secrets and configs, of seccomp profiles, and of links.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use orch_api_types::FileTarget;

use super::*;

const USER: &str = "4294967295";

fn with_key(entry: &Value) -> Project {
    let services = json!({"a": {"secrets": [entry], "configs": [{"source": "script"}]}});
    project(&services, &json!({})).unwrap()
}

fn files(project: &Project) -> [FileTarget; 2] {
    let spec = specs_of(project).unwrap().remove("p_a").unwrap();
    let container = spec.task_template.container_spec;
    [container.secrets, container.configs].map(|mut files| files.remove(0).file.unwrap())
}

#[test]
fn file_of_the_checkouts_owner_keeps_its_mode_and_belongs_to_the_containers_user() {
    let checkout = tempfile::tempdir().unwrap();
    let key = checkout.path().join("key");
    fs::write(&key, "").unwrap();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o4640)).unwrap();
    assert_eq!(ConfigFile::at(&key, checkout.path()), own_file(0o640));

    let [key, _] = files(&with_key(&json!({"source": "key"})));
    assert_eq!((key.mode, &*key.uid, &*key.gid), (Some(0o600), USER, USER));
    let [key, _] = files(&with_key(&json!({"source": "key", "uid": "70"})));
    assert_eq!((key.mode, &*key.uid), (Some(0o600), "70"));
}

#[test]
fn deployed_secret_keeps_its_permissions_until_the_compose_file_states_others() {
    let earlier = json!({"source": "key", "mode": "0444", "uid": "0", "gid": "0"});
    let mut spec = specs_of(&with_key(&earlier))
        .unwrap()
        .remove("p_a")
        .unwrap();
    let config = &mut spec.task_template.container_spec.configs[0];
    config.file.as_mut().unwrap().mode = Some(0o444);
    let deployed = BTreeMap::from([("a".to_owned(), spec)]);
    for (entry, mode) in [
        (json!({"source": "key"}), 0o444),
        (json!({"source": "key", "mode": "0400"}), 0o400),
    ] {
        let mut project = with_key(&entry);
        project.keep_permissions(&deployed);
        let [key, script] = files(&project);
        assert_eq!((key.mode, &*key.uid, &*key.gid), (Some(mode), "0", "0"));
        assert_eq!(script.mode, Some(0o755), "it has become executable");
    }
}

#[test]
fn seccomp_profile_is_relative_to_the_project() {
    let options = ["seccomp:./p.json", "seccomp=/q.json", "seccomp=unconfined"];
    let mut project = project(&json!({"a": {"security_opt": options}}), &json!({})).unwrap();
    project.resolve_profiles(Path::new("/p"));
    assert_eq!(
        project.services["a"].keys["security_opt"],
        json!([
            "seccomp=/p/./p.json",
            "seccomp=/q.json",
            "seccomp=unconfined"
        ])
    );
}

#[test]
fn link_belongs_to_the_service_that_declares_it() {
    let services = json!({"testdb": {}, "tests": {"links": ["testdb:db", "testdb"]}});
    let specs = translate(&services).unwrap();
    let network = |name: &str| &specs[name].task_template.networks[0];
    assert!(!network("p_testdb").aliases.contains(&"db".to_owned()));
    assert_eq!(network("p_tests").driver_opts["orch.links"], "p_testdb:db");
}
