//! The workload of the clusters that have leases, sleep and primaries, and what their users do.
//!
//! The stack `shop` sleeps. It has a service with automatic recovery, which depends on one with a
//! primary. Two services like these never sleep. `world::shop` connects all this to the managers.

pub(super) mod lease;
pub(super) mod primary;
pub(super) mod sleep;

use orch_core::cluster::consensus::Group;
use orch_core::control::{self, Command, ControlError, VolumeCommand};
use orch_core::networking::network::Protocol;
use orch_core::objects::ServiceSpec;
use orch_core::objects::options::primary::PRIMARY;
use orch_core::objects::options::sleep::{AFTER, DEPENDS_ON};
use orch_core::objects::options::volumes::{RECOVER_AFTER, RECOVER_MAX_LOSS};
use orch_core::objects::service::{PortConfig, PublishMode, ServiceMode};
use orch_core::objects::token::STACK;
use orch_core::store::Tx;

use crate::dice::Dice;
use crate::user::{self, volumes};

/// The name of the stack.
pub(super) const NAME: &str = "shop";
const SLEEPS: [(&str, &str); 2] = [(STACK, NAME), (AFTER, "10s")];

fn labeled(mut spec: ServiceSpec, labels: &[(&str, &str)]) -> ServiceSpec {
    spec.labels.extend(
        labels
            .iter()
            .map(|&(key, value)| (key.to_owned(), value.to_owned())),
    );
    spec
}

fn with_lease(name: &str) -> ServiceSpec {
    let spec = volumes::spec(name, &[&format!("tracked-{name}")], "pause");
    // The managers' clocks are wrong by hours.
    labeled(spec, &[(RECOVER_AFTER, "10s"), (RECOVER_MAX_LOSS, "12h")])
}

fn with_primary(name: &str, replicas: u64) -> ServiceSpec {
    let mut spec = ServiceSpec {
        labels: Default::default(),
        mode: ServiceMode::Replicated { replicas },
        ..volumes::spec(name, &[], "pause")
    };
    spec.endpoint.ports.push(PortConfig {
        name: String::new(),
        protocol: Protocol::Tcp,
        target: 5432,
        published: None,
        mode: PublishMode::Ingress,
    });
    labeled(spec, &[(PRIMARY, "exec:is-primary")])
}

fn deploy(tx: &mut Tx<'_>) -> Result<(), ControlError> {
    volumes::create_repository(tx)?;
    let cart = labeled(with_lease("cart"), &[(DEPENDS_ON, "db")]);
    let specs = [
        labeled(with_primary("db", 2), &SLEEPS),
        labeled(cart, &SLEEPS),
        with_primary("queue", 3),
        with_lease("kv"),
    ];
    specs
        .into_iter()
        .try_for_each(|spec| control::create_service(tx, spec).map(drop))
}

/// Deploys the services, which is refused until there are three managers. After that, sometimes
/// makes a random request.
pub(super) fn act(tx: &mut Tx<'_>, group: &Group, dice: &mut Dice) -> Result<(), ControlError> {
    let Some(service) = dice.pick(&Vec::from_iter(tx.services().cloned())) else {
        return deploy(tx);
    };
    let (id, version, mut spec) = (&service.id, service.meta.version, service.spec.clone());
    let command = match dice.number(0..=39) {
        0..=7 => Command::Sleep(NAME.to_owned()),
        8 => Command::Wake(NAME.to_owned()),
        9..=10 => Command::Volume(VolumeCommand::Move {
            name: format!("tracked-{}", spec.name),
            to: None,
        }),
        11 => return user::set_availability(tx, group, dice),
        12 => {
            spec.task.force_update += 1;
            return control::update_service(tx, id, version, spec);
        }
        13..=15 if spec.labels.contains_key(RECOVER_AFTER) => {
            let length = format!("{}s", dice.number(10..=30));
            return control::update_service(
                tx,
                id,
                version,
                labeled(spec, &[(RECOVER_AFTER, &length)]),
            );
        }
        _ => return Ok(()),
    };
    control::run(tx, command, group).map(drop)
}
