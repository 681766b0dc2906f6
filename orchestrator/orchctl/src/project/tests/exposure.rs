//! Who reaches published ports where the files do not say it.

use orch_project::Names;

use super::*;

const PRIVATE: &str = "default-allow=private";
const UNTRANSLATED: &str = "translate-ipv6=false";

/// The spec of a service with one entry `[ADDRESS ]PUBLISHED:TARGET` for each of `ports`, as
/// orchctl 0.6.0 would have deployed it.
fn service(image: &str, ports: &[&str]) -> ServiceSpec {
    let ports = ports.iter().map(|&entry| {
        let (address, numbers) = entry.split_once(' ').unwrap_or(("", entry));
        let (published, target) = numbers.split_once(':').unwrap();
        let target: u16 = target.parse().unwrap();
        json!({"host_ip": address, "published": published, "target": target})
    });
    let services = json!({"db": {"image": image, "ports": Vec::from_iter(ports)}});
    translate(&services).unwrap().remove("p_db").unwrap()
}

struct Up {
    spec: ServiceSpec,
    notices: String,
    refusals: String,
}

fn up_with(mut spec: ServiceSpec, deployed: &[&ServiceSpec], internal: &Names) -> Up {
    let deployed = deployed.to_vec();
    let found = Exposure { deployed, internal }.apply_to(&mut spec);
    Up {
        spec,
        notices: found.notices.concat(),
        refusals: found.refusals.concat(),
    }
}

fn up(spec: ServiceSpec, deployed: &[&ServiceSpec]) -> Up {
    up_with(spec, deployed, &Names::new())
}

impl Up {
    fn has(&self, option: &str) -> bool {
        let mut labels = self.spec.labels.iter();
        labels.any(|(key, value)| format!("{key}={value}").ends_with(option))
    }
}

#[test]
fn new_port_of_a_store_is_private_unless_the_file_names_an_address_or_an_allowlist() {
    for (image, port, is_private) in [
        ("redis:7", "7000:7000", true),
        ("own-build", "15432:5432", true),
        ("nginx", "8080:80", false),
        ("redis:7", "0.0.0.0 6379:6379", false),
        ("redis:7", "127.0.0.1 6379:6379", false),
    ] {
        let first = up(service(image, &[port]), &[]);
        assert_eq!(first.has(PRIVATE), is_private, "{image} {port}");
        assert_eq!(first.notices.contains("\"0.0.0.0:"), is_private);
        let second = up(service(image, &[port]), &[&first.spec]);
        assert_eq!(second.spec, first.spec);
        assert_eq!(second.notices + &second.refusals, "");
    }
    let mut listed = service("redis:7", &["6379:6379"]);
    let label = "orch.endpoint.publish.6379/tcp.allow".to_owned();
    listed.labels.insert(label, "192.0.2.7".to_owned());
    assert!(!up(listed, &[]).has(PRIVATE));
}

#[test]
fn private_port_stays_so_with_an_unknown_image() {
    let first = up(service("redis:7", &["7000:7000"]), &[]);
    assert!(up(service("own-build", &["7000:7000"]), &[&first.spec]).has(PRIVATE));
}

#[test]
fn open_port_of_a_store_is_refused_until_the_file_says_which_is_meant() {
    let open = service("redis:7", &["6379:6379"]);
    let unchanged = up(open.clone(), &[&open]);
    assert!(unchanged.refusals.contains("\"0.0.0.0:6379:6379\""));
    assert_eq!(unchanged.spec, open);
    let chosen = up(service("redis:7", &["0.0.0.0 6379:6379"]), &[&open]);
    assert!(chosen.refusals.is_empty() && !chosen.has(PRIVATE));
    let withdrawn = up(open.clone(), &[&chosen.spec]);
    assert!(withdrawn.refusals.is_empty() && withdrawn.has(PRIVATE));

    let mixed = up(service("redis:7", &["0.0.0.0 1:6379", "2:6379"]), &[]);
    assert!(mixed.refusals.contains("\"127.0.0.1:2:6379\"") && mixed.has(PRIVATE));
}

#[test]
fn only_existing_ports_and_those_that_name_all_of_ipv6_are_translated() {
    let plain = service("nginx", &["8080:80"]);
    assert!(up(plain.clone(), &[]).has(UNTRANSLATED));
    assert!(up(service("nginx", &["0.0.0.0 8080:80"]), &[]).has(UNTRANSLATED));
    assert!(!up(plain.clone(), &[&plain]).has(UNTRANSLATED));
    assert!(up(service("nginx", &["8081:80"]), &[&plain]).has(UNTRANSLATED));
    let named = up(service("nginx", &["8080:80", ":: 8080:80"]), &[]);
    assert!(!named.has(UNTRANSLATED));
    assert!(up(plain, &[&named.spec]).has(UNTRANSLATED));
}

#[test]
fn service_with_only_internal_networks_publishes_nothing() {
    let spec = service("nginx", &["127.0.0.1 8080:80"]);
    let internal = Names::from([spec.task_template.networks[0].target.clone()]);
    let new = up_with(spec.clone(), &[], &internal);
    assert_eq!(new.spec.endpoint_spec.ports, []);
    assert!(!new.has("address=127.0.0.1") && new.notices.contains("internal"));

    let open = up_with(spec.clone(), &[&spec], &internal);
    assert!(open.spec == spec && open.refusals.contains("internal"));

    let mut both = spec;
    both.task_template.networks.push(Default::default());
    assert_eq!(up_with(both.clone(), &[], &internal).spec, both);
}
