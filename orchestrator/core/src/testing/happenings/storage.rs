//! Random events about tracked volumes, their operations, and floating IPs.

use std::net::IpAddr;

use proptest::prelude::*;

use super::{Happening, NEEDS, NODES, happening, nth, options};
use crate::cluster::consensus::Group;
use crate::control::{self, AddressCommand, Command, VolumeCommand};
use crate::objects::floating::{AddressReport, Announce, Claim};
use crate::objects::operation::{OperationEvent, Progress, RestoreRequest, VolumeReport};
use crate::objects::service::ServiceMode;
use crate::objects::{Content, FileKind, FileSpec, ServiceSpec};
use crate::testing::fixture::faults::with_volume;
use crate::testing::fixture::{Bench, service_spec, with_labels};
use crate::volumes::volume_lifecycle;

const REPOSITORY: &str = "offsite";
const MOVE: (&str, &str) = ("orch.volumes", "move");
const SCHEDULE: (&str, &str) = ("orch.volumes.backup", "* * * * *");
const TO: (&str, &str) = ("orch.volumes.backup.to", REPOSITORY);
const LABELS: [&[(&str, &str)]; 5] = [
    &[],
    &[MOVE],
    &[MOVE, ("orch.placement.group", "together")],
    &[SCHEDULE, TO],
    &[MOVE, SCHEDULE, TO],
];
const MOUNTS: [&[&str]; 6] = [
    &[],
    &["a"],
    &["b"],
    &["a", "b"],
    &["c"],
    &["data-{{.Task.Slot}}"],
];

/// An event; indexes are taken modulo the number of objects.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Event {
    /// One of a few services is created or updated.
    Deploy {
        labels: usize,
        mounts: usize,
        service: usize,
    },
    /// A user asks for something about a volume.
    Request { volume: usize, kind: usize },
    /// A worker reports on an operation.
    Report { operation: usize, kind: usize },
    /// All copies succeed.
    Copy,
    /// A user changes a floating IP, or the nodes report on all.
    Address { number: u8, kind: usize },
}

/// These events among all others.
pub(crate) fn mixed() -> impl Strategy<Value = Happening> {
    let event = prop_oneof![
        3 => (0..LABELS.len(), 0..MOUNTS.len(), 0..5_usize)
            .prop_map(|(labels, mounts, service)| Event::Deploy { labels, mounts, service }),
        4 => (0..100_usize, 0..9_usize).prop_map(|(volume, kind)| Event::Request { volume, kind }),
        4 => (0..100_usize, 0..4_usize)
            .prop_map(|(operation, kind)| Event::Report { operation, kind }),
        4 => Just(Event::Copy),
        3 => (1..3_u8, 0..6_usize).prop_map(|(number, kind)| Event::Address { number, kind }),
    ];
    prop_oneof![
        14 => event.prop_map(Happening::Storage),
        8 => happening(),
        4 => Just(Happening::Options(options::Event::Obey)),
        1 => (0..3_usize, any::<bool>())
            .prop_map(|(node, drain)| Happening::Availability { node, drain }),
        1 => (0..100_usize).prop_map(|service| Happening::Remove { service }),
        2 => (0..70_000_u64).prop_map(|millis| Happening::Pass { millis }),
    ]
}

/// A cluster with the services `db0` to `db6`. Each has a movable volume of the same name, with a
/// schedule.
pub(crate) fn bench() -> Bench {
    let mut bench = super::bench();
    let secret = FileSpec {
        name: REPOSITORY.to_owned(),
        labels: Default::default(),
        data: Content(b"RESTIC_REPOSITORY=/r\nRESTIC_PASSWORD=p".to_vec()),
        is_template: false,
    };
    bench
        .write(|tx| control::create_file(tx, FileKind::Secret, secret))
        .unwrap();
    for name in (0..7).map(|number| format!("db{number}")) {
        let spec = spec(&name, &[MOVE, SCHEDULE, TO], &[&name]);
        bench.write(|tx| control::create_service(tx, spec)).unwrap();
    }
    bench.step();
    options::happen(&mut bench, options::Event::Obey);
    happen(&mut bench, Event::Copy);
    bench.settle();
    bench
}

