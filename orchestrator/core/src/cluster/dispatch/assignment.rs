//! Everything that one node must know and do, as one value.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::difference::{Differ, Listed, Whole, differences};
use crate::base::ids::{CopyId, FileId, NetworkId, NodeId, TaskId};
use crate::cluster::trust::Trust;
use crate::networking::http::proxy::ProxyConfig;
use crate::networking::network::{DesiredNetwork, Frontend, Pool, Protocol};
use crate::objects::answer::{Demands, Survey};
use crate::objects::artifact::{AssignedArtifact, Digest};
use crate::objects::node::Role;
use crate::objects::options::primary::PrimaryCheck;
use crate::objects::task::ContainerSpec;
use crate::objects::{
    Level, Network, Operation, PullPolicy, RegistryCredentials, StoredFile, Task, Volume,
};
use crate::volumes::lease::{Fence, Fences, Renewal};

/// Everything that one node must know and do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Assignment {
    /// Store version it was computed from.
    pub version: u64,
    /// The node's tasks that have not ended, including those that must stop, and the ended ones
    /// that are kept as history: their containers stay for `docker logs`. The node removes the
    /// containers of all other tasks.
    pub tasks: Vec<Arc<Task>>,
    /// The secrets and configs of its operations and of the tasks that have not ended; a node gets
    /// no others.
    #[serde(default)]
    pub files: Vec<Arc<StoredFile>>,
    /// The networks of the tasks that have not ended and all attachable ones.
    pub networks: Arc<Vec<Arc<Network>>>,
    /// What every data plane must hold. Its version is not set.
    pub network: Arc<DesiredNetwork>,
    /// The ports on which only this host answers, for its own tasks.
    #[serde(default)]
    pub published: BTreeMap<Frontend, Pool>,
    /// The ports that each of these tasks uses on this host only.
    #[serde(default)]
    pub host_ports: BTreeMap<TaskId, BTreeSet<(Protocol, u16)>>,
    /// The credentials to pull images, for tasks that are not prepared yet.
    #[serde(default)]
    pub credentials: BTreeMap<TaskId, RegistryCredentials>,
    /// The pull policies of tasks that are not prepared yet, unless they have the default.
    #[serde(default)]
    pub pull_policies: BTreeMap<TaskId, PullPolicy>,
    /// The primary checks of the tasks that have not ended.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub primary_checks: BTreeMap<TaskId, PrimaryCheck>,
    /// The ports on which tasks must listen before they count as running.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub awaited_ports: BTreeMap<TaskId, BTreeSet<u16>>,
    /// What some of those ports must answer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub demands: BTreeMap<TaskId, Demands>,
    /// The tasks that are about to be replaced, and whose answers the managers need.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub surveys: BTreeMap<TaskId, Survey>,
    /// The pushed images and files that the node holds, or that its tasks still need.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub artifacts: BTreeMap<Digest, AssignedArtifact>,
    /// The tracked volumes of which the node has or gets a copy, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: BTreeMap<String, Arc<Volume>>,
    /// The operations of which the node is the source or the worker.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub operations: BTreeMap<CopyId, Arc<Operation>>,
    /// The cluster's level. Only nodes with 0.6.0 read it, to hold the volumes of sleeping stacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<Level>,
    /// The routes and keys of the HTTP proxy, if the node has a task of it.
    #[serde(default, skip_serializing_if = "ProxyConfig::is_empty")]
    pub http: Arc<ProxyConfig>,
    /// How often the node must send a heartbeat.
    pub heartbeat_period: Duration,
    /// Whether the node may move to a public address although a network is plain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_plain_text: bool,
    /// The node's role.
    #[serde(default)]
    pub role: Role,
    /// The node's id in the raft group, as the managers know it.
    #[serde(default)]
    pub member: Option<u64>,
    /// The roots that the node must trust; the last one must have issued its certificate.
    #[serde(default)]
    pub trust: Option<Trust>,
    /// Where each manager serves node-to-node calls.
    #[serde(default)]
    pub managers: Arc<BTreeMap<NodeId, SocketAddr>>,
    /// Tasks that the node rejects, with the reasons: it is too old to read them, or has no room.
    #[serde(default)]
    pub unreadable: BTreeMap<TaskId, String>,
}

