//! Routes and certificates, from commands to what nodes get.

mod bypasses;
mod certificates;
mod protection;
mod visitors;

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use super::certificates::Upkeep;
use super::proxy::ProxyConfig;
use super::renewal::{self, Action, Job, Progress, Setback};
use super::{status, traefik};
use crate::base::time::Timestamp;
use crate::cluster::consensus::Group;
use crate::cluster::dispatch::{Publication, assignment};
use crate::control::{self, Actor, Command, HttpCommand};
use crate::objects::http::certificate::{Issuer, KeyPair, Leaf, Order};
use crate::objects::http::middleware::Middleware;
use crate::objects::http::settings::AcmeSettings;
use crate::objects::options::http::PROXY;
use crate::objects::token::{Role, STACK};
use crate::objects::{Content, ServiceSpec};
use crate::testing::fixture::{Bench, network_spec, on_network, service_spec, with_labels};

const HOSTS: &str = "orch.http.80.hosts";
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(86_400);

/// Two nodes, and a proxy on one of them.
struct Scene {
    bench: Bench,
    publication: Publication,
}

fn spec(name: &str, labels: &[(&str, &str)]) -> ServiceSpec {
    let stack = name.split_once('_').map(|(stack, _)| (STACK, stack));
    with_labels(
        service_spec(name, 1),
        &Vec::from_iter(labels.iter().copied().chain(stack)),
    )
}

fn create(spec: ServiceSpec) -> Command {
    Command::CreateService {
        spec: Box::new(spec),
        credentials: None,
    }
}

fn enable(directory: &str) -> Command {
    let acme = AcmeSettings {
        directory: directory.to_owned(),
        email: "ops@example.com".to_owned(),
        roots: String::new(),
        binding: None,
    };
    Command::Http(HttpCommand::Enable {
        acme: Some(acme),
        traefik_labels: true,
    })
}

impl Scene {
    fn new() -> Self {
        let mut scene = Self {
            bench: Bench::with_nodes(2),
            publication: Publication::default(),
        };
        scene.run(enable("staging")).unwrap();
        let mut proxy = on_network(
            spec("proxy", &[]),
            &scene.bench.state.proxy_network().unwrap().id,
        );
        assert!(
            scene
                .run(create(proxy.clone()))
                .unwrap_err()
                .contains("is only for")
        );
        proxy
            .task
            .container
            .labels
            .insert(PROXY.to_owned(), "true".to_owned());
        scene.run(create(proxy)).unwrap();
        scene
    }

    /// Also checks that following the changes gives the same as computing everything.
    fn run(&mut self, command: Command) -> Result<(), String> {
        let result = self
            .bench
            .write(|tx| control::run(tx, command, &Group::default()));
        self.bench.step();
        self.bench.simulate_nodes();
        self.tidy();
        let state = &self.bench.state;
        self.publication.follow(state).unwrap();
        for node in state.nodes() {
            let followed = self.publication.assignment(&node.id).unwrap();
            assert!(followed.same_content(&assignment(state, &node.id).unwrap()));
            let has_proxy = followed
                .tasks
                .iter()
                .any(|task| task.spec.container.options().http_proxy);
            assert_eq!(
                !followed.http.is_empty(),
                has_proxy && state.proxy_network().is_some()
            );
        }
        result.map(drop).map_err(|error| error.to_string())
    }

    fn tidy(&mut self) {
        let written = self.bench.write(|tx| {
            Upkeep::apply(tx);
            Ok(())
        });
        written.unwrap();
    }

    fn route(&mut self, name: &str, hosts: &str) -> Result<(), String> {
        self.run(create(spec(name, &[(HOSTS, hosts)])))
    }

    fn remove(&mut self, name: &str) {
        let id = self.bench.state.service_by_name(name).unwrap().id.clone();
        self.run(Command::RemoveService(id)).unwrap();
    }

    fn file(&self) -> String {
        let (config, network) = (
            ProxyConfig::of(&self.bench.state),
            crate::networking::network::common(&self.bench.state),
        );
        let gateway = config.gateway.unwrap();
        traefik::render(
            &config,
            (gateway.address, 1).into(),
            &traefik::generations(gateway, &network.frontends),
            &traefik::Setup::new(&Vec::from_iter(self.bench.state.tasks().cloned())),
        )
    }

    fn http(&self) -> Value {
        serde_json::from_str::<Value>(&self.file()).unwrap()["http"].take()
    }

