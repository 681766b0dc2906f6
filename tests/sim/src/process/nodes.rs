//! The sessions of a leading manager with the nodes, as in `rpc::dispatcher` of the daemon.

use orch_core::base::ids::NodeId;
use orch_core::base::planted::{self, Fault};
use orch_core::cluster::dispatch::{self, SessionSender};
use orch_core::cluster::lead::Moment;
use orch_core::projects::sleep::ActivityReport;
use orch_core::usage::NodeSample;

use super::{Process, broken};
use crate::Violation;

/// A session in which a node gets its assignments.
#[derive(Debug)]
pub(super) struct Feed {
    session: u64,
    sender: SessionSender,
    /// Whether the first assignment was sent.
    begun: bool,
}

impl Process {
    /// Notes that a node opened a session. The session replaces an earlier one of this node.
    pub(crate) fn opened(&mut self, node: &NodeId, session: u64, now: Moment) {
        if let Some(lead) = &mut self.lead {
            lead.opened(node.clone(), session.to_string(), now);
            self.feeds.remove(node);
        }
    }

    /// Makes [`Self::next_messages`] send assignments in a node's session, once the opening of the
    /// session is committed to the raft log. Does nothing unless this manager leads.
    pub(crate) fn feed(&mut self, node: &NodeId, session: u64, summary: &[u8]) {
        let feed = Feed {
            session,
            sender: SessionSender::new(summary),
            begun: false,
        };
        if self.lead.is_some() {
            self.feeds.insert(node.clone(), feed);
        }
    }

    pub(crate) fn beat(&mut self, node: &NodeId, session: u64, now: Moment) -> bool {
        let lead = self.lead.as_mut();
        lead.is_some_and(|lead| lead.beat(node, &session.to_string(), now))
    }

    pub(crate) fn measured(&mut self, node: &NodeId, sample: NodeSample, now: Moment) {
        if let Some(lead) = &mut self.lead {
            lead.measured(node, sample, now);
        }
    }

    pub(crate) fn observed(&mut self, node: &NodeId, report: &ActivityReport, now: Moment) {
        if let Some(lead) = &mut self.lead {
            lead.observed(node, report, now);
        }
    }

    /// Begins the read from which a node's leases are renewed.
    pub(crate) fn renew(&mut self, tag: u64) {
        if planted::is(Fault::RenewUnconfirmed) {
            self.confirmed.push((tag, 0));
        } else {
            self.read(tag);
        }
    }

    pub(crate) fn broken(&mut self, node: &NodeId, session: u64, now: Moment) {
        if let Some(lead) = &mut self.lead {
            lead.broken(node, &session.to_string(), now);
        }
        self.feeds
            .retain(|id, feed| id != node || feed.session != session);
    }

    pub(crate) fn asked(&mut self, node: NodeId, answered: bool, now: Moment) {
        if let Some(lead) = &mut self.lead {
            lead.asked(node, answered, now);
        }
    }

    /// Messages for the nodes whose assignments have changed since their last messages, and for
    /// nodes that have not had a message in their session yet. Each message is returned with its
    /// node and session.
    pub(crate) fn next_messages(
        &mut self,
    ) -> Result<Vec<(NodeId, u64, dispatch::Message)>, Violation> {
        let unspeakable = |e| broken("an assignment cannot be sent", e);
        let concerned = self.publication.follow(&self.state).map_err(unspeakable)?;
        let mut messages = Vec::new();
        for (node, feed) in &mut self.feeds {
            if std::mem::replace(&mut feed.begun, true) && !concerned.includes(node) {
                continue;
            }
            let Some(assignment) = self.publication.assignment(node) else {
                continue;
            };
            let message = feed.sender.next_message(assignment, &self.publication);
            let message = message.map_err(unspeakable)?;
            messages.extend(message.map(|message| (node.clone(), feed.session, message)));
        }
        Ok(messages)
    }
}
