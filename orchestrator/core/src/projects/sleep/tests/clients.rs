//! Clients that keep a stack awake by mistake.

use super::*;

#[test]
fn only_force_puts_a_stack_with_an_open_connection_to_sleep() {
    let mut scene = Scene::new(1);
    let web = scene.deploy(spec("shop_web", ""));
    scene.open.push("shop");
    for (command, tasks) in [Command::Sleep, Command::ForceSleep]
        .into_iter()
        .zip([1, 0])
    {
        scene.command(command("shop".to_owned()));
        scene.wait(5);
        assert_eq!(scene.bench.wanted(&web).len(), tasks);
    }
}

#[test]
fn client_with_the_address_of_a_node_may_be_a_task_there() {
    let mut scene = Scene::new(2);
    let web = scene.deploy(spec("shop_web", ""));
    let (state, own) = (&scene.bench.state, scene.bench.serving(&web).node.unwrap());
    for node in state.nodes() {
        let origin = client_origin(state, "shop", Client::Address(node.underlay().unwrap()));
        let names_service = origin.is_some_and(|origin| origin.contains("shop_web"));
        assert_eq!(names_service, node.id == own);
    }
}
