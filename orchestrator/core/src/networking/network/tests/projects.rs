//! The names that the tasks of a Compose project see.

use orch_project::branch::{Branch, Egress};
use orch_project::labels::PROJECT;

use super::*;
use crate::cluster::consensus::Group;
use crate::networking::network::{CommonNetwork, common};
use crate::objects::options::policy::ONLY;
use crate::objects::token::STACK;
use crate::store::State;
use crate::testing::fixture::{dual_stack_spec, with_labels};

struct Scene {
    bench: Bench,
    shared: NetworkId,
    followed: (State, CommonNetwork),
}

impl Scene {
    fn new(mut bench: Bench) -> Self {
        let spec = dual_stack_spec("shared", &["10.9.0.0/24", "fd00:9::/64"]);
        let shared = bench.write(|tx| control::create_network(tx, spec));
        Self {
            bench,
            shared: shared.unwrap(),
            followed: Default::default(),
        }
    }

    /// Also checks that following the changes gives the same as computing everything.
    fn desired(&mut self) -> DesiredNetwork {
        let (state, (before, network)) = (&self.bench.state, &mut self.followed);
        network.follow(before, state);
        *before = state.clone();
        assert_eq!(**network.desired(), common(state));
        common(state)
    }

    fn deploy(&mut self, spec: ServiceSpec) -> ServiceId {
        let id = self.bench.create(spec);
        self.desired();
        self.bench.simulate_nodes();
        self.desired();
        id
    }

    /// What a name means to a service's task. The programs must find the same by the search list.
    fn resolve(&mut self, client: &ServiceId, name: &str) -> BTreeSet<IpAddr> {
        let (desired, task) = (self.desired(), self.bench.serving(client));
        let attachments = task.attachments.iter();
        let networks = Vec::from_iter(attachments.map(|it| vni(&self.bench, &it.network)));
        let address = task.attachments[0].addresses[0].addr();
        let resolver = desired
            .resolver(desired.identities.get(&(networks[0], address)), &networks)
            .in_project(desired.project_at(networks[0], address));
        let (_, found) = resolver.find(name).unwrap();
        let list = resolver.search_list();
        let mut searched = list.networks.iter();
        let usual = searched.find_map(|vni| desired.names.get(&(*vni, name.to_owned())));
        // The programs then try the name without that of a network at its end.
        let usual = usual.or_else(|| {
            list.networks.iter().find_map(|vni| {
                let short = name.strip_suffix(&format!(".{}", desired.networks[vni].name))?;
                desired.names.get(&(*vni, short.to_owned()))
            })
        });
        assert_eq!(list.exceptions.get(name).copied().or(usual), Some(found));
        found.clone()
    }

    fn vips(&self, id: &ServiceId, network: &NetworkId) -> BTreeSet<IpAddr> {
        let vips = self.bench.service(id).endpoint.vips.into_iter();
        let here = vips.filter(|vip| vip.network == *network);
        here.map(|vip| vip.address.addr()).collect()
    }
}

/// A service as `stack deploy` writes it.
fn of_stack(name: &str, networks: &[&NetworkId]) -> ServiceSpec {
    let (stack, alias) = name.split_once('_').unwrap();
    let mut spec = with_labels(service_spec(name, 1), &[(STACK, stack)]);
    for network in networks {
        spec = on_network(spec, network);
    }
    for config in &mut spec.task.networks {
        config.aliases = vec![alias.to_owned(), format!("{alias}.test")];
    }
    spec
}

/// A service as `compose up` writes it.
fn of_project(name: &str, networks: &[&NetworkId]) -> ServiceSpec {
    let mut spec = of_stack(name, networks);
    let project = spec.labels[STACK].clone();
    let labels = &mut spec.task.container.labels;
    labels.insert(PROJECT.to_owned(), project);
    spec
}

