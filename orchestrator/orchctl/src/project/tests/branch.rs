//! `--sleep-after` and `--ports`.

use orch_common::labels::sleep::{AFTER, DEPENDS_ON};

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
