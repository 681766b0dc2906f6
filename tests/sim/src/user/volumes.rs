//! Requests about tracked volumes. Users make them in a quarter of the clusters, with services of
//! their own, so that every task that mounts such a volume is bound to it.

use orch_core::cluster::consensus::Group;
use orch_core::control::{self, Command, ControlError, VolumeCommand};
use orch_core::objects::operation::Request;
use orch_core::objects::service::ServiceMode;
use orch_core::objects::task::ContainerSpec;
use orch_core::objects::{Content, FileKind, FileSpec, Labels, ServiceSpec, Task, TaskSpec};
use orch_core::store::{State, Tx};

use crate::dice::Dice;

/// Name, volume and policy. Two services share a volume.
const SERVICES: [(&str, &str, &str); 4] = [
    ("v0", "tracked-db", "move"),
    ("v1", "tracked-db", "move"),
    ("v2", "tracked-{{.Task.Slot}}", "move"),
    ("v3", "tracked-kv", "wait"),
];
pub(crate) const REPOSITORY: &str = "repository";

/// Whether this cluster is one of that quarter.
pub(crate) fn are_used(state: &State) -> bool {
    let digit = state.cluster().and_then(|c| c.id.as_str().bytes().last());
    digit.is_some_and(|digit| digit % 4 == 1)
}

/// The tracked volumes of a task, by their names alone.
pub(crate) fn of(task: &Task) -> Vec<String> {
    let names = task.local_volumes().into_iter();
    names.filter(|name| is_tracked(name)).collect()
}

pub(crate) fn is_tracked(volume: &str) -> bool {
    volume.starts_with("tracked-")
}

/// Makes most new services users of a tracked volume.
pub(super) fn choose(state: &State, spec: &mut ServiceSpec, dice: &mut Dice) {
    if !are_used(state) || dice.percent(25) {
        return;
    }
    let (name, volume, policy) = dice.pick(&SERVICES).unwrap_or(SERVICES[0]);
    name.clone_into(&mut spec.name);
    spec.task.container.mounts = vec![super::mount(volume)];
    for config in spec.update.iter_mut().chain(&mut spec.rollback) {
        config.order = super::order_of(name);
    }
    let labels = [
        ("orch.volumes", policy),
        ("orch.volumes.consistency", "stop"),
    ];
    spec.labels
        .extend(labels.map(|(key, value)| (key.to_owned(), value.to_owned())));
}

/// Creates the secret [`REPOSITORY`].
pub(crate) fn create_repository(tx: &mut Tx<'_>) -> Result<(), ControlError> {
    let secret = FileSpec {
        name: REPOSITORY.to_owned(),
        labels: Labels::new(),
        data: Content(b"RESTIC_REPOSITORY=/r\nRESTIC_PASSWORD=p".to_vec()),
        is_template: false,
    };
    control::create_file(tx, FileKind::Secret, secret).map(drop)
}

/// Half of the requests, once there are volumes.
pub(super) fn act(
    tx: &mut Tx<'_>,
    group: &Group,
    dice: &mut Dice,
) -> Option<Result<(), ControlError>> {
    let names = Vec::from_iter(tx.volumes().map(|volume| volume.name.clone()));
    if names.is_empty() || dice.percent(50) {
        return None;
    }
    let name = dice.pick(&names)?;
    let command = match dice.number(0..=9) {
        0..=4 => VolumeCommand::Enqueue(Request::Move { name, to: None }),
        5 => VolumeCommand::Cancel(name),
        6 => {
            // It may exist already.
            drop(create_repository(tx));
            let repository = Some(REPOSITORY.to_owned());
            VolumeCommand::Backup { name, repository }
        }
        _ => return Some(super::set_availability(tx, group, dice)),
    };
    Some(control::run(tx, Command::Volume(command), group).map(drop))
}

/// A service with one replica, whose volumes can move and have a backup schedule.
pub(crate) fn spec(name: &str, volumes: &[&str], consistency: &str) -> ServiceSpec {
    let labels = [
        ("orch.volumes", "move"),
        ("orch.volumes.consistency", consistency),
        ("orch.volumes.backup", "@every 40s"),
        ("orch.volumes.backup.to", REPOSITORY),
    ];
    let mounts = volumes.iter().map(|volume| {
        let mut mount = super::mount(volume);
        mount.target = format!("/{volume}");
        mount
    });
    ServiceSpec {
        name: name.to_owned(),
        labels: labels.map(|(key, value)| (key.into(), value.into())).into(),
        task: TaskSpec {
            container: ContainerSpec {
                image: "image:1".to_owned(),
                mounts: mounts.collect(),
                ..ContainerSpec::default()
            },
            ..TaskSpec::default()
        },
        networks: Vec::new(),
        mode: ServiceMode::Replicated { replicas: 1 },
        update: None,
        rollback: None,
        endpoint: Default::default(),
    }
}
