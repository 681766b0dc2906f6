//! The volumes of a service that `compose stop` has stopped.

use orch_common::labels::files::FILES;
use orch_units::Digest;

use super::*;
use crate::objects::mount::MountSource;
use crate::objects::service::ServiceMode;

/// A service whose directory `data` has only files, and the index of its first task's node.
fn stopped_with_files(replicas: u64) -> (Bench, usize) {
    let mut spec = db("move");
    spec.mode = ServiceMode::Replicated { replicas };
    if let MountSource::Volume { labels, .. } = &mut spec.task.container.mounts[0].source {
        labels.insert(FILES.to_owned(), Digest::LOWEST.to_string());
    }
    let mut bench = Bench::with_nodes(3);
    let id = bench.create(service_spec("db", 0));
    for is_stopped in [false, true] {
        // A user would have to push the files first.
        let mut service = bench.service(&id);
        (service.spec, service.spec_version, service.is_stopped) = (spec.clone(), 2, is_stopped);
        bench.change(|tx| tx.put(service));
        bench.run_for(10);
    }
    assert!(bench.state.volume_by_name("data").is_none());
    let node = bench.tasks(&id)[0].node.clone();
    let index = (0..3).find(|index| Some(bench.node(*index)) == node);
    (bench, index.unwrap())
}

#[test]
fn directory_that_gets_data_while_its_service_is_stopped_is_tracked() {
    let (mut bench, index) = stopped_with_files(1);
    bench.has_volume(index, "data");
    bench.settle();
    assert_eq!(bench.owner("data"), Some(bench.node(index)));
}

#[test]
fn stop_does_not_tie_replicas_with_a_copy_each_to_one_node() {
    let (mut bench, index) = stopped_with_files(3);
    bench.has_volume(index, "data");
    bench.settle();
    assert!(bench.state.volume_by_name("data").is_none());
}

#[test]
fn directory_that_the_last_task_writes_as_it_ends_is_tracked_with_the_report() {
    let mut spec = db("move");
    if let MountSource::Volume { labels, .. } = &mut spec.task.container.mounts[0].source {
        labels.insert(FILES.to_owned(), Digest::LOWEST.to_string());
    }
    let mut bench = Bench::with_nodes(3);
    let id = bench.create(service_spec("db", 0));
    let mut service = bench.service(&id);
    (service.spec, service.spec_version) = (spec, service.spec_version + 1);
    bench.change(|tx| tx.put(service));
    bench.run_for(10);
    let node = bench.serving(&id).node.clone().unwrap();
    let mut service = bench.service(&id);
    service.spec.mode = ServiceMode::Replicated { replicas: 0 };
    bench.change(|tx| tx.put(service));
    bench.step();
    assert!(bench.wanted(&id).is_empty());
    let volumes = HostVolumes::of(["data".to_owned()].into());
    let reported = bench.write(|tx| {
        control::report_volumes(tx, &node, volumes).map(|()| tx.volume_by_name("data").is_some())
    });
    assert!(reported.unwrap());
    bench.run_for(10);
    assert_eq!(bench.owner("data"), Some(node));
}
