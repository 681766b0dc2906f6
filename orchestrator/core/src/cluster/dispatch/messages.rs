//! The messages of a session, which bring a node its assignment: first what it lacks, then
//! differences. Each message has a number, and the number of the one that it builds on.
//!
//! A message is MessagePack: a head, and then the differences of the part that is common to all
//! data planes, which are encoded once for all nodes. It is sent in pieces, so that no piece is
//! large.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::assignment::{Assignment, AssignmentDifference};
use super::encode::{Digest, EncodeError, encode};
use super::publication::Publication;
use super::resume::{Baseline, Summary, own_parts};
use crate::base::difference::Differ;
use crate::base::ids::NodeId;
use crate::networking::network::packed::Packed;

/// Maximum bytes of a piece.
const PIECE: usize = 64 << 10;

/// A node cannot apply a message. It opens another session.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// A message in between got lost.
    #[error("message {number} builds on {builds_on}, and the last one received was {known}")]
    Gap {
        /// Number of the message.
        number: u64,
        /// Number of the message that it builds on.
        builds_on: u64,
        /// Number of the last message that arrived.
        known: u64,
    },
    /// The message cannot be decoded.
    #[error("cannot decode the manager's message: {0}")]
    Nonsense(String),
}

/// The beginning of a message.
#[derive(Debug, Serialize, Deserialize)]
struct Head {
    /// Counts the messages of a session, from 1.
    number: u64,
    /// Number of the message that this one builds on; 0 if there is none.
    builds_on: u64,
    /// Version of the state to which it brings the node.
    version: u64,
    /// What has changed for this node only.
    own: Option<AssignmentDifference>,
    /// The number of common differences that follow.
    common: usize,
    /// Always set. Only nodes with 0.6.0 read it, to decode these as [`Packed`].
    #[serde(rename = "packed")]
    is_packed: bool,
    /// If set, the message builds on the node's [`Baseline`] without these parts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    obsolete: Option<BTreeSet<Digest>>,
}

/// What a message changes.
struct Body {
    own: Option<AssignmentDifference>,
    common: Vec<Arc<[u8]>>,
    obsolete: Option<BTreeSet<Digest>>,
}

/// A message to a node.
#[derive(Clone, PartialEq, Eq)]
pub struct Message(Vec<Arc<[u8]>>);

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Message({} bytes)", self.len())
    }
}

/// A part of a message, which is sent at once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    /// Its bytes.
    pub data: Vec<u8>,
    /// Whether it is the last one of its message.
    pub last: bool,
}

impl Message {
    /// Its size in bytes.
    #[expect(clippy::len_without_is_empty, reason = "it never is")]
    pub fn len(&self) -> usize {
        self.0.iter().map(|part| part.len()).sum()
    }

    /// The message in pieces, in their order.
    pub fn pieces(&self) -> impl Iterator<Item = Piece> {
        let mut parts = self.0.iter().flat_map(|part| part.chunks(PIECE)).peekable();
        std::iter::from_fn(move || {
            let mut data = parts.next()?.to_vec();
            while let Some(more) = parts.next_if(|part| data.len() + part.len() <= PIECE) {
                data.extend_from_slice(more);
            }
            let last = parts.peek().is_none();
            Some(Piece { data, last })
        })
    }
}

/// The manager's end of a session: what the node was sent.
#[derive(Debug, Default)]
pub struct SessionSender {
    /// Number of the last message; 0 when there was none.
    number: u64,
    /// Number of the last common difference.
    common: u64,
    /// The last assignment without its common part, which is large and is in the publication's log.
    own: Assignment,
    /// Whether a task in it is being stopped. The ports that the node keeps for such a task depend
    /// on other services.
    has_leaving: bool,
    /// What the node has, until the first message.
    summary: Option<Summary>,
}

impl SessionSender {
    /// For a node that has sent this [summary](Baseline::summary). Without a readable one, the
    /// node gets everything.
    pub fn new(summary: &[u8]) -> Self {
        Self {
            summary: Summary::decode(summary),
            ..Self::default()
        }
    }

    /// The message that brings the node to `next`, an assignment of this publication; `None` if it
    /// is there already. A node that is behind gets one message for everything that it missed.
    pub fn next_message(
        &mut self,
        mut next: Assignment,
        publication: &Publication,
    ) -> Result<Option<Message>, EncodeError> {
        next.network = Arc::default();
        self.message(Some(next), publication)
    }

    /// Whether the node has everything of this publication, except perhaps the common part of data
    /// planes. Most changes are like that for most nodes.
    pub fn lacks_only_common(&self, node: &NodeId, publication: &Publication) -> bool {
        let is_known = self.number > 0 && !self.has_leaving;
        is_known && !publication.has_changed_for(node, self.own.version)
    }