fn spec(name: &str, labels: &[(&str, &str)], mounts: &[&str]) -> ServiceSpec {
    let spec = with_labels(service_spec(name, 1), labels);
    mounts.iter().copied().fold(spec, with_volume)
}

/// Lets an event happen. It may be refused.
pub(crate) fn happen(bench: &mut Bench, event: Event) {
    match event {
        Event::Deploy {
            labels,
            mounts,
            service,
        } => {
            let mut spec = spec(&format!("app{service}"), LABELS[labels], MOUNTS[mounts]);
            match service {
                0 => spec.mode = ServiceMode::Global,
                1 => spec.mode = ServiceMode::Replicated { replicas: 2 },
                _ => {}
            }
            NEEDS[service % 2](&mut spec);
            let deployed = bench.write(|tx| match tx.service_by_name(&spec.name).cloned() {
                Some(old) => control::update_service(tx, &old.id, old.meta.version, spec),
                None => control::create_service(tx, spec).map(drop),
            });
            deployed.ok();
        }
        Event::Request { volume, kind } => request(bench, volume, kind),
        Event::Report { operation, kind } => report(bench, operation, kind),
        Event::Copy => bench.change(crate::cluster::plan::simulate_copies),
        Event::Address { number, kind } => address(bench, [203, 0, 113, number].into(), kind),
    }
}

fn run(bench: &mut Bench, command: Command) {
    bench
        .write(|tx| control::run(tx, command, &Group::default()))
        .ok();
}

fn request(bench: &mut Bench, index: usize, kind: usize) {
    let Some(name) = nth(bench.state.volumes(), index).map(|volume| volume.name.clone()) else {
        return;
    };
    let (repository, node) = (
        Some(REPOSITORY.to_owned()),
        bench.node(index % usize::from(NODES)),
    );
    let command = match kind {
        0 => VolumeCommand::Backup { name, repository },
        1 => VolumeCommand::Move { name, to: None },
        2 | 3 => VolumeCommand::Restore(RestoreRequest {
            name,
            repository,
            new_name: (kind == 3).then(|| "c".to_owned()),
            ..RestoreRequest::default()
        }),
        4 => VolumeCommand::Cancel(name),
        5 => VolumeCommand::Adopt {
            name,
            node,
            copy: None,
        },
        6 => VolumeCommand::Forget(name),
        7 => VolumeCommand::RemoveOldCopies(name),
        _ => VolumeCommand::Remove(name),
    };
    run(bench, Command::Volume(command.queued()));
}

fn report(bench: &mut Bench, index: usize, kind: usize) {
    let Some(operation) = nth(bench.state.operations().cloned(), index) else {
        return;
    };
    let names = operation.volumes.iter().cloned();
    let event = match kind {
        0 | 2 if operation.goal().is_some() => OperationEvent::Surveyed(None),
        0 => OperationEvent::Saved {
            snapshots: names.map(|name| (name, "0123abcd".to_owned())).collect(),
            message: String::new(),
            pause: None,
            flaw: None,
        },
        1 => OperationEvent::Progress(Progress::default()),
        2 => OperationEvent::Done(Progress::default()),
        _ => OperationEvent::Failed("no space".to_owned()),
    };
    let (id, phase) = (operation.id.clone(), operation.phase);
    let reports = vec![VolumeReport::Operation { id, phase, event }];
    bench.change(|tx| volume_lifecycle::report(tx, &operation.worker, reports));
}

fn address(bench: &mut Bench, address: IpAddr, kind: usize) {
    let command = match kind {
        0 | 1 => AddressCommand::Create {
            address,
            announce: Announce::Arp,
            constraints: Vec::new(),
        },
        2 => AddressCommand::Move { address, to: None },
        3 => AddressCommand::Remove(address),
        _ => return report_addresses(bench),
    };
    run(bench, Command::Address(command));
}

fn report_addresses(bench: &mut Bench) {
    for node in bench.state.clone().nodes() {
        let reports = bench.state.floating_ips().map(|ip| {
            let claim = ip
                .holders
                .contains(&node.id)
                .then_some((ip.epoch, Claim::Held));
            (
                ip.address,
                AddressReport {
                    announce: ip.announce,
                    obstacle: None,
                    claim,
                },
            )
        });
        let reports = reports.collect();
        bench
            .write(|tx| control::report_addresses(tx, &node.id, reports))
            .unwrap();
    }
}