#[test]
fn own_service_wins_on_a_network_that_branches_share() {
    let mut scene = Scene::new(Bench::with_nodes(2));
    let shared = scene.shared.clone();
    let web = scene.deploy(of_project("a_web", &[&shared]));
    let [api, _] = ["a_api", "b_api"].map(|name| scene.deploy(of_project(name, &[&shared])));
    let vips = scene.vips(&api, &shared);
    assert_eq!(vips.len(), 2);
    for name in ["api", "api.test", "api.shared", "a_api"] {
        assert_eq!(scene.resolve(&web, name), vips, "{name}");
    }
    let task = BTreeSet::from_iter(scene.bench.serving(&api).addresses_in(&shared));
    assert_eq!(scene.resolve(&web, "tasks.api"), task);

    scene.bench.scale(&api, 0);
    assert_eq!(scene.resolve(&web, "api"), vips);
    assert_eq!(scene.resolve(&web, "tasks.api"), BTreeSet::new());
}

#[test]
fn own_service_wins_on_a_later_network_and_other_names_stay_visible() {
    let mut scene = Scene::new(Bench::with_nodes(2));
    let (shared, own) = (scene.shared.clone(), scene.bench.network("shop", None));
    let web = scene.deploy(of_project("shop_web", &[&own, &shared]));
    let api = scene.deploy(of_project("shop_api", &[&own]));
    let [other, db] = ["b_api", "b_db"].map(|name| scene.deploy(of_project(name, &[&shared])));
    // Not on a network of the client.
    let apart = scene.bench.network("apart", None);
    scene.deploy(of_project("shop_db", &[&apart]));
    assert_eq!(scene.resolve(&web, "api"), scene.vips(&api, &own));
    assert_eq!(scene.resolve(&web, "b_api"), scene.vips(&other, &shared));
    assert_eq!(scene.resolve(&web, "db"), scene.vips(&db, &shared));

    let removal = scene.bench.write(|tx| control::remove_service(tx, &api));
    removal.unwrap();
    assert_eq!(scene.resolve(&web, "api"), scene.vips(&other, &shared));
}

#[test]
fn own_service_has_its_short_name_without_the_alias() {
    let mut scene = Scene::new(Bench::with_nodes(1));
    let shared = scene.shared.clone();
    let web = scene.deploy(of_project("a_web", &[&shared]));
    let mut spec = of_project("a_api", &[&shared]);
    spec.task.networks[0].aliases.clear();
    let api = scene.deploy(spec);
    assert_eq!(scene.resolve(&web, "api"), scene.vips(&api, &shared));
}

#[test]
fn policy_chooses_among_the_networks_of_the_own_service() {
    let mut scene = Scene::new(Bench::with_nodes(1));
    let mut closed = crate::testing::fixture::network_spec("closed", None);
    closed.labels.insert(ONLY.to_owned(), "none".to_owned());
    let closed = scene.bench.write(|tx| control::create_network(tx, closed));
    let (closed, shared) = (closed.unwrap(), scene.shared.clone());
    let [web, api, _] =
        ["a_web", "a_api", "b_api"].map(|name| scene.deploy(of_project(name, &[&closed, &shared])));
    assert_eq!(scene.resolve(&web, "api"), scene.vips(&api, &shared));
}

#[test]
fn stacks_see_all_services_with_a_name() {
    let mut scene = Scene::new(Bench::with_nodes(1));
    let shared = scene.shared.clone();
    let [web, one, other] =
        ["a_web", "a_api", "b_api"].map(|name| scene.deploy(of_stack(name, &[&shared])));
    let both = &scene.vips(&one, &shared) | &scene.vips(&other, &shared);
    assert_eq!(scene.resolve(&web, "api"), both);
}

