//! Projects whose services have fixed addresses.

use std::net::IpAddr;

use super::*;
use crate::objects::ServiceSpec;
use crate::testing::fixture::addresses::fix;

/// The address with this host number in the project's network.
fn host(world: &World, number: u8) -> String {
    let network = world.bench.state.network_by_name("shop_default").unwrap();
    let IpAddr::V4(gateway) = network.subnets[0].gateway else {
        panic!("IPv4 comes first");
    };
    let [a, b, c, _] = gateway.octets();
    IpAddr::from([a, b, c, number]).to_string()
}

fn spec(world: &World, key: &str, number: Option<u8>) -> ServiceSpec {
    let mut spec = world.spec(key, 1);
    if let Some(number) = number {
        fix(&mut spec.task, &host(world, number));
    }
    spec
}

fn deploy(
    world: &mut World,
    hosts: &[(&str, Option<u8>)],
    order: Graph,
) -> Result<(), ControlError> {
    let specs = hosts.iter().map(|(key, number)| spec(world, key, *number));
    let id = world.submit(world.deployment(Deployment::default(), specs.collect(), order))?;
    world.settle();
    world.wait(60);
    world.settle();
    assert!(world.plan(&id).has_ended());
    for (key, number) in hosts {
        let task = world.bench.serving(&world.service(key).unwrap().id);
        let address = task.attachments[0].addresses[0].addr().to_string();
        assert!(
            number.is_none_or(|number| address == host(world, number)),
            "{key}: {address}"
        );
    }
    Ok(())
}

#[test]
fn first_service_of_a_plan_leaves_the_fixed_addresses_of_later_ones_alone() {
    let hosts = [("db", None), ("dns", Some(2)), ("web", Some(3))];
    deploy(
        &mut World::new(),
        &hosts,
        graph(&[("dns", "db"), ("web", "dns")]),
    )
    .unwrap();
}

#[test]
fn services_can_trade_and_pass_on_their_addresses_but_not_share_one() {
    let mut world = World::new();
    let mut up = |a, b| deploy(&mut world, &[("a", a), ("b", b)], Graph::default());
    up(Some(8), Some(9)).unwrap();
    up(Some(9), Some(8)).unwrap();
    up(Some(8), None).unwrap();
    let error = up(Some(8), Some(8)).unwrap_err().to_string();
    assert!(error.contains("service shop_a has it"), "{error}");
}