    /// Like [`Self::next_message`] for a node that
    /// [lacks only the common part](Self::lacks_only_common). Takes no longer if the node has many
    /// tasks.
    pub fn next_common_message(
        &mut self,
        publication: &Publication,
    ) -> Result<Option<Message>, EncodeError> {
        self.message(None, publication)
    }

    /// The body of a message that builds on no other one.
    fn first_body(
        summary: Option<Summary>,
        next: &Assignment,
        publication: &Publication,
    ) -> Result<Body, EncodeError> {
        // The digests that nothing matches remain.
        let mut obsolete = summary.map(|summary| summary.digests);
        let kept = match &mut obsolete {
            Some(digests) => own_parts(next, &mut |digest| digests.remove(&digest)),
            None => Assignment::default(),
        };
        let mut common = Vec::new();
        for bucket in publication.buckets()? {
            if !obsolete
                .as_mut()
                .is_some_and(|digests| digests.remove(&bucket.digest))
            {
                common.push(Arc::clone(&bucket.content));
            }
        }
        Ok(Body {
            own: kept.difference(next),
            common,
            obsolete,
        })
    }

    /// Without `next`, the node's own part stays as it is.
    fn message(
        &mut self,
        next: Option<Assignment>,
        publication: &Publication,
    ) -> Result<Option<Message>, EncodeError> {
        let log = &publication.log;
        let since = log.since(self.common).filter(|_| self.number > 0);
        let builds_on = if since.is_some() { self.number } else { 0 };
        let summary = self.summary.take();
        let Body {
            own,
            common,
            obsolete,
        } = match since {
            Some(since) => Body {
                own: next.as_ref().and_then(|next| self.own.difference(next)),
                common: since.cloned().collect(),
                obsolete: None,
            },
            None => Self::first_body(summary, next.as_ref().unwrap_or(&self.own), publication)?,
        };
        let is_empty = builds_on > 0 && own.is_none() && common.is_empty();
        let head = Head {
            number: self.number + 1,
            builds_on,
            version: publication.state().version(),
            own,
            common: common.len(),
            is_packed: true,
            obsolete,
        };
        let head = (!is_empty).then(|| encode(&head)).transpose()?;
        if let Some(next) = next {
            self.has_leaving = next.tasks.iter().any(|task| task.is_leaving());
            self.own = next;
        }
        let Some(head) = head else { return Ok(None) };
        (self.number, self.common) = (self.number + 1, log.last());
        let parts = std::iter::once(head).chain(common);
        Ok(Some(Message(parts.collect())))
    }
}

/// The node's end of a session: what it has received.
#[derive(Debug, Default)]
pub struct SessionReceiver {
    /// Number of the last message; 0 when there was none.
    number: u64,
    assignment: Assignment,
    /// The pieces of a message that is not complete yet.
    coming: Vec<u8>,
    /// Until the first message.
    baseline: Baseline,
}

impl SessionReceiver {
    /// For a session that was opened with the summary of this baseline.
    pub fn new(baseline: Baseline) -> Self {
        Self {
            baseline,
            ..Self::default()
        }
    }

    /// Adds the next piece. Returns the new assignment when a message is complete.
    pub fn take(
        &mut self,
        Piece { data, last }: Piece,
    ) -> Result<Option<Assignment>, SessionError> {
        self.coming.extend(data);
        if !last {
            return Ok(None);
        }
        let message = std::mem::take(&mut self.coming);
        let nonsense = |e: rmp_serde::decode::Error| SessionError::Nonsense(e.to_string());
        // A slice, as everywhere else: another type of input would compile all decoders again.
        let mut content = rmp_serde::Deserializer::from_read_ref(message.as_slice());
        let head = Head::deserialize(&mut content).map_err(nonsense)?;
        if head.builds_on == 0 {
            let baseline = std::mem::take(&mut self.baseline);
            let kept = head.obsolete.map(|obsolete| baseline.without(&obsolete));
            self.assignment = kept.unwrap_or_default();
        } else if head.builds_on != self.number {
            return Err(SessionError::Gap {
                number: head.number,
                builds_on: head.builds_on,
                known: self.number,
            });
        }
        if let Some(own) = head.own {
            self.assignment.follow(own);
        }
        for _ in 0..head.common {
            let network = Arc::make_mut(&mut self.assignment.network);
            let packed = Packed::deserialize(&mut content).map_err(nonsense)?;
            packed.apply_to(network);
        }
        self.number = head.number;
        self.assignment.version = head.version;
        Ok(Some(self.assignment.clone()))
    }
}
