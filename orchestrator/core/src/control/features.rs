//! The features that need a level, in one table.
//!
//! Only what an older orchd would misread or lose belongs here. What it can ignore without harm
//! does not need a level.

use std::sync::Arc;

use super::http::HttpCommand;
use super::network::encrypts_by_default;
use super::token::TokenCommand;
use super::{AddressCommand, Command, ControlError, VolumeCommand, encryption};
use crate::level::{Level, below};
use crate::objects::options::balancing::{BALANCE, LOCAL_INGRESS, PREFER};
use crate::objects::options::cluster::{CRON_ZONE, HOST_LOSS_DELAY};
use crate::objects::options::container::{
    API_ROLE, ATTACHED, ENGINE_SOCKET, EXPOSE, GPUS, HEALTH, NO_NETWORK, OWN_NAMES, REPLICA_NAME,
};
use crate::objects::options::cron::has_options;
use crate::objects::options::endpoint::{RETIRED, has_address_list};
use crate::objects::options::has_extended_units;
use crate::objects::options::placement::{FAILOVER, GROUP};
use crate::objects::options::primary::PRIMARY;
use crate::objects::options::rebalance::REBALANCE;
use crate::objects::options::update::CANARY;
use crate::objects::options::{hooks, http, namespaces, policy, runtime, sleep, volumes};
use crate::objects::schedule::Schedule;
use crate::objects::{Node, ServiceSpec};
use crate::orchestrate::cron;
use crate::store::State;

/// A feature that is newer than the first release.
struct Feature {
    /// Its name for users.
    name: &'static str,
    /// An orchd below this level misreads or loses it.
    level: Level,
    /// The first orchd with this level.
    version: &'static str,
    /// Whether a command uses it.
    is_used: fn(&State, &Command) -> bool,
    /// Whether it also concerns nodes without tasks. Then a node that has gone back below the
    /// cluster's level, and so gets no tasks, prevents it too.
    concerns_all_nodes: bool,
}

