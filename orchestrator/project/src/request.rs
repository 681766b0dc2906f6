//! What a command asks of a stack.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Names;
use crate::branch::BranchRequest;
use crate::graph::{Dependencies, Graph};
use crate::record::Flags;
use crate::variables::Variables;

/// The input of the [planner](crate::planner).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Request {
    /// What to do.
    pub operation: Operation,
    /// The dependencies in the command's Compose files; empty if it has none.
    #[serde(default)]
    pub dependencies: Graph,
    /// `--timeout`: the grace period of the tasks that it stops, instead of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_timeout_seconds: Option<u32>,
}

/// What to do with which services.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub enum Operation {
    /// Gives services the specs that come with the request.
    Deploy(Deployment),
    /// Starts stopped services, and replicas that have ended.
    Start(Names),
    /// Stops services.
    Stop(Names),
    /// Kills the tasks of services all at once, and leaves the services stopped.
    Kill(Names),
    /// Stops and removes services, and then removes other objects.
    Remove(Removal),
}

impl Operation {
    /// The services that it deploys, starts, stops or removes.
    pub fn services(&self) -> Names {
        match self {
            Self::Deploy(deployment) => &deployment.services | &deployment.orphans,
            Self::Start(names) | Self::Stop(names) | Self::Kill(names) => names.clone(),
            Self::Remove(removal) => removal.services.clone(),
        }
    }

    /// Whether it concerns no object.
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Deploy(deployment) => {
                self.services().is_empty() && deployment.ended_imports.is_empty()
            }
            Self::Start(names) | Self::Stop(names) | Self::Kill(names) => names.is_empty(),
            Self::Remove(removal) => *removal == Removal::default(),
        }
    }
}

/// The command that a plan belongs to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verb {
    /// `up`
    #[default]
    Up,
    /// `create`, which leaves new and changed services stopped.
    Create,
    /// `stack deploy`, which follows Swarm's rules, and gives its stack no record.
    Swarm,
    /// `rollback`
    Rollback,
    /// `run`, which deploys the dependencies of its service.
    Run,
    /// `restart`
    Restart,
    /// `scale`
    Scale,
    /// `start`
    Start,
    /// `stop` and `kill`
    Stop,
    /// `down`, `rm`, `stack rm` and `stack prune`
    Remove,
    /// `backup`
    Backup,
    /// `restore`
    Restore,
}

/// The services that get a spec.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Deployment {
    /// The command.
    pub verb: Verb,
    /// Their names.
    pub services: Names,
    /// Those whose tasks are replaced even if their spec is unchanged.
    pub forced: Names,
    /// Those that must be removed first, because their mode changes.
    pub recreated: Names,
    /// Other services, which are removed before anything is deployed.
    pub orphans: Names,
    /// For some of those, the service that takes over its routes. It stays until that is ready.
    pub successors: BTreeMap<String, String>,
    /// For `run`: what its own task waits for.
    pub awaited: Dependencies,
    /// `--data-from` and `--egress`; `None` copies nothing, and keeps the stored settings.
    pub branch: Option<Box<BranchRequest>>,
    /// The volume that its one service, a job, is going to fill.
    pub import: Option<String>,
    /// Volumes whose import is complete, or of which no node has a part any more. That counts only
    /// once the job is gone.
    pub ended_imports: Names,
    /// The flags to remember for each service.
    pub settings: BTreeMap<String, Flags>,
    /// Where the variables of each service come from.
    pub variables: BTreeMap<String, Variables>,
    /// The ID of the project's home node, if it needs one.
    pub home: Option<String>,
    /// The volumes and paths that `x-orch.moved` allows in place of other data.
    pub chosen_data: Names,
    /// `--wait`: whether all services must become healthy or complete.
    pub waits_until_ready: bool,
    /// `--wait-timeout`: the least time that a starting replica gets.
    pub timeout_seconds: u64,
}

/// The objects to remove. Those that something else still uses are kept.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Removal {
    /// The services.
    pub services: Names,
    /// The secrets.
    pub secrets: Names,
    /// The configs.
    pub configs: Names,
    /// The networks.
    pub networks: Names,
    /// The pushed images.
    pub images: Names,
    /// The volumes, on all nodes.
    pub volumes: Names,
    /// Whether the table of data and the lasting flags go too, once the volumes are gone.
    pub forgets_data: bool,
    /// Whether its history, its home node and its earlier images and files go at the end.
    pub forgets_project: bool,
    /// For `stack prune`: the stack must have slept since this time, in nanoseconds since the Unix
    /// epoch.
    pub asleep_since: Option<u64>,
}
