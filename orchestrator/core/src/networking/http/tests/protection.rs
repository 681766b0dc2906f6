//! What the proxy knows about its clients, which paths are protected, and new keys.

use super::*;
use crate::networking::http::routes;
use crate::networking::network::{self, Frontend};
use crate::objects::NetworkSpec;
use crate::objects::http::settings::{AccountBinding, AcmeAccount};
use crate::objects::service::{PortConfig, PublishMode};

/// A proxy as 0.5.0 sets it up.
fn with_ipv4_only_proxy() -> Scene {
    let mut scene = Scene {
        bench: Bench::with_nodes(2),
        publication: Publication::default(),
    };
    let old = NetworkSpec {
        name: "orch-http".to_owned(),
        ..NetworkSpec::default()
    };
    scene.run(Command::Http(HttpCommand::Disable)).unwrap();
    let network = scene.bench.write(|tx| {
        let (id, mut settings) = (
            control::create_network(tx, old)?,
            tx.http().unwrap().clone(),
        );
        settings.network = Some(id.clone());
        tx.put(settings);
        Ok(id)
    });
    let mut proxy = on_network(spec("orch-http", &[]), &network.unwrap());
    proxy
        .task
        .container
        .labels
        .insert(PROXY.to_owned(), "true".to_owned());
    proxy.endpoint.ports.push(PortConfig {
        name: String::new(),
        protocol: network::Protocol::Tcp,
        target: 443,
        published: Some(443),
        mode: PublishMode::Ingress,
    });
    scene.run(create(proxy)).unwrap();
    scene
}

#[test]
fn ipv4_only_network_is_a_problem_until_enabling_and_new_tasks_repair_it() {
    let mut scene = with_ipv4_only_proxy();
    let ipv6_backend = |scene: &Scene| {
        let frontend = Frontend::Published {
            protocol: network::Protocol::Tcp,
            port: 443,
            address: network::Family::V6.unspecified(),
        };
        let common = network::common(&scene.bench.state);
        Vec::from_iter(
            common.frontends[&frontend]
                .backends
                .iter()
                .map(|backend| backend.address),
        )[0]
    };
    let gateway = scene.bench.state.proxy_gateway();
    for is_enabled_again in [false, true] {
        let state = &scene.bench.state;
        assert!(
            status::ipv6_problem(state)
                .unwrap()
                .contains("Run \"orchctl http enable")
        );
        assert_eq!(status::needs_new_tasks(state), is_enabled_again);
        assert!(ipv6_backend(&scene).is_ipv4());
        scene.run(enable("ca")).unwrap();
    }
    let id = scene
        .bench
        .state
        .service_by_name("orch-http")
        .unwrap()
        .id
        .clone();
    scene
        .bench
        .update(&id, |spec| spec.task.force_update = 1)
        .unwrap();
    scene.run(enable("ca")).unwrap();
    assert_eq!(status::ipv6_problem(&scene.bench.state), None);
    assert!(ipv6_backend(&scene).is_ipv6());
    assert_eq!(scene.bench.state.proxy_gateway(), gateway);
}

#[test]
fn only_a_name_with_a_guard_and_a_path_refuses_other_spellings() {
    let mut scene = Scene::new();
    let options = [("users", "ann:$1$hash"), ("headerField", "X-Who")];
    let options = BTreeMap::from(options.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let command = HttpCommand::SetMiddleware {
        name: "login".to_owned(),
        middleware: Middleware::parse("basicAuth", &options).unwrap(),
    };
    scene.run(Command::Http(command)).unwrap();
    let labels = [
        (HOSTS, "a.test, open.test/api"),
        ("orch.http.80.admin.hosts", "a.test/admin, closed.test"),
        ("orch.http.80.admin.middlewares", "login"),
    ];
    scene.run(create(spec("web", &labels))).unwrap();
    let routers = scene.http()["routers"].take();
    let names = routers.as_object().unwrap().keys();
    let guarded = names.filter_map(|name| name.strip_prefix("orch-encoded-slash-"));
    assert_eq!(Vec::from_iter(guarded), ["a.test"]);
    let rule = routers["orch-encoded-slash-a.test"]["rule"]
        .as_str()
        .unwrap();
    assert!(
        rule.ends_with("&& !PathRegexp(`^(/admin)(/|$)`)))"),
        "{rule}"
    );
    assert_eq!(
        routers["route-a.test"]["middlewares"],
        json!(["orch-retry"])
    );
    assert_eq!(
        routers["route-a.test/admin"]["middlewares"],
        json!(["orch-strip-login", "login", "orch-retry"])
    );
    for (asked, found) in [
        ("A.test", Some("a.test")),
        ("https://a.test/admin/x?y", Some("a.test/admin")),
        ("open.test", Some("open.test/api")),
        ("other.test", None),
    ] {
        let route = routes::find(&scene.bench.state, asked);
        assert_eq!(
            route.map(|route| route.location.to_string()).as_deref(),
            found
        );
    }
}

#[test]
fn rotation_renews_at_once_and_a_new_binding_needs_a_new_account() {
    let mut scene = Scene::new();
    scene.route("web", "a.test").unwrap();
    scene.work(issued);
    let mut settings = scene.bench.state.http().unwrap().clone();
    settings.account = Some(AcmeAccount {
        url: "url".to_owned(),
        key: Content(Vec::new()),
        thumbprint: "old".to_owned(),
        email: String::new(),
    });
    let mut acme = settings.acme.clone().unwrap();
    acme.binding = Some(AccountBinding {
        id: "new".to_owned(),
        key: Content(Vec::new()),
    });
    let rotate = |account| HttpCommand::Rotate {
        account,
        authorities: false,
    };
    let bind = HttpCommand::Enable {
        acme: Some(acme),
        traefik_labels: false,
    };
    for (command, is_kept, is_retired) in [
        (rotate(false), true, false),
        (rotate(true), false, true),
        (bind, false, false),
    ] {
        let restored = scene.bench.write(|tx| {
            tx.put(settings.clone());
            Ok(())
        });
        restored.unwrap();
        scene.run(Command::Http(command)).unwrap();
        let stored = scene.bench.state.http().unwrap();
        assert_eq!(stored.account.is_some(), is_kept);
        assert_eq!(stored.retired_account.is_some(), is_retired);
        let (delay, job) = scene.next().unwrap();
        assert_eq!((delay, job.action), (Duration::ZERO, Action::Issue));
        assert_eq!(scene.served(), ["a.test"]);
    }
}
