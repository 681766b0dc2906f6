//! A new version must answer as the old one did, and overlaps with it only where that is safe.

use orch_common::labels::update::TWO_WRITERS;

use super::*;
use crate::networking::network::Protocol;

/// A service with a published port instead of a route.
fn published(image: &str, replicas: u64) -> ServiceSpec {
    let mut spec = spec(replicas, RestartCondition::Any);
    spec.labels.remove("orch.http.80.hosts");
    spec.task.container.image = image.to_owned();
    spec.endpoint.ports.push(PortConfig {
        name: String::new(),
        protocol: Protocol::Tcp,
        target: 80,
        published: Some(8080),
        mode: PublishMode::Ingress,
    });
    spec
}

#[test]
fn published_port_must_answer_no_worse_than_before() {
    for (old, new, passes) in [
        (GOOD, "errors", false),
        (GOOD, "hangs", false),
        (GOOD, "grpc", false),
        (GOOD, "closed", false),
        ("grpc", "closed", false),
        ("errors", "hangs", false),
        (GOOD, "next", true),
        ("errors", "errors", true),
        ("grpc", "grpc", true),
        ("closed", "closed", true),
    ] {
        let mut site = Site::new(published(old, 2));
        let change = |spec: &mut ServiceSpec| {
            spec.task.container.image = new.to_owned();
            spec.task.container.env.push("VERSION=2".to_owned());
        };
        site.bench.update(&site.id, change).unwrap();
        site.run_for(320);
        let (end, serving) = match passes {
            true => (UpdateState::Completed, new),
            false => (UpdateState::Paused, old),
        };
        let found = (site.update_state(), site.serving(serving));
        assert_eq!(found, (Some(end), 2), "from {old} to {new}");
    }
}

#[test]
fn version_that_stops_first_and_runs_for_a_moment_leaves_a_good_replica() {
    let mut spec = published(GOOD, 2);
    spec.update.as_mut().unwrap().order = UpdateOrder::StopFirst;
    let mut site = Site::new(spec);
    site.deploy("exits-later");
    for second in 0..30 {
        site.run_for(1);
        assert_ne!(site.serving(GOOD), 0, "after {second} s");
    }
}

#[test]
fn only_data_with_one_writer_makes_an_update_stop_first() {
    type Edit = fn(&mut ServiceSpec);
    let allow: Edit = |spec| {
        drop(
            spec.labels
                .insert(TWO_WRITERS.to_owned(), "true".to_owned()),
        )
    };
    let read_only: Edit = |spec| spec.task.container.mounts[0].read_only = true;
    let cases: [(&str, u64, Edit, u64); 5] = [
        (GOOD, 1, |_| (), 0),
        (GOOD, 1, allow, 1),
        (GOOD, 1, read_only, 1),
        (GOOD, 2, |_| (), 2),
        ("postgres:17", 1, allow, 0),
    ];
    for (index, (image, replicas, edit, kept)) in cases.into_iter().enumerate() {
        let mut spec = with_volume(published(image, replicas), "data");
        edit(&mut spec);
        let mut site = Site::new(spec);
        site.deploy(if image == GOOD {
            "hangs"
        } else {
            "postgres:18"
        });
        site.run_for(1);
        assert_eq!(site.serving(image), kept, "case {index}");
    }
}

#[test]
fn database_is_not_scaled_onto_its_own_files() {
    let mut spec = with_volume(published("redis:7", 1), "data");
    spec.labels
        .insert("orch.volumes".to_owned(), "move".to_owned());
    let mut site = Site::new(spec);
    let scale = |spec: &mut ServiceSpec| spec.mode = ServiceMode::Replicated { replicas: 2 };
    let error = site.bench.update(&site.id, scale).unwrap_err().to_string();
    assert!(error.contains("the same files"), "{error}");
}

#[test]
fn drain_starts_the_replacement_of_a_stateless_task_first() {
    let mut site = Site::new(published(GOOD, 1));
    let old = site.tasks(GOOD).remove(0);
    let index = (0..3).find(|index| Some(site.bench.node(*index)) == old.node);
    apply(&mut site, &Event::Drain(index.unwrap()));
    while !site.bench.step().is_empty() {}
    assert_eq!(site.tasks(GOOD).len(), 2);
    site.run_for(10);
    assert_eq!((site.tasks(GOOD).len(), site.serving(GOOD)), (1, 1));
}
