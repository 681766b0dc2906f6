//! Ports, names and load balancers that would lead around a login.

use super::*;
use crate::objects::Service;
use crate::objects::net::Protocol;
use crate::objects::options::http::{BALANCER, BALANCER_PROTOCOL};
use crate::objects::service::{PortConfig, PublishMode};

const LIST: &str = "orch.http.80.middlewares";
const LOGIN: [(&str, &str); 1] = [("users", "ann:$1$hash")];

impl Scene {
    fn define(&mut self, name: &str, kind: &str, options: &[(&str, &str)]) -> Result<(), String> {
        let options = options
            .iter()
            .map(|(key, value)| (key.to_string(), value.to_string()));
        self.run(Command::Http(HttpCommand::SetMiddleware {
            name: name.to_owned(),
            middleware: Middleware::parse(kind, &options.collect()).unwrap(),
        }))
    }
}

fn published(labels: &[(&str, &str)]) -> ServiceSpec {
    let mut web = with_labels(spec("web", labels), &[(HOSTS, "a.test"), (LIST, "first")]);
    web.endpoint.ports.push(PortConfig {
        name: String::new(),
        protocol: Protocol::Tcp,
        target: 80,
        published: Some(8080),
        mode: PublishMode::Ingress,
    });
    web
}

#[test]
fn guarded_port_is_published_only_to_named_clients_whichever_comes_first() {
    let mut scene = Scene::new();
    scene.define("first", "compress", &[]).unwrap();
    scene.run(create(published(&[]))).unwrap();
    let refusal = scene.define("first", "basicAuth", &LOGIN).unwrap_err();
    assert!(refusal.contains("skip the middleware first"), "{refusal}");
    scene.remove("web");
    scene.define("first", "basicAuth", &LOGIN).unwrap();
    assert_eq!(scene.run(create(published(&[]))), Err(refusal));
    let allowlist = ("orch.endpoint.publish.80/tcp.allow", "192.0.2.0/24");
    scene.run(create(published(&[allowlist]))).unwrap();
}

#[test]
fn old_bypass_blocks_deployments_but_no_other_change() {
    let mut scene = Scene::new();
    scene.define("first", "basicAuth", &LOGIN).unwrap();
    let id = scene.bench.create(spec("web", &[]));
    let old = Service {
        spec: published(&[]),
        ..scene.bench.service(&id)
    };
    scene.bench.change(|tx| tx.put(old));
    assert!(control::check_service(&scene.bench.state, &published(&[])).is_err());
    let stop = |spec: &mut ServiceSpec| spec.mode = service_spec("web", 0).mode;
    scene.bench.update(&id, stop).unwrap();
}

#[test]
fn guarded_path_is_listed_for_every_name_that_serves_it() {
    for (open, guarded, leak) in [
        ("a.test, b.test", "a.test/admin", Some("b.test/admin")),
        ("*.a.test, b.a.test", "*.a.test/x", Some("b.a.test/x")),
        ("b.test/v1", "a.test/v1/admin", Some("b.test/v1/admin")),
        ("a.test, b.test", "a.test/admin, b.test/admin", None),
        ("a.test, b.test, b.test/admin", "a.test/admin", None),
        ("a.test, b.test/api", "a.test/admin", None),
        ("a.test", "admin.a.test", None),
    ] {
        let mut scene = Scene::new();
        scene.define("login", "basicAuth", &LOGIN).unwrap();
        let labels = [
            (HOSTS, open),
            ("orch.http.80.admin.hosts", guarded),
            ("orch.http.80.admin.middlewares", "login"),
        ];
        let refusal = scene.run(create(spec("web", &labels))).err();
        assert_eq!(refusal.is_some(), leak.is_some(), "{open}: {refusal:?}");
        if let Some((refusal, leak)) = refusal.zip(leak) {
            let remedy = format!("add {leak} to orch.http.80.admin.hosts");
            assert!(refusal.contains(&remedy), "{refusal}");
        }
    }
}

#[test]
fn balancer_needs_its_protocol_and_with_headers_a_decision_of_each_login_server() {
    let mut scene = Scene::new();
    let address = ("address", "http://auth");
    scene.define("sso", "forwardAuth", &[address]).unwrap();
    let proxy = scene.bench.state.service_by_name("proxy").unwrap();
    let id = proxy.id.clone();
    let set = |scene: &mut Scene, protocol: Option<&str>| {
        let updated = scene.bench.update(&id, |spec| {
            let labels = &mut spec.task.container.labels;
            labels.insert(BALANCER.to_owned(), "192.0.2.1".to_owned());
            labels.extend(protocol.map(|it| (BALANCER_PROTOCOL.to_owned(), it.to_owned())));
        });
        updated.err().map(|it| it.to_string()).unwrap_or_default()
    };
    assert!(set(&mut scene, None).contains("--balancer-protocol"));
    assert_eq!(set(&mut scene, Some("proxy")), "");
    assert!(set(&mut scene, Some("headers")).contains("middleware sso"));
    let decided = [address, ("trustForwardHeader", "false")];
    scene.define("sso", "forwardAuth", &decided).unwrap();
    assert_eq!(set(&mut scene, Some("headers")), "");
    let refusal = scene.define("sso", "forwardAuth", &[address]).unwrap_err();
    assert!(refusal.contains("trustForwardHeader=true"), "{refusal}");
}
