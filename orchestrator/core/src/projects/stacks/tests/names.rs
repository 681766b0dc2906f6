//! A project's DNS names while a plan deploys it.

use super::*;
use crate::networking::network::{CommonNetwork, common};
use crate::objects::options::container::REPLICA_NAME;
use crate::store::State;

#[test]
fn service_has_its_name_in_the_project_even_if_up_never_creates_it() {
    let mut world = World::new();
    let (mut before, mut followed) = (State::default(), CommonNetwork::default());
    let mut addresses_of_web = |world: &World| {
        followed.follow(&before, &world.bench.state);
        before = world.bench.state.clone();
        assert_eq!(**followed.desired(), common(&before));
        let mut names = followed.desired().project_names.get(SHOP)?.iter();
        let found = names.find_map(|((_, name), all)| (name == "web").then_some(all.len()));
        let mut names = followed.desired().project_names[SHOP].keys();
        assert_eq!(names.any(|(_, name)| name == "www"), found.is_some());
        found
    };
    assert_eq!(addresses_of_web(&world), None);
    let mut submission = up(&world, BROKEN);
    let web = &mut submission.services.get_mut("shop_web").unwrap().spec;
    web.task.networks[0].aliases.push("www".to_owned());
    let plan = world.submit(submission).unwrap();
    assert_eq!(addresses_of_web(&world), Some(0));
    world.cancel(&plan);
    world.lead();
    assert_eq!(addresses_of_web(&world), Some(0));
    let only_db = vec![world.spec("db", 1)];
    let submission = world.deployment(Deployment::default(), only_db, graph(&[("web", "db")]));
    let plan = world.submit(submission).unwrap();
    assert_eq!(addresses_of_web(&world), Some(0));
    world.cancel(&plan);
    world.lead();
    let without_web = vec![world.spec("db", 1)];
    let submission = world.deployment(Deployment::default(), without_web, Graph::default());
    world.submit(submission).unwrap();
    assert_eq!(addresses_of_web(&world), None);
}

#[test]
fn first_of_several_replicas_keeps_its_name_in_the_project() {
    let mut world = World::new();
    let mut submission = up(&world, "v1");
    let web = &mut submission.services.get_mut("shop_web").unwrap().spec;
    web.mode = ServiceMode::Replicated { replicas: 2 };
    web.task.networks[0].aliases.push("shop-web-1".to_owned());
    let labels = &mut web.task.container.labels;
    labels.insert(REPLICA_NAME.to_owned(), "shop-web".to_owned());
    world.submit(submission).unwrap();
    world.settle();
    let desired = common(&world.bench.state);
    let networks = Vec::from_iter(desired.networks.keys().copied());
    let resolver = desired.resolver(None, &networks).in_project(Some(SHOP));
    let addresses = |name| resolver.find(name).unwrap().1;
    for (name, slot) in [("shop-web-1", "shop_web.1"), ("shop-web-2", "shop_web.2")] {
        assert_eq!(addresses(name), addresses(slot), "{name}");
    }
}