differences! {
    /// What turns one assignment into another. Ignores versions, which change with every entry.
    AssignmentDifference of Assignment {
        tasks: Vec<Arc<Task>>,
        files: Vec<Arc<StoredFile>>,
        networks: Arc<Vec<Arc<Network>>>,
        network: Arc<DesiredNetwork>,
        published: BTreeMap<Frontend, Pool>,
        host_ports: BTreeMap<TaskId, BTreeSet<(Protocol, u16)>>,
        credentials: BTreeMap<TaskId, RegistryCredentials>,
        pull_policies: BTreeMap<TaskId, PullPolicy>,
        primary_checks: BTreeMap<TaskId, PrimaryCheck>,
        awaited_ports: BTreeMap<TaskId, BTreeSet<u16>>,
        demands: BTreeMap<TaskId, Demands>,
        surveys: BTreeMap<TaskId, Survey>,
        artifacts: BTreeMap<Digest, AssignedArtifact>,
        volumes: BTreeMap<String, Arc<Volume>>,
        operations: BTreeMap<CopyId, Arc<Operation>>,
        level: Option<Level>,
        http: Arc<ProxyConfig>,
        heartbeat_period: Duration,
        accepts_plain_text: bool,
        role: Role,
        member: Option<u64>,
        trust: Option<Trust>,
        managers: Arc<BTreeMap<NodeId, SocketAddr>>,
    }
    without version, unreadable
}

impl Whole for Role {}
impl Whole for Option<Level> {}
impl Whole for AssignedArtifact {}
impl Whole for Volume {}
impl Whole for Operation {}
impl Whole for PullPolicy {}
impl Whole for Demands {}
impl Whole for Survey {}
impl Whole for PrimaryCheck {}
impl Whole for RegistryCredentials {}

impl Differ for Option<Trust> {
    type Difference = (Self,);

    /// Ignores `spread`: a node that knows the roots does not need it again.
    fn difference(&self, next: &Self) -> Option<(Self,)> {
        let roots = |trust: &Self| trust.as_ref().map(|trust| trust.roots.clone());
        (roots(self) != roots(next)).then(|| (next.clone(),))
    }

    fn apply(&mut self, (next,): (Self,)) {
        *self = next;
    }
}

/// What turns one assignment into another, with its version.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AssignmentChange {
    version: u64,
    difference: Option<AssignmentDifference>,
    /// All of [`Assignment::unreadable`], if that has changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unreadable: Option<BTreeMap<TaskId, String>>,
}

impl AssignmentChange {
    /// Whether it only concerns the traffic between tasks, and no port of this host.
    pub fn is_of_traffic(&self) -> bool {
        let difference = self.difference.as_ref();
        let is_of_traffic = difference.is_none_or(|difference| {
            let others = AssignmentDifference {
                network: None,
                ..difference.clone()
            };
            let network = difference.network.as_ref();
            !others.is_any()
                && !network
                    .is_some_and(|network| network.has_other_ports() || network.has_other_gates())
        });
        self.unreadable.is_none() && is_of_traffic
    }
}

impl Listed for Task {
    type Id = TaskId;

    fn id(&self) -> &TaskId {
        &self.id
    }

    fn same_for_nodes(&self, other: &Self) -> bool {
        self == other
    }
}

impl Listed for Network {
    type Id = NetworkId;

    fn id(&self) -> &NetworkId {
        &self.id
    }

    /// Ignores which addresses were given last: that changes with every task of the cluster, and
    /// nodes do not need it.
    fn same_for_nodes(&self, other: &Self) -> bool {
        (&self.spec, self.vni, &self.subnets) == (&other.spec, other.vni, &other.subnets)
            && self.is_prepared == other.is_prepared
    }
}

impl Listed for StoredFile {
    type Id = FileId;

    fn id(&self) -> &FileId {
        &self.id
    }

    /// Ignores labels, which only users need.
    fn same_for_nodes(&self, other: &Self) -> bool {
        self.spec.data == other.spec.data
    }
}

impl Assignment {
    /// Whether the node is a manager, but no longer this member of the raft group: it was demoted
    /// and promoted again before it got an assignment, and must enrol again. Ignores assignments
    /// from before `since`, the entry that made it this member.
    pub fn disowns(&self, member: u64, since: u64) -> bool {
        self.role == Role::Manager && self.version >= since && self.member != Some(member)
    }