    /// The earliest job, and the time until it is due.
    fn next(&self) -> Option<(Duration, Job)> {
        let jobs = renewal::schedule(&self.bench.state, self.bench.now);
        let (time, job) = jobs.into_iter().min_by_key(|(time, _)| *time)?;
        Some((time.since(self.bench.now), job))
    }

    /// Waits for the next job, and records its progress.
    fn work(&mut self, progress: impl FnOnce(&Job, Timestamp) -> Progress) -> Job {
        let (delay, job) = self.next().unwrap();
        self.bench.now = self.bench.now + delay;
        let progress = progress(&job, self.bench.now);
        self.bench
            .write(|tx| renewal::record(tx, &job, progress))
            .unwrap();
        job
    }

    fn served(&self) -> Vec<String> {
        ProxyConfig::of(&self.bench.state)
            .certificates
            .keys()
            .map(ToString::to_string)
            .collect()
    }
}

fn issued(job: &Job, now: Timestamp) -> Progress {
    assert_eq!(job.action, Action::Issue);
    Progress::Issued(Leaf {
        pair: KeyPair {
            chain: "chain".to_owned(),
            key: Content(b"key".to_vec()),
        },
        names: [job.name.clone()].into(),
        not_before: now,
        not_after: now + 90 * DAY,
    })
}

#[test]
fn label_replaces_no_task_and_each_set_of_backends_gets_its_own_pool() {
    let mut scene = Scene::new();
    scene.run(create(spec("web", &[]))).unwrap();
    let id = scene.bench.state.service_by_name("web").unwrap().id.clone();
    let mut scale = |replicas| {
        let spec = Box::new(with_labels(
            service_spec("web", replicas),
            &[(HOSTS, "a.test")],
        ));
        let version = scene.bench.service(&id).meta.version;
        scene
            .run(Command::UpdateService {
                id: id.clone(),
                version,
                spec,
                credentials: None,
            })
            .unwrap();
        assert_eq!(scene.bench.service(&id).spec_version, 1);
        scene.http()["services"]["web-80"]["loadBalancer"].take()
    };
    let [one, three, none] = [1, 3, 0].map(&mut scale);
    assert!(one["servers"].is_array() && one["servers"] == three["servers"]);
    assert_ne!(one["serversTransport"], three["serversTransport"]);
    assert_eq!(none["servers"], Value::Null);
    scene.run(Command::Http(HttpCommand::Disable)).unwrap();
    assert_eq!(scene.next(), None);
}

#[test]
fn name_belongs_to_one_stack_in_which_it_can_be_handed_over() {
    let mut scene = Scene::new();
    scene.route("shop_web", "shop.test, *.shop.test").unwrap();
    for hosts in ["SHOP.test/blog", "a.shop.test", "*.test"] {
        for name in ["blog_web", "web"] {
            assert!(
                scene.route(name, hosts).unwrap_err().contains("is taken"),
                "{hosts}"
            );
        }
    }
    scene.route("blog_web", "a.b.shop.test/blog").unwrap();
    assert_eq!(
        scene.http()["routers"]["route-a.b.shop.test"]["service"],
        "orch-node"
    );
    scene.bench.advance(Duration::from_secs(1));
    scene.route("shop_next", "shop.test").unwrap();
    assert_eq!(
        scene.http()["routers"]["route-shop.test"]["service"],
        "shop_web-80"
    );
    scene.remove("shop_web");
    assert_eq!(
        scene.http()["routers"]["route-shop.test"]["service"],
        "shop_next-80"
    );
    for label in [
        "Traefik.TCP.routers.a.rule",
        "traefik.http.routers.a.Priority",
    ] {
        let refused = scene.run(create(spec("old", &[(label, "9000000000")])));
        assert!(refused.unwrap_err().contains("could override"));
    }
}

#[test]
fn deployer_needs_grants_for_names_and_traefik_labels_and_never_gets_the_keys() {
    let mut scene = Scene::new();
    let mut network = network_spec("shop_default", None);
    network.labels.insert(STACK.to_owned(), "shop".to_owned());
    let network = scene
        .bench
        .write(|tx| control::create_network(tx, network))
        .unwrap();
    let mut actor = Actor::with_role(Role::Deployer);
    actor
        .rights
        .grants
        .hosts
        .insert("*.dev.test".parse().unwrap());
    let web = |label| on_network(spec("shop_web", &[label]), &network);
    let verdict = |command| actor.authorize(&scene.bench.state, scene.bench.now, &command);
    verdict(create(web((HOSTS, "a.b.dev.test/x, *.c.dev.test")))).unwrap();
    let mut proxy = web(("a", "b"));
    proxy
        .task
        .container
        .labels
        .insert(PROXY.to_owned(), "true".to_owned());
    for (command, words) in [
        (create(web((HOSTS, "mydev.test"))), "--hostname mydev.test"),
        (create(web(("Traefik.enable", "true"))), "--traefik-labels"),
        (create(proxy), "operator"),
        (enable("own"), "operator"),
    ] {
        assert!(
            verdict(command).unwrap_err().to_string().contains(words),
            "{words}"
        );
    }
}

