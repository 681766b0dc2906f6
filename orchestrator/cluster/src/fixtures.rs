//! A small cluster state for the tests of this crate and of the crates that use it.
#![allow(clippy::unwrap_used, reason = "a test that cannot begin has failed")]

use orch_core::base::ids::{NetworkId, NodeId, ServiceId, TaskId};
use orch_core::base::time::Timestamp;
use orch_core::networking::network::{Subnet, Vni};
use orch_core::objects::network::NetworkSpec;
use orch_core::objects::service::{Endpoint, EndpointSpec, ServiceMode};
use orch_core::objects::task::{
    ContainerStatus, NetworkAttachment, TaskOwner, TaskSpec, TaskStatus,
};
use orch_core::objects::{Labels, Meta, Network, Service, ServiceSpec, SlotId, Task};
use orch_core::store::{Change, State as Store};
use orch_core::tasks::task_state::{DesiredState, TaskState};

/// A replicated service with one task, at the second version of its spec.
pub fn service(bits: u128, name: &str) -> Service {
    Service {
        id: ServiceId::from_random(bits),
        meta: Meta::default(),
        spec: ServiceSpec {
            name: name.to_owned(),
            labels: Labels::from([("app".to_owned(), name.to_owned())]).into(),
            task: TaskSpec::default(),
            mode: ServiceMode::Replicated { replicas: 1 },
            networks: Vec::new(),
            update: None,
            rollback: None,
            endpoint: EndpointSpec::default(),
        },
        spec_version: 2,
        previous_spec: None,
        endpoint: Endpoint::default(),
        update_status: None,
        job: None,
        credentials: None,
        runs: None,
        balance: None,
        trial: None,
        deployer: None,
        is_stopped: false,
        restarted_from: None,
    }
}

/// The network that all tasks of [`state`] are attached to.
pub fn network() -> Network {
    Network {
        id: NetworkId::from_random(50),
        meta: Meta {
            version: 3,
            ..Meta::default()
        },
        spec: NetworkSpec {
            name: "sandbox".to_owned(),
            labels: Labels::new(),
            attachable: true,
            internal: false,
            ingress: false,
            ipv6: false,
            ipam: Vec::new(),
            mtu: None,
            encrypted: None,
            declared: None,
        },
        vni: Vni(4097),
        subnets: vec![Subnet {
            range: "10.0.10.0/24".parse().unwrap(),
            gateway: "10.0.10.1".parse().unwrap(),
        }],
        last_address: None,
        last_address_v6: None,
        last_port: None,
        is_prepared: false,
    }
}

fn task(bits: u128, owner: TaskOwner, desired: DesiredState) -> Task {
    let status = TaskStatus {
        container: Some(ContainerStatus {
            id: "c1".to_owned(),
            pid: 42,
            ..ContainerStatus::default()
        }),
        ..TaskStatus::new(
            TaskState::Running,
            Timestamp::from_nanos(1_700_000_000_000_000_000),
            "started",
        )
    };
    Task {
        spec_version: 2,
        node: Some(NodeId::from_random(9)),
        desired,
        attachments: vec![NetworkAttachment {
            network: network().id,
            addresses: vec!["10.0.10.5/24".parse().unwrap()],
            aliases: Vec::new(),
        }],
        ..Task::new(
            TaskId::from_random(bits),
            owner,
            TaskSpec::default().into(),
            status,
        )
    }
}

/// A task of the service's only slot.
pub fn replica(bits: u128, service: &Service, desired: DesiredState) -> Task {
    let owner = TaskOwner::Service {
        labels: service.spec.labels.clone(),
        id: service.id.clone(),
        name: service.spec.name.clone(),
        slot: SlotId::Number(1),
    };
    task(bits, owner, desired)
}

/// Service `web` with a current and an old task, service `db` with one task, and an attachment.
pub fn state() -> Store {
    let (web, db) = (service(1, "web"), service(2, "db"));
    let mut old = replica(11, &web, DesiredState::Shutdown);
    old.spec_version = 1;
    old.spec = TaskSpec {
        force_update: 1,
        ..TaskSpec::default()
    }
    .into();
    let tasks = [
        replica(10, &web, DesiredState::Running),
        old,
        replica(12, &db, DesiredState::Running),
        task(
            13,
            TaskOwner::Attachment {
                endpoint: "e".to_owned(),
                of_swarm: false,
            },
            DesiredState::Running,
        ),
    ];
    let mut changes = vec![
        Change::Put(network().into()),
        Change::Put(web.into()),
        Change::Put(db.into()),
    ];
    changes.extend(tasks.into_iter().map(|task| Change::Put(task.into())));
    let mut state = Store::default();
    state.apply(7, changes).unwrap();
    state
}
