//! The cost of a long chain of dependencies.

use super::*;

#[test]
fn services_without_work_take_no_transaction_of_their_own() {
    let mut world = World::new();
    let keys = Vec::from_iter((0..30).map(|index| format!("s{index}")));
    let edges = Vec::from_iter(keys.windows(2).map(|pair| (&*pair[1], &*pair[0])));
    let up = |world: &World| {
        let specs = keys.iter().map(|key| world.spec(key, 1));
        world.deployment(Deployment::default(), specs.collect(), graph(&edges))
    };
    finish(&mut world, up);
    let id = world.submit(up(&world)).unwrap();
    assert!(world.plan(&id).has_ended() && !world.plan(&id).has_failed());
}
