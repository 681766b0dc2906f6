//! Tests of policies, identities and bans in the desired state.

use std::time::Duration;

use super::*;
use crate::cluster::consensus::Group;
use crate::control::{BanCommand, Command};
use crate::networking::network::policy::{Domain, Finding, ONE_OFF, Peer, Server, Traffic};
use crate::networking::network::suggest::{Observation, Observations, Query, suggest};
use crate::networking::network::{CommonNetwork, common, identity_of};
use crate::objects::options::policy::FROM;
use crate::objects::token::STACK;
use crate::store::State;
use crate::testing::fixture::with_labels;

/// Checks after each change that following it gives the same as computing everything.
struct Scene {
    bench: Bench,
    network: NetworkId,
    followed: (State, CommonNetwork),
}

impl Scene {
    fn new() -> Self {
        let mut bench = Bench::with_nodes(2);
        let network = bench.network("shared", None);
        Self {
            bench,
            network,
            followed: Default::default(),
        }
    }

    fn desired(&mut self) -> DesiredNetwork {
        let (state, (before, network)) = (&self.bench.state, &mut self.followed);
        network.follow(before, state);
        *before = state.clone();
        assert_eq!(**network.desired(), common(state));
        common(state)
    }

    fn create(&mut self, name: &str, labels: &[(&str, &str)]) -> ServiceId {
        let stack = name.split_once('_').map(|(stack, _)| (STACK, stack));
        let labels = Vec::from_iter(labels.iter().copied().chain(stack));
        let id = self.bench.create(with_labels(
            on_network(service_spec(name, 1), &self.network),
            &labels,
        ));
        self.desired();
        self.bench.simulate_nodes();
        self.desired();
        id
    }

    fn run(&mut self, command: Command) -> Result<(), String> {
        let result = self
            .bench
            .write(|tx| control::run(tx, command, &Group::default()));
        self.desired();
        result.map(drop).map_err(|error| error.to_string())
    }

    fn allows(&mut self, client: &str, server: &str) -> bool {
        let desired = self.desired();
        let find = |name| {
            desired
                .identities
                .values()
                .find(|it| it.service() == Some(name))
                .unwrap()
        };
        let server = Server::Inside(vni(&self.bench, &self.network), find(server));
        !desired
            .judge(find(client), server, Traffic::Icmp)
            .iter()
            .any(Finding::denies)
    }
}

#[test]
fn name_means_the_service_of_the_own_stack_unless_only_another_one_exists() {
    let mut scene = Scene::new();
    scene.create("blog_web", &[]);
    assert!(scene.desired().identities.is_empty());
    scene.create("shop_db", &[(FROM, "web")]);
    scene.create("web", &[]);
    assert!(scene.allows("web", "shop_db") && !scene.allows("blog_web", "shop_db"));
    scene.create("shop_web", &[]);
    assert!(scene.allows("shop_web", "shop_db") && !scene.allows("web", "shop_db"));
}

#[test]
fn tasks_of_a_removed_stack_keep_their_latest_policy_until_they_end() {
    let mut scene = Scene::new();
    let (db, web) = (scene.create("shop_db", &[]), scene.create("shop_web", &[]));
    scene.create("other", &[]);
    let restrict = |spec: &mut ServiceSpec| drop(spec.labels.insert(FROM.into(), "web".into()));
    let open = scene.desired();
    scene.bench.update(&db, restrict).unwrap();
    assert!(scene.desired().is_stricter_than(&open));
    for id in [web, db] {
        scene.run(Command::RemoveService(id)).unwrap();
        assert!(scene.allows("shop_web", "shop_db") && !scene.allows("other", "shop_db"));
    }
    scene.bench.run_for(10);
    let desired = scene.desired();
    assert!(desired.policies.is_empty() && desired.identities.is_empty());
}

#[test]
fn job_of_compose_run_has_the_identity_and_the_rules_of_its_service() {
    let mut scene = Scene::new();
    scene.create("shop_db", &[(FROM, "migrate")]);
    scene.create("other", &[]);
    let labels = [(ONE_OFF, "True"), ("orch.policy.to", "db")];
    scene.create("shop_migrate-run-0a1b2c", &labels);
    assert!(scene.allows("shop_migrate", "shop_db") && !scene.allows("shop_migrate", "other"));
    scene.create("shop_migrate", &[]);
    assert!(scene.allows("shop_migrate", "other"));
}

#[test]
fn network_in_use_can_be_restricted_and_opened_again() {
    let mut scene = Scene::new();
    for name in ["a", "b"] {
        scene.create(name, &[]);
    }
    let id = scene.network.clone();
    let only = |only: Option<&str>| Command::RestrictNetwork {
        id: id.clone(),
        only: only.map(Into::into),
    };
    assert!(
        scene
            .run(only(Some("proxy:80")))
            .unwrap_err()
            .contains("stack:STACK")
    );
    scene.run(only(Some("proxy"))).unwrap();
    scene.create("proxy", &[]);
    assert!(scene.allows("proxy", "a") && scene.allows("a", "proxy") && !scene.allows("a", "b"));
    scene.run(only(None)).unwrap();
    assert!(!scene.desired().uses_policy());
}

