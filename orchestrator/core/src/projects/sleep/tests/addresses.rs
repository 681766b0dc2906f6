//! Sleeping stacks on a network that is nearly full.

use super::*;
use crate::control::{AttachRequest, ControlError};
use crate::networking::network::Family;
use crate::testing::fixture::network_spec;

#[test]
fn sleeping_stacks_get_their_addresses_back_whoever_else_asks() {
    let mut scene = Scene::new(1);
    // It has five addresses besides its gateway.
    let mut small = network_spec("small", Some("172.30.0.0/29"));
    small.attachable = true;
    let network = scene
        .bench
        .write(|tx| control::create_network(tx, small))
        .unwrap();
    // With a project, each pass is compared with a scoped one.
    let project = control::stack::current_stack(&scene.bench.state, "a");
    scene.bench.change(|tx| tx.put(project));
    let mut ids = Vec::new();
    for (name, problems) in [
        ("a", &[][..]),
        ("b", &[Kind::NetworkFilling]),
        ("c", &[Kind::NetworkFilling]),
    ] {
        ids.push(
            scene
                .bench
                .create(on_network(spec(&format!("{name}_web"), ""), &network)),
        );
        scene.wait(2);
        if name == "c" {
            let error = &scene.bench.wanted(&ids[2])[0].status.error;
            assert!(error.contains("Sleeping stacks keep their"), "{error}");
        }
        scene.command(Command::Sleep(name.to_owned()));
        scene.wait(3);
        assert_eq!(scene.capacity_problems(), problems);
    }
    let other = scene
        .bench
        .create(on_network(service_spec("other", 1), &network));
    let (node, request) = (
        scene.bench.node(0),
        AttachRequest {
            endpoint: "container".to_owned(),
            network,
            address: None,
            family: Family::V4,
        },
    );
    let attached = scene.bench.write(|tx| control::attach(tx, &node, request));
    assert!(matches!(attached, Err(ControlError::ResourceExhausted(_))));

    for _ in 0..7 {
        for name in ["c", "b", "a"] {
            scene.command(Command::Wake(name.to_owned()));
            scene.wait(2);
        }
        let serves = ids.iter().map(|id| scene.bench.wanted(id)[0].is_serving());
        assert_eq!(Vec::from_iter(serves), [true, true, false]);
        for name in ["a", "b", "c"] {
            scene.command(Command::Sleep(name.to_owned()));
        }
        scene.wait(3);
    }
    scene.command(Command::RemoveService(ids[0].clone()));
    scene.wait(2);
    assert!(scene.bench.wanted(&other)[0].is_serving());
}
