//! Projects that are too large for their networks.

use super::*;

#[test]
fn up_that_would_exhaust_a_network_is_refused_and_creates_nothing() {
    let mut world = World::new();
    let deployment = |world: &World, replicas| {
        let specs = vec![world.spec("db", 1), world.spec("web", replicas)];
        world.deployment(Deployment::default(), specs, Graph::default())
    };
    let refusal = world
        .submit(deployment(&world, 251))
        .unwrap_err()
        .to_string();
    assert!(refusal.contains("need 254 addresses"), "{refusal}");
    assert!(world.service("db").is_none());
    world.submit(deployment(&world, 250)).unwrap();
}