const FEATURES: &[Feature] = &[
    // Older nodes reject every task with a label below "orch." that they do not know.
    Feature {
        name: ENGINE_SOCKET,
        level: Level(2),
        version: "0.2.0",
        is_used: |_, command| has_container_label(command, ENGINE_SOCKET),
        concerns_all_nodes: false,
    },
    // Older nodes send the packets of every network in plain text.
    Feature {
        name: "an encrypted network",
        level: encryption::LEVEL,
        version: encryption::VERSION,
        is_used: asks_for_encryption,
        concerns_all_nodes: true,
    },
    // An older leader runs a scheduled job at once, and forgets which runs have begun.
    Feature {
        name: "a scheduled job",
        level: cron::LEVEL,
        version: "0.3.0",
        is_used: |_, command| asks_for_schedule(command),
        concerns_all_nodes: false,
    },
    // An older leader cannot parse it, and stops running the job.
    fourth("the syntax of this schedule", |_, command| {
        let schedule = spec_of(command).and_then(|spec| Schedule::of(spec).ok()?);
        let timing = schedule.map(|schedule| schedule.timing);
        timing.is_some_and(|timing| !timing.is_of_add_on && timing.timetable.needs_level_4)
    }),
    // An older leader refuses every later update of a service with a label that it does not know.
    Feature {
        name: "rebalancing",
        level: cron::LEVEL,
        version: "0.3.0",
        is_used: |_, command| {
            matches!(command, Command::Rebalance(_)) || has_label(command, REBALANCE)
        },
        concerns_all_nodes: false,
    },
    Feature {
        name: RETIRED,
        level: Level(3),
        version: "0.3.0",
        is_used: |_, command| has_label(command, RETIRED),
        concerns_all_nodes: false,
    },
    // An older leader refuses every later update of a service with one of these two.
    fourth(
        "the failure action \"rollback\" for a rollback",
        |_, command| spec_of(command).is_some_and(ServiceSpec::rolls_back_rollback),
    ),
    fourth("a published port on the host network", |_, command| {
        spec_of(command).is_some_and(ServiceSpec::publishes_on_host)
    }),
    fourth("orch.host-loss-delay on a service", |_, command| {
        has_label(command, HOST_LOSS_DELAY)
    }),
    fourth(
        "this syntax of a duration or size in a label",
        |_, command| uses_extended_units(command),
    ),
    fourth(BALANCE, |_, command| has_label(command, BALANCE)),
    fourth(CANARY, |_, command| {
        matches!(command, Command::PromoteService { .. }) || has_label(command, CANARY)
    }),
    fourth(PREFER, |_, command| has_label(command, PREFER)),
    fourth("choosing the copy of a volume", |_, command| {
        matches!(
            command,
            Command::AcceptVolumes { .. } | Command::RevertVolumes { .. }
        )
    }),
    fourth(volumes::POLICY, |_, command| asks_for_volumes(command)),
    fifth("automatic recovery", |_, command| {
        has_label(command, volumes::RECOVER_MAX_LOSS)
    }),
    sixth("a new context for a token", |_, command| {
        matches!(command, Command::Token(TokenCommand::SetCertificate { .. }))
    }),
    sixth("copying data", |_, command| asks_for_clones(command)),
    sixth("verifying a backup", |_, command| {
        matches!(command, Command::Volume(VolumeCommand::Verify(_)))
            || has_label(command, volumes::VERIFY)
    }),
    sixth("a load balancer in front of the proxy", |_, command| {
        has_container_label(command, http::BALANCER)
    }),
    sixth("sharing a namespace", |_, command| {
        spec_of(command).is_some_and(|spec| namespaces::has_options(&spec.task.container.labels))
    }),
    sixth("a group of routes", |_, command| {
        let specs = spec_of(command).into_iter();
        let mut ports = specs.flat_map(|spec| spec.options().http.values());
        ports.any(|port| port.groups.keys().any(|name| !name.is_empty()))
    }),
    sixth("rotating the keys of HTTPS", |_, command| {
        matches!(command, Command::Http(HttpCommand::Rotate { .. }))
    }),
    // An older leader gives the task another address.
    sixth("a fixed address", |_, command| {
        spec_of(command).is_some_and(|spec| spec.task.has_fixed_address())
    }),
    sixth("a post_start or pre_stop hook", |_, command| {
        hooks::LABELS
            .iter()
            .any(|label| has_container_label(command, label))
    }),
    sixth("a runtime, domain name or CPU weight", |_, command| {
        runtime::LABELS
            .iter()
            .any(|label| has_container_label(command, label))
    }),
    // An older node closes the port.
    Feature {
        concerns_all_nodes: true,
        ..sixth("a port on several addresses", |_, command| {
            spec_of(command).is_some_and(|spec| has_address_list(&spec.labels))
        })
    },
    sixth("forcing a stack to sleep", |_, command| {
        matches!(command, Command::ForceSleep(_))
    }),
    sixth("a plan for a project", |_, command| {
        matches!(command, Command::Stack(_))
    }),
    fifth("queueing an operation", |_, command| {
        matches!(command, Command::Volume(VolumeCommand::Enqueue(_)))
    }),
    fourth("storing images and files in the cluster", |_, command| {
        matches!(command, Command::PutArtifact(_) | Command::RemoveImage(_))
    }),
    fourth("starting ended replicas", |_, command| {
        matches!(command, Command::StartService(_))
    }),
    // An older node sends the replies of a moved connection to the previous holder.
    Feature {
        concerns_all_nodes: true,
        ..fourth("a floating IP", |_, command| {
            matches!(command, Command::Address(AddressCommand::Create { .. }))
        })
    },
    // An older node enforces none of these.
    Feature {
        concerns_all_nodes: true,
        ..fourth("network policy", |_, command| asks_for_policy(command))
    },
    Feature {
        concerns_all_nodes: true,
        ..fourth("a ban or rate limit", |_, command| {
            let options = spec_of(command).map(|spec| &spec.options().endpoint);
            let mut ports = options.iter().flat_map(|options| options.ports.values());
            matches!(command, Command::Ban(_)) || ports.any(|port| port.sources.rate.is_some())
        })
    },
    fifth(
        "the owner of a ban",
        |_, command| matches!(command, Command::Ban(ban) if ban.owner().is_some()),
    ),
    fifth("a backup schedule", |_, command| {
        matches!(command, Command::Backup(_))
    }),
    fifth(EXPOSE, |_, command| has_container_label(command, EXPOSE)),
    fifth("sending notifications", |_, command| {
        matches!(command, Command::Receiver(_))
    }),
    fifth(HEALTH, |_, command| has_container_label(command, HEALTH)),
    fifth(OWN_NAMES, |_, command| {
        has_container_label(command, OWN_NAMES)
    }),
    fifth(REPLICA_NAME, |_, command| {
        has_container_label(command, REPLICA_NAME)
    }),
    // An older node cannot read the frontend of a route.
    Feature {
        concerns_all_nodes: true,
        ..fifth("HTTPS by host name", |_, command| asks_for_http(command))
    },
    // An older node keeps its connections to a demoted task.
    Feature {
        concerns_all_nodes: true,
        ..fifth(PRIMARY, |_, command| has_label(command, PRIMARY))
    },
    fifth(LOCAL_INGRESS, |_, command| {
        has_label(command, LOCAL_INGRESS)
    }),
    fifth("updating a token", |_, command| {
        matches!(command, Command::Token(TokenCommand::Update(_)))
    }),
    fifth("a pattern of stacks", |_, command| {
        has_stack_pattern(command)
    }),
    fifth("the grant --logs", |_, command| grants_logs(command)),
    // An older node refuses the clients of a sleeping service.
    Feature {
        concerns_all_nodes: true,
        ..fifth("sleep", |_, command| {
            matches!(command, Command::Sleep(_) | Command::Wake(_))
                || has_label(command, sleep::AFTER)
                || has_label(command, sleep::DEPENDS_ON)
        })
    },
    fourth("access by tokens", |_, command| {
        matches!(command, Command::Token(_))
    }),
    fourth(API_ROLE, |_, command| {
        has_container_label(command, API_ROLE)
    }),
    fourth(GROUP, |_, command| has_label(command, GROUP)),
    fourth(FAILOVER, |_, command| has_label(command, FAILOVER)),
    fourth(GPUS, |_, command| has_container_label(command, GPUS)),
    fourth(ATTACHED, |_, command| {
        has_container_label(command, ATTACHED)
    }),
    fourth(NO_NETWORK, |_, command| {
        has_container_label(command, NO_NETWORK)
    }),
    fourth("a port on a loopback address", |_, command| {
        let options = spec_of(command).map(|spec| &spec.options().endpoint);
        let mut ports = options.iter().flat_map(|options| options.ports.values());
        ports.any(|port| port.bindings.named().any(|address| address.is_loopback()))
    }),
];

