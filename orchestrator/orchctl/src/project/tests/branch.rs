//! `--sleep-after` and `--ports`.

use orch_common::labels::sleep::{AFTER, DEPENDS_ON};
use orch_project::record::Record;

use super::*;
use crate::project::remembered::StoredFlags;

/// The specs by key, and the record after their deployment.
#[derive(Debug, Default, PartialEq)]
struct Deployed {
    specs: BTreeMap<String, ServiceSpec>,
    record: Record,
}

fn up(sleep_after: Option<&str>, ports: Option<&str>, record: &Record) -> Deployed {
    let port = json!({"target": 80, "published": "8080", "host_ip": "127.0.0.1"});
    let services = json!({
        "web": {"ports": [port], "depends_on": {"my.db": {"condition": "service_started"}}},
        "my.db": {"deploy": {"labels": {AFTER: "1h"}}},
        "shipper": {"deploy": {"mode": "global"}},
    });
    let mut project = project(&services, &json!({})).unwrap();
    project.set_branch_flags(sleep_after, ports, &project.stored_flags(record));
    let mut deployed = Deployed::default();
    deployed.record.settings = project.settings();
    for (name, spec) in specs_of(&project).unwrap() {
        deployed
            .specs
            .insert(project.name_of(&name).to_owned(), spec);
    }
    deployed
}

#[test]
fn flags_stay_in_the_record_until_a_flag_removes_them() {
    let first = up(Some("20m"), Some("auto"), &Record::default());
    assert_eq!(first.specs["my.db"].labels[AFTER], "20m");
    assert!(!first.specs["shipper"].labels.contains_key(AFTER));
    assert_eq!(first.specs["web"].labels[DEPENDS_ON], "my-db");
    assert_eq!(first.specs["web"].endpoint_spec.ports[0].published_port, 0);
    assert_eq!(up(None, None, &first.record), first);

    let mut without_web = first.record.clone();
    without_web.settings.remove("p_web").unwrap();
    assert_eq!(up(None, None, &without_web), first);

    let off = up(Some("off"), Some("none"), &first.record);
    assert_eq!(off.specs["web"].endpoint_spec.ports, []);
    let mut labels = off.specs.values().flat_map(|spec| spec.labels.keys());
    assert!(!labels.any(|key| key.starts_with("orch.sleep") || key.starts_with("orch.endpoint")));
    assert_eq!(
        up(Some("file"), Some("file"), &off.record),
        up(None, None, &Record::default())
    );
}

#[test]
fn only_a_branch_must_not_build_an_image_of_others() {
    let services = json!({"web": {"build": {}, "image": "site:1"}, "db": {}});
    for (ports, expected) in [(None, &[][..]), (Some("auto"), &["site:1"])] {
        let mut project = project(&services, &json!({})).unwrap();
        project.set_branch_flags(None, ports, &StoredFlags::new());
        assert_eq!(
            Vec::from_iter(project.common_images().into_keys()),
            expected
        );
    }
}
