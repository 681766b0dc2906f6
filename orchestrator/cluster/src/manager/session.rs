//! Events of the nodes' sessions, which the dispatcher sends to the leader.

use orch_core::base::ids::NodeId;
use orch_core::cluster::dispatch::{Claimant, Verdict};
use orch_core::projects::sleep::ActivityReport;
use orch_core::usage::{NodeSample, Usage};
use tokio::sync::oneshot;

/// An event of a node's session.
#[derive(Debug)]
pub enum SessionEvent {
    /// A host wants to be a node. If it is a copy of the node's host, it must not get a session.
    Claimed {
        /// The node.
        node: NodeId,
        /// The host.
        claimant: Claimant,
        /// Receives the decision.
        verdict: oneshot::Sender<Verdict>,
    },
    /// The node registered, which ends any earlier session.
    Opened {
        /// The node.
        node: NodeId,
        /// Id of the new session.
        session: String,
    },
    /// The node sent a heartbeat.
    Beat {
        /// The node.
        node: NodeId,
        /// Id of the session that the heartbeat is for.
        session: String,
        /// Receives whether that session is valid. If it is not, the node must register again.
        alive: oneshot::Sender<bool>,
    },
    /// The node sent a sample.
    Measured {
        /// The node.
        node: NodeId,
        /// What it and its tasks use.
        sample: Box<NodeSample>,
    },
    /// The node reported the clients of sleep groups.
    Observed {
        /// The node.
        node: NodeId,
        /// Its report.
        report: ActivityReport,
    },
    /// A reader asks for the samples of all nodes.
    ReadUsage(oneshot::Sender<Usage>),
    /// The connection of a session broke.
    Broken {
        /// The node.
        node: NodeId,
        /// Id of that session.
        session: String,
    },
    /// A node's host was asked whether it is there.
    Asked {
        /// The node.
        node: NodeId,
        /// Whether it answered, or could not be asked.
        answered: bool,
    },
    /// The node closed its session, or was removed.
    Closed {
        /// The node.
        node: NodeId,
    },
}