    /// Whether both are the same for a node. Ignores versions, which change with every entry.
    pub fn same_content(&self, other: &Self) -> bool {
        self.difference(other).is_none() && self.unreadable == other.unreadable
    }

    /// What turns this assignment into `next`; `None` if both are the same for a node.
    pub fn change_to(&self, next: &Self) -> Option<AssignmentChange> {
        let difference = self.difference(next);
        let unreadable = self.unreadable != next.unreadable;
        (difference.is_some() || unreadable).then(|| AssignmentChange {
            version: next.version,
            difference,
            unreadable: unreadable.then(|| next.unreadable.clone()),
        })
    }

    /// Applies what [`Self::change_to`] returned.
    pub fn apply_change(&mut self, change: AssignmentChange) {
        if let Some(difference) = change.difference {
            self.follow(difference);
        }
        if let Some(unreadable) = change.unreadable {
            self.unreadable = unreadable;
        }
        self.version = change.version;
    }

    /// Has the node reject the tasks that `last` does not have, for this reason.
    pub fn reject_new_tasks(&mut self, last: Option<&Self>, reason: &str) {
        let known = last.into_iter().flat_map(|last| &last.tasks);
        let known: BTreeSet<&TaskId> = known.map(|task| &task.id).collect();
        let (kept, new) = std::mem::take(&mut self.tasks)
            .into_iter()
            .partition::<Vec<_>, _>(|task| known.contains(&task.id));
        self.tasks = kept;
        let new = new.into_iter().map(|task| task.id.clone());
        self.unreadable
            .extend(new.map(|task| (task, reason.to_owned())));
    }

    /// Applies a difference that a manager sent.
    pub(super) fn follow(&mut self, difference: AssignmentDifference) {
        if let Some(tasks) = &difference.tasks {
            let readable = |id: &TaskId| tasks.put.readable.iter().any(|task| task.id == *id);
            self.unreadable
                .retain(|id, _| !tasks.gone.contains(id) && !readable(id));
            let unreadable = tasks.put.unreadable.iter();
            self.unreadable.extend(unreadable.filter_map(|task| {
                let id = TaskId::parse(&task.id).ok()?;
                let reason = &task.reason;
                let words = "orchd on this node is too old for this task: upgrade it";
                Some((id, format!("{words} ({reason})")))
            }));
        }
        self.apply(difference);
    }

    /// The pushed image of one of the node's tasks, unless it comes from a registry.
    pub fn pushed_image(&self, spec: &ContainerSpec) -> Option<(&Digest, &AssignedArtifact)> {
        match spec.image_ref().tag_name() {
            Some(name) => self
                .artifacts
                .iter()
                .find(|(_, image)| image.names.contains(&name)),
            None => self.artifacts.get_key_value(&spec.pinned_digest()?),
        }
    }

    /// What the node's data plane must hold.
    pub fn data_plane(&self) -> DesiredNetwork {
        let mut common = DesiredNetwork::clone(&self.network);
        if self.volumes.values().any(|volume| volume.lease.is_some()) {
            let mut fences = self.fences(&Renewal::default());
            fences.retain(|_, fence| *fence != Fence::Lifted);
            common.leased = fences.into_keys().collect();
        }
        common.on_host(self.version, self.published.clone())
    }

    /// The fences of the node's tasks after a renewal.
    pub fn fences(&self, renewal: &Renewal) -> Fences {
        let vnis = BTreeMap::from_iter(self.networks.iter().map(|own| (&own.id, own.vni)));
        let mut fences = BTreeMap::new();
        let mut tasks = Vec::from_iter(self.tasks.iter().filter(|task| task.holds_addresses()));
        // A fixed address belongs to the container that has started first, not to its replacement.
        tasks.sort_by_key(|task| (!task.has_started(), task.meta.created_at));
        for task in tasks {
            let fence = renewal.fence(&self.volumes, task);
            for attachment in &task.attachments {
                let Some(vni) = vnis.get(&attachment.network) else {
                    continue;
                };
                for address in &attachment.addresses {
                    fences.entry((*vni, address.addr())).or_insert(fence);
                }
            }
        }
        fences
            .into_iter()
            .filter_map(|(at, fence)| Some((at, fence?)))
            .collect()
    }
}