/// A feature of version 0.4.0.
const fn fourth(name: &'static str, is_used: fn(&State, &Command) -> bool) -> Feature {
    Feature {
        name,
        level: Level::FOURTH,
        version: "0.4.0",
        is_used,
        concerns_all_nodes: false,
    }
}

/// A feature of version 0.5.0.
const fn fifth(name: &'static str, is_used: fn(&State, &Command) -> bool) -> Feature {
    Feature {
        level: Level::FIFTH,
        version: "0.5.0",
        ..fourth(name, is_used)
    }
}

/// A feature of version 0.6.0.
const fn sixth(name: &'static str, is_used: fn(&State, &Command) -> bool) -> Feature {
    Feature {
        level: Level::SIXTH,
        version: "0.6.0",
        ..fourth(name, is_used)
    }
}

/// Maximum of nodes that an error message names.
const NAMED: usize = 3;

/// Fails unless every node understands the features that a command uses.
pub(crate) fn check(state: &State, command: &Command) -> Result<(), ControlError> {
    let mut used = FEATURES.iter().filter(|f| (f.is_used)(state, command));
    used.try_for_each(|feature| check_nodes(state, feature))
}

fn check_nodes(state: &State, feature: &Feature) -> Result<(), ControlError> {
    let is_new = feature.level > state.level();
    let counts =
        |node: &&Arc<Node>| is_new || (feature.concerns_all_nodes && node.description.is_some());
    let older = below(state, feature.level).filter(counts);
    let mut older: Vec<String> = older
        .map(|node| match &node.description {
            Some(known) => format!("{} has {}", node.name(), known.orchd_version()),
            None => format!("{} has not reported its version yet", node.name()),
        })
        .collect();
    if older.is_empty() {
        return Ok(());
    }
    let others = older.len().saturating_sub(NAMED);
    older.truncate(NAMED);
    if others > 0 {
        older.push(format!("{others} more have an older one"));
    }
    Err(ControlError::FailedPrecondition(format!(
        "{} needs orchd {} on every node; {}",
        feature.name,
        feature.version,
        older.join(", ")
    )))
}

