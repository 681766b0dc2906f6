//! Tests of retired addresses behind proxies, which use the addresses of tasks.

use std::time::Duration;

use super::*;
use crate::testing::fixture::with_labels;

const TRAEFIK: (&str, &str) = ("traefik.http.routers.web.rule", "Host(`example.org`)");
const RETIRED: &str = "orch.endpoint.retired";

fn labelled(labels: &[(&str, &str)]) -> (Bench, NetworkId, ServiceId) {
    let (mut bench, network, id) = world();
    let label = |spec: &mut ServiceSpec| *spec = with_labels(spec.clone(), labels);
    bench.update(&id, label).unwrap();
    (bench, network, id)
}

#[test]
fn address_of_an_ended_task_leads_to_the_others_for_as_long_as_the_labels_say() {
    for (labels, seconds) in [
        (&[TRAEFIK][..], Some(20)),
        (&[(RETIRED, "15s")], Some(15)),
        (&[TRAEFIK, (RETIRED, "1m")], Some(60)),
        (&[TRAEFIK, (RETIRED, "0s")], None),
        (&[("traefiks", "true")], None),
    ] {
        let (mut bench, network, id) = labelled(labels);
        bench.scale(&id, 1);
        let task = Task::clone(&bench.tasks(&id)[1]);
        let gone = address(&bench, &network, &task);
        let others = seconds.map(|_| task_ips(&bench, &id));
        assert_eq!(backends(&at(&bench, 0), gone), others, "{labels:?}");
        bench.report(&task, TaskState::Shutdown);
        bench.advance(Duration::from_secs(seconds.unwrap_or(1) - 1));
        assert_eq!(backends(&at(&bench, 0), gone), others, "{labels:?}");
        bench.advance(Duration::from_secs(1));
        assert_eq!(backends(&at(&bench, 0), gone), None, "{labels:?}");
    }
}

#[test]
fn address_of_a_task_on_a_lost_host_leads_to_the_others_until_the_host_answers() {
    for (labels, is_led) in [(&[TRAEFIK][..], true), (&[], false)] {
        let (mut bench, network, id) = labelled(labels);
        let mut tasks = bench.tasks(&id);
        tasks.sort_by_key(|task| task.node == Some(bench.node(1)));
        let lost = address(&bench, &network, &tasks[1]);
        let others = is_led.then(|| tasks[0].addresses_in(&network).collect());
        bench.set_node(1, NodeState::Unreachable);
        assert_eq!(backends(&at(&bench, 0), lost), others);
        bench.set_node(1, NodeState::Ready);
        assert_eq!(backends(&at(&bench, 0), lost), None);
        bench.set_node(1, NodeState::Down);
        assert_eq!(backends(&at(&bench, 0), lost), others);
    }
}

#[test]
fn address_of_a_global_task_on_a_lost_host_leads_to_others_only_by_a_label() {
    for (labels, is_led) in [(&[TRAEFIK][..], true), (&[], false)] {
        let (mut bench, network, _) = world();
        let mut spec = with_labels(on_network(service_spec("agent", 0), &network), labels);
        spec.mode = crate::objects::service::ServiceMode::Global;
        spec.endpoint.mode = crate::objects::service::EndpointMode::DnsRoundRobin;
        let id = bench.create(spec);
        bench.simulate_nodes();
        let mut tasks = bench.tasks(&id);
        tasks.retain(|task| task.node == Some(bench.node(1)));
        let lost = address(&bench, &network, &tasks[0]);
        bench.set_node(1, NodeState::Down);
        assert_eq!(backends(&at(&bench, 0), lost).is_some(), is_led);
    }
}

#[test]
fn unhealthy_tasks_get_clients_only_while_none_is_healthy() {
    let (mut bench, network, id) = world();
    let vips = bench.service(&id).endpoint.vips;
    let vip = vips.iter().find(|vip| vip.network == network).unwrap();
    let vni = bench.state.network(&network).unwrap().vni;
    let frontend = Frontend::Vip {
        vni,
        address: vip.address.addr(),
    };
    let tasks = bench.tasks(&id);
    let mut served_after_failure = |task: &Task| {
        let mut task = task.clone();
        let container = task.status.container.get_or_insert_default();
        (container.is_away, container.check) = (true, Some(crate::objects::Check::Unhealthy));
        bench
            .write(|tx| {
                tx.put(task);
                Ok(())
            })
            .unwrap();
        at(&bench, 0).frontends[&frontend].backends.len()
    };
    assert_eq!(served_after_failure(&tasks[0]), 1);
    assert_eq!(served_after_failure(&tasks[1]), 2);
}