#[test]
fn copy_answers_others_on_a_shared_network_only_to_names_with_its_project() {
    let mut scene = Scene::new(Bench::with_nodes(1));
    let shared = scene.shared.clone();
    let mut deploy = |name: &str, aliases: &[&str]| {
        let mut spec = of_project(name, &[&shared]);
        let own = &mut spec.task.networks[0].aliases;
        own.extend(aliases.iter().map(|alias| (*alias).to_owned()));
        scene.deploy(spec)
    };
    let source = deploy("shop_db", &["shop-db", "primary"]);
    let copy = deploy("pr_db", &["shop-db", "primary", "db.pr"]);
    let client = deploy("blog_web", &[]);
    let [of_source, of_copy] = [&source, &copy].map(|id| scene.vips(id, &shared));
    assert_eq!(scene.resolve(&client, "shop-db"), &of_source | &of_copy);

    let mut stack = control::stack::current_stack(&scene.bench.state, "pr");
    stack.record.branch = Some(Branch {
        checkpoint: None,
        source: "shop".parse().unwrap(),
        earlier_sources: [].into(),
        egress: Egress::Open,
        copies: [].into(),
    });
    scene.bench.change(|tx| tx.put(stack));
    for name in ["db", "shop-db", "primary"] {
        assert_eq!(scene.resolve(&client, name), of_source, "{name}");
        assert_eq!(scene.resolve(&copy, name), of_copy, "{name}");
    }
    for name in ["pr_db", "db.pr"] {
        assert_eq!(scene.resolve(&client, name), of_copy, "{name}");
    }
}

fn with_link(mut spec: ServiceSpec, link: &str) -> ServiceSpec {
    for config in &mut spec.task.networks {
        let options = &mut config.driver_options;
        options.insert("orch.links".to_owned(), link.to_owned());
    }
    spec
}

#[test]
fn alias_of_a_link_wins_only_in_the_tasks_that_declare_it() {
    let mut scene = Scene::new(Bench::with_nodes(2));
    let (shared, front) = (scene.shared.clone(), scene.bench.network("front", None));
    let [db, app] = ["a_db", "a_app"].map(|it| scene.deploy(of_project(it, &[&front, &shared])));
    let testdb = scene.deploy(of_project("a_testdb", &[&shared]));
    let spec = with_link(of_project("a_tests", &[&front, &shared]), "a_testdb:db");
    let tests = scene.deploy(spec);
    assert_eq!(scene.resolve(&tests, "db"), scene.vips(&testdb, &shared));
    assert_eq!(scene.resolve(&tests, "app"), scene.vips(&app, &front));
    assert_eq!(scene.resolve(&app, "db"), scene.vips(&db, &front));

    let removal = scene.bench.write(|tx| control::remove_service(tx, &testdb));
    removal.unwrap();
    assert_eq!(scene.resolve(&tests, "db"), BTreeSet::new());
    let removal = scene.bench.write(|tx| control::remove_service(tx, &tests));
    removal.unwrap();
    assert_eq!(Vec::from_iter(scene.desired().project_names.keys()), ["a"]);
}

#[test]
fn service_that_is_switched_off_or_removed_does_not_hide_a_shared_one() {
    let mut scene = Scene::new(Bench::with_nodes(1));
    let mut own = crate::testing::fixture::network_spec("app", None);
    own.labels.insert(STACK.to_owned(), "app".to_owned());
    let own = scene.bench.write(|tx| control::create_network(tx, own));
    let (own, shared) = (own.unwrap(), scene.shared.clone());
    let web = scene.deploy(of_project("app_web", &[&own, &shared]));
    let [redis, mq] = ["app_redis", "app_mq"].map(|it| scene.deploy(of_project(it, &[&own])));
    let api = scene.deploy(of_project("app_api", &[&own, &shared]));
    let [other_redis, other_mq, _] =
        ["b_redis", "b_mq", "b_api"].map(|it| scene.deploy(of_project(it, &[&shared])));
    let mut stack = control::stack::current_stack(&scene.bench.state, "app");
    stack.record.declared = ["app_mq", "app_api"].map(str::to_owned).into();
    scene.bench.change(|tx| tx.put(stack));

    scene.bench.scale(&redis, 0);
    assert_eq!(
        scene.resolve(&web, "redis"),
        scene.vips(&other_redis, &shared)
    );
    for id in [&mq, &api] {
        let command = control::Command::RemoveService(id.clone());
        let run = scene
            .bench
            .write(|tx| control::run(tx, command, &Group::default()));
        run.unwrap();
    }
    for name in ["mq", "mq.shared"] {
        assert_eq!(scene.resolve(&web, name), scene.vips(&other_mq, &shared));
    }
    assert_eq!(scene.resolve(&web, "api"), BTreeSet::new());
}