fn asks_for_schedule(command: &Command) -> bool {
    if let Command::UpdateCluster { spec, .. } = command {
        return spec.labels.contains_key(CRON_ZONE);
    }
    matches!(command, Command::RunService(_))
        || spec_of(command).is_some_and(|spec| has_options(&spec.labels))
}

fn asks_for_policy(command: &Command) -> bool {
    if let Command::CreateNetwork(spec) = command {
        return spec.labels.contains_key(policy::ONLY);
    }
    matches!(command, Command::RestrictNetwork { .. })
        || policy::LABELS.iter().any(|it| has_label(command, it))
}

fn has_stack_pattern(command: &Command) -> bool {
    matches!(command, Command::Token(TokenCommand::Create(token))
        if token.rights.stacks.iter().any(|stack| stack.contains('*')))
}

fn grants_logs(command: &Command) -> bool {
    matches!(command, Command::Token(TokenCommand::Create(token)) if token.rights.grants.logs)
}

fn asks_for_clones(command: &Command) -> bool {
    if let Command::Token(TokenCommand::Create(token)) = command {
        return !token.rights.grants.data_sources.is_empty();
    } else if let Command::Token(TokenCommand::Update(update)) = command {
        return !update.added.data_sources.is_empty();
    }
    matches!(command, Command::Volume(VolumeCommand::Clone { .. }))
}

fn asks_for_http(command: &Command) -> bool {
    if let Command::Token(TokenCommand::Create(token)) = command {
        return token.rights.grants.traefik_labels || !token.rights.grants.hosts.is_empty();
    }
    matches!(command, Command::Http(change) if *change != HttpCommand::Disable)
        || has_container_label(command, http::PROXY)
        || spec_of(command).is_some_and(|spec| !spec.options().http.is_empty())
}

fn asks_for_volumes(command: &Command) -> bool {
    if let Command::UpdateCluster { spec, .. } = command {
        return volumes::has_options(&spec.labels);
    }
    matches!(command, Command::Volume(_))
        || spec_of(command).is_some_and(|spec| volumes::has_options(&spec.labels))
}

fn uses_extended_units(command: &Command) -> bool {
    if let Command::UpdateCluster { spec, .. } = command {
        return has_extended_units(&spec.labels);
    }
    spec_of(command).is_some_and(|spec| {
        has_extended_units(&spec.labels) || has_extended_units(&spec.task.container.labels)
    })
}

fn has_container_label(command: &Command, label: &str) -> bool {
    spec_of(command).is_some_and(|spec| spec.task.container.labels.contains_key(label))
}

fn has_label(command: &Command, label: &str) -> bool {
    spec_of(command).is_some_and(|spec| spec.labels.contains_key(label))
}

fn spec_of(command: &Command) -> Option<&ServiceSpec> {
    match command {
        Command::CreateService { spec, .. } | Command::UpdateService { spec, .. } => Some(spec),
        Command::RollbackService { .. }
        | Command::PromoteService { .. }
        | Command::RunService(_)
        | Command::StartService(_)
        | Command::PutArtifact(_)
        | Command::RemoveImage(_)
        | Command::Rebalance(_)
        | Command::AcceptVolumes { .. }
        | Command::RevertVolumes { .. }
        | Command::Volume(_)
        | Command::Address(_)
        | Command::Http(_)
        | Command::Token(_)
        | Command::Backup(_)
        | Command::Receiver(_)
        | Command::Sleep(_)
        | Command::ForceSleep(_)
        | Command::Wake(_)
        | Command::Stack(_)
        | Command::Ban(_)
        | Command::RestrictNetwork { .. }
        | Command::RemoveService(_)
        | Command::CreateNetwork(_)
        | Command::RemoveNetwork(_)
        | Command::SwitchEncryption { .. }
        | Command::CreateFile { .. }
        | Command::LabelFile { .. }
        | Command::ReplaceFile { .. }
        | Command::RemoveFile(_)
        | Command::UpdateNode { .. }
        | Command::RemoveNode { .. }
        | Command::UpdateCluster { .. } => None,
    }
}

fn asks_for_encryption(state: &State, command: &Command) -> bool {
    if let Command::CreateNetwork(spec) = command {
        spec.is_encrypted() || (spec.encrypted.is_none() && encrypts_by_default(state))
    } else if let Command::UpdateCluster { spec, .. } = command {
        spec.options().encrypt_networks && !encrypts_by_default(state)
    } else {
        matches!(command, Command::SwitchEncryption { .. })
    }
}