#[test]
fn stable_spec_keeps_its_names_and_middlewares_during_a_canary() {
    const LIST: &str = "orch.http.80.middlewares";
    let mut scene = Scene::new();
    let (name, middleware) = (
        "zip".to_owned(),
        Middleware::parse("compress", &BTreeMap::new()).unwrap(),
    );
    scene
        .run(Command::Http(HttpCommand::SetMiddleware {
            name,
            middleware,
        }))
        .unwrap();
    let labels = [
        (HOSTS, "a.test"),
        (LIST, "zip"),
        ("orch.update.canary", "10%"),
    ];
    scene.run(create(spec("shop_web", &labels))).unwrap();
    let id = scene
        .bench
        .state
        .service_by_name("shop_web")
        .unwrap()
        .id
        .clone();
    let mut new = spec("shop_web", &labels[2..]);
    new.task.force_update = 1;
    scene.bench.update(&id, |spec| *spec = new).unwrap();
    let remove = Command::Http(HttpCommand::RemoveMiddleware("zip".to_owned()));
    assert!(scene.run(remove).unwrap_err().contains("shop_web"));
    assert!(
        scene
            .route("blog_web", "a.test")
            .unwrap_err()
            .contains("is taken")
    );
}

#[test]
fn middleware_is_checked_and_its_text_is_no_template() {
    let parse = |kind, key: &str, value: &str| {
        Middleware::parse(kind, &BTreeMap::from([(key.to_owned(), value.to_owned())]))
    };
    for (kind, key, value, words) in [
        ("login", "users", "", "basicAuth"),
        ("basicauth", "user", "", "use users"),
        ("basicAuth", "users", "ann:secret", "htpasswd"),
        ("basicAuth", "realm", "shop", "needs users"),
        ("basicAuth", "users", "ann:$6$salt$hash", "htpasswd"),
        ("rateLimit", "average", "many", "a number"),
        ("ipAllowList", "sourceRange", "10.0.01.0/24", "CIDRs"),
        ("ipAllowList", "sourceRange", "10.0.0.0/08", "CIDRs"),
        ("forwardAuth", "address", "auth:9091", "URL"),
        ("compress", "excludedContentTypes", "a/b c/d", "media"),
    ] {
        assert!(
            parse(kind, key, value).unwrap_err().contains(words),
            "{words}"
        );
    }
    let mut scene = Scene::new();
    let web = spec(
        "web",
        &[(HOSTS, "a.test"), ("orch.http.80.middlewares", "mark")],
    );
    assert!(
        scene
            .run(create(web.clone()))
            .unwrap_err()
            .contains("no middleware")
    );
    let (name, text) = ("mark".to_owned(), "{{{ env \"KEY\" }}");
    let middleware = parse("headers", "customresponseheaders.X-Mark", text).unwrap();
    scene
        .run(Command::Http(HttpCommand::SetMiddleware {
            name: name.clone(),
            middleware,
        }))
        .unwrap();
    scene.run(create(web)).unwrap();
    assert!(!scene.file().contains("{{"));
    let routers = scene.http()["routers"].take();
    let (route, fallback) = (&routers["route-a.test"], &routers["fallback-route-a.test"]);
    assert_eq!(route["rule"], fallback["rule"]);
    assert!(route["priority"].as_i64() > fallback["priority"].as_i64());
    assert_eq!(
        scene.http()["middlewares"]["mark"]["headers"],
        json!({"customResponseHeaders": {"x-mark": text}})
    );
    assert!(
        scene
            .run(Command::Http(HttpCommand::RemoveMiddleware(name)))
            .is_err()
    );
}

#[test]
fn traefik_labels_that_the_proxy_cannot_serve_cause_warnings() {
    let entry_points = ("traefik.http.routers.old.entryPoints", "web");
    let old = spec("old", &[("traefik.enable", "true"), entry_points]);
    let warnings = control::spec_warnings(&Scene::new().bench.state, &old).concat();
    assert!(warnings.contains("websecure") && warnings.contains("shares no network"));
}
