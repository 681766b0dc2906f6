//! Lets a session begin with what the node already has.
//!
//! The node sends the digests of its assignment's parts. The leader names those that are obsolete,
//! and sends the parts that the node lacks. Only content is compared, never a version, so it does
//! not matter which leader or which history the node's assignment is from.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::assignment::Assignment;
use super::buckets;
use super::encode::{Digest, EncodeError, digest, encode};

/// Maximum of digests in a summary. The parts beyond it are sent again.
const MAX_DIGESTS: usize = 1 << 16;

/// What a node has when it opens a session.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Summary {
    pub digests: BTreeSet<Digest>,
}

impl Summary {
    /// `None` if the node has sent none, or one that this release cannot use.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let is_small = bytes.len() <= 2 * MAX_DIGESTS * size_of::<Digest>();
        is_small.then(|| rmp_serde::from_slice(bytes).ok())?
    }
}

/// The assignment from which a node resumes. Copies are cheap.
#[derive(Debug, Clone, Default)]
pub struct Baseline {
    assignment: Arc<Assignment>,
    /// The number and the digest of each bucket.
    buckets: Arc<[(u64, Digest)]>,
    summary: Arc<Summary>,
}

impl Baseline {
    /// Takes time in proportion to the size of the assignment.
    pub fn new(assignment: Assignment) -> Self {
        let Ok(buckets) = buckets::encode_all(&assignment.network) else {
            return Self::default();
        };
        let mut digests = BTreeSet::from_iter(buckets.iter().map(|bucket| bucket.digest));
        own_parts(&assignment, &mut |digest| {
            digests.len() < MAX_DIGESTS && digests.insert(digest)
        });
        Self {
            assignment: Arc::new(assignment),
            buckets: buckets
                .iter()
                .map(|bucket| (bucket.number, bucket.digest))
                .collect(),
            summary: Arc::new(Summary { digests }),
        }
    }

    /// What the node sends when it opens a session.
    pub fn summary(&self) -> Vec<u8> {
        encode(&*self.summary).unwrap_or_default().to_vec()
    }

    /// The parts that the leader has confirmed: those of the summary that are not `obsolete`.
    pub(super) fn without(&self, obsolete: &BTreeSet<Digest>) -> Assignment {
        let mut kept = own_parts(&self.assignment, &mut |digest| {
            self.summary.digests.contains(&digest) && !obsolete.contains(&digest)
        });
        let stale = self
            .buckets
            .iter()
            .filter(|(_, digest)| obsolete.contains(digest));
        kept.network = Arc::clone(&self.assignment.network);
        buckets::remove(
            &mut kept.network,
            &Vec::from_iter(stale.map(|(number, _)| *number)),
        );
        kept
    }
}

/// An assignment with only those of a node's own objects whose digests `keep` accepts. The fields
/// that are not named here are small, and every session gets them again.
pub(super) fn own_parts(whole: &Assignment, keep: &mut dyn FnMut(Digest) -> bool) -> Assignment {
    let mut is_kept = |content: Result<Arc<[u8]>, EncodeError>| {
        content.is_ok_and(|content| keep(digest(&content)))
    };
    let mut kept = Assignment {
        tasks: whole.tasks.clone(),
        files: whole.files.clone(),
        networks: Arc::clone(&whole.networks),
        volumes: whole.volumes.clone(),
        ..Assignment::default()
    };
    kept.tasks.retain(|task| is_kept(encode(task)));
    kept.files.retain(|file| is_kept(encode(file)));
    Arc::make_mut(&mut kept.networks).retain(|network| is_kept(encode(network)));
    kept.volumes.retain(|_, volume| is_kept(encode(volume)));
    if is_kept(encode(&whole.http)) {
        kept.http = Arc::clone(&whole.http);
    }
    kept
}
