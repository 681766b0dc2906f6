//! `--sleep-after` and `--ports`.

use orch_common::labels::sleep::{AFTER, DEPENDS_ON};
use orch_project::labels::FLAG;
use orch_project::record::Record;

use super::*;

type Specs = BTreeMap<String, ServiceSpec>;

fn up(sleep_after: Option<&str>, ports: Option<&str>, deployed: &Specs) -> Specs {
    let port = json!({"target": 80, "published": "8080", "host_ip": "127.0.0.1"});
    let services = json!({
        "web": {"ports": [port], "depends_on": {"my.db": {"condition": "service_started"}}},
        "my.db": {"deploy": {"labels": {AFTER: "1h"}}},
    });
    let mut project = project(&services, &json!({})).unwrap();
    project.set_branch_flags(sleep_after, ports, deployed);
    let specs = specs_of(&project).unwrap().into_iter();
    specs
        .map(|(name, spec)| (project.name_of(&name).to_owned(), spec))
        .collect()
}

#[test]
fn flags_stay_until_a_flag_removes_them() {
    let first = up(Some("20m"), Some("auto"), &Specs::new());
    assert_eq!(first["my.db"].labels[AFTER], "20m");
    assert_eq!(first["web"].labels[DEPENDS_ON], "my-db");
    assert_eq!(first["web"].endpoint_spec.ports[0].published_port, 0);
    assert_eq!(up(None, None, &first), first);

    let mut without_web = first.clone();
    without_web.remove("web");
    assert_eq!(up(None, None, &without_web), first);

    let off = up(Some("off"), Some("none"), &first);
    assert_eq!(off["web"].endpoint_spec.ports, []);
    let mut labels = off.values().flat_map(|spec| spec.labels.keys());
    assert!(!labels.any(|key| key.starts_with("orch.sleep") || key.starts_with("orch.endpoint")));
    assert_eq!(
        up(Some("file"), Some("file"), &off),
        up(None, None, &Specs::new())
    );
}

#[test]
fn stored_flags_reach_the_services_that_a_failed_command_has_not() {
    let (plain, wanted) = (
        up(None, None, &Specs::new()),
        up(Some("20m"), Some("auto"), &Specs::new()),
    );
    let project = project(&json!({"web": {}, "my.db": {}}), &json!({})).unwrap();
    for (deployed, accepted) in [
        (&plain, &wanted),
        (&wanted, &plain),
        (&Specs::new(), &wanted),
    ] {
        let mut record = Record::default();
        for (key, spec) in accepted {
            let mut flags = spec.labels.clone();
            flags.retain(|label, _| label.starts_with(FLAG));
            record.settings.insert(project.cluster_name(key), flags);
        }
        let flagged = project.with_stored_flags(deployed, &record);
        assert_eq!(&up(None, None, &flagged), accepted);
    }
}

#[test]
fn only_branches_are_warned_about_what_they_share() {
    let mut services = json!({"web": mounts(&["a", "/data", "/etc/ssl:ro"])});
    services["web"]["build"] = json!({});
    let shared = |ports| {
        let mut project = project(&services, &json!({})).unwrap();
        project.set_branch_flags(None, ports, &Specs::new());
        let warnings = project.check(&["web".to_owned()].into()).unwrap();
        Vec::from_iter(
            warnings
                .iter()
                .filter_map(|line| Some(line.split_once(": all branches")?.0.to_owned())),
        )
    };
    assert_eq!(shared(None), [""; 0]);
    assert_eq!(
        shared(Some("auto")),
        [
            "volumes.bound",
            "services.web.image",
            "services.web.volumes"
        ]
    );
}