#[test]
fn ban_is_never_shortened_and_is_deleted_some_time_after_it_expires() {
    let (mut scene, range) = (Scene::new(), "203.0.113.0/24".parse().unwrap());
    let ban = |seconds| {
        let duration = Some(Duration::from_secs(seconds));
        Command::Ban(BanCommand::Add {
            ranges: vec![range],
            duration,
            reason: String::new(),
            owner: None,
        })
    };
    scene.run(ban(3600)).unwrap();
    scene.run(ban(1)).unwrap();
    scene.bench.advance(Duration::from_secs(3599));
    assert!(!scene.desired().bans[&range].is_over(scene.bench.now));
    scene.bench.advance(Duration::from_secs(1201));
    assert!(scene.desired().bans.is_empty());
}

#[test]
fn suggestion_lists_what_was_allowed_with_short_names_and_port_ranges() {
    let mut scene = Scene::new();
    let id = scene.create("shop_web", &[]);
    scene.create("shop_db", &[]);
    let seen = |server: &str, port, is_denied| Observation {
        client: Peer::Service("shop_web".to_owned()),
        server: Peer::Service(server.to_owned()),
        traffic: Traffic::Port(Protocol::Tcp, port),
        is_denied,
        count: 1,
        seconds: 0,
    };
    let mut all = vec![seen("shop_db", 5432, false), seen("blog_db", 5432, true)];
    all.extend((0..20).map(|it| seen("ftp", 30_000 + 7 * it, false)));
    let domain = |name| Peer::Domain(Domain::parse(name).unwrap());
    all.push(Observation {
        server: domain("a.test"),
        ..seen("", 443, false)
    });
    let query = |name| Query {
        client: Peer::Service("shop_web".to_owned()),
        name: domain(name),
    };
    let all = Observations {
        connections: all,
        queries: vec![query("a.test"), query("txt.test")],
        is_full: false,
    };
    let labels = suggest(&scene.bench.state, &scene.bench.service(&id), &all);
    let to = "ftp 30000-30133/tcp, db 5432/tcp, dns:a.test 443/tcp, dns:txt.test icmp";
    assert_eq!(labels, ["none", to]);
}

impl Scene {
    /// Creates a service as a stack file does, with its short name as an alias.
    fn deploy(&mut self, name: &str, networks: &[&NetworkId], labels: &[(&str, &str)]) {
        let (stack, alias) = name.split_once('_').unwrap();
        let mut spec = with_labels(service_spec(name, 1), &[labels, &[(STACK, stack)]].concat());
        for network in networks {
            spec = on_network(spec, network);
        }
        for config in &mut spec.task.networks {
            config.aliases.push(alias.to_owned());
        }
        self.bench.create(spec);
        self.bench.simulate_nodes();
    }

    fn restrict(&mut self, id: &NetworkId, only: &str) -> Vec<String> {
        let command = Command::RestrictNetwork {
            id: id.clone(),
            only: Some(only.to_owned()),
        };
        self.run(command).unwrap();
        control::only_warnings(&self.bench.state, self.bench.state.network(id).unwrap())
    }

    /// The network on which a name resolves for a service.
    fn network_of(&mut self, client: &str, name: &str) -> String {
        let desired = self.desired();
        let spec = &self.bench.state.service_by_name(client).unwrap().spec;
        let networks = spec
            .networks()
            .iter()
            .map(|config| vni(&self.bench, &config.target));
        let identity = identity_of(client, &spec.labels);
        let resolver = desired.resolver(Some(&identity), &Vec::from_iter(networks));
        desired.networks[&resolver.find(name).unwrap().0]
            .name
            .clone()
    }
}

#[test]
fn names_leave_a_network_that_is_closed_to_them_and_the_update_says_so() {
    let mut scene = Scene::new();
    let shared = scene.network.clone();
    let metrics = scene.bench.network("metrics", None);
    scene.deploy("edge_proxy", &[&shared, &metrics], &[]);
    scene.deploy("app_web", &[&shared, &metrics], &[]);
    for stack in ["blog", "shop"] {
        let own = scene.bench.network(&format!("{stack}_default"), None);
        for service in ["web", "api"] {
            scene.deploy(&format!("{stack}_{service}"), &[&own, &shared], &[]);
        }
    }
    assert_eq!(scene.network_of("shop_web", "api"), "shared");
    let warnings = scene.restrict(&shared, "edge_proxy");
    assert!(warnings[0].contains("on shared: shop."), "{warnings:?}");
    for name in ["api", "tasks.api", "shop_api", "shop_api.1", "web"] {
        assert_eq!(scene.network_of("shop_web", name), "shop_default", "{name}");
    }
    assert_eq!(scene.network_of("blog_web", "api"), "blog_default");
    assert_eq!(scene.network_of("shop_web", "api.shared"), "shared");
    for (only, network) in [
        ("any", "metrics"),
        ("none", "shared"),
        ("any 9100", "shared"),
    ] {
        scene.restrict(&metrics, only);
        assert_eq!(scene.network_of("app_web", "proxy"), network, "{only}");
    }
}

#[test]
fn denied_name_moves_into_the_clients_stack_but_never_out_of_it() {
    let mut scene = Scene::new();
    let shared = scene.network.clone();
    let [blog, shop] = ["blog", "shop"].map(|name| scene.bench.network(name, None));
    scene.deploy("other_db", &[&shared], &[]);
    scene.deploy("blog_web", &[&blog, &shared], &[]);
    scene.deploy("blog_db", &[&blog], &[(FROM, "none")]);
    scene.deploy(
        "shop_web",
        &[&shop, &shared],
        &[("orch.policy.to", "db 5432")],
    );
    scene.deploy("shop_db", &[&shop], &[]);
    assert_eq!(scene.network_of("blog_web", "db"), "blog");
    assert_eq!(scene.network_of("shop_web", "db"), "shop");
}
