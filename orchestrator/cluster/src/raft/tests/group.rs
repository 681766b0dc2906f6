//! Several members, whose messages pass through channels.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use orch_core::cluster::consensus::{Input, Message, MessageType};

use super::*;

const LEADER: u64 = 7;
const FOLLOWER: u64 = 8;

/// Delivers every message at once, and counts the heartbeats that confirm reads.
struct Wire {
    inbox: mpsc::UnboundedReceiver<Message>,
    others: BTreeMap<u64, mpsc::UnboundedSender<Message>>,
    confirming: Arc<AtomicUsize>,
}

impl Transport for Wire {
    fn send(&mut self, message: Message) {
        let is_heartbeat = message.get_msg_type() == MessageType::MsgHeartbeat;
        if is_heartbeat && !message.context.is_empty() {
            self.confirming.fetch_add(1, Ordering::Relaxed);
        }
        let sent = self.others[&message.to].send(message);
        drop(sent); // It fails when the other member has stopped.
    }

    async fn receive(&mut self) -> Input {
        match self.inbox.recv().await {
            Some(message) => Input::Receive(Box::new(message)),
            None => std::future::pending().await,
        }
    }
}

struct Pair {
    leader: Raft,
    follower: Raft,
    /// Heartbeats so far that confirmed reads.
    confirming: Arc<AtomicUsize>,
    _stopped: tokio_util::sync::DropGuard,
    _dirs: [tempfile::TempDir; 2],
}

impl Pair {
    /// Founds a group with the leader alone, to which the follower is then added.
    async fn start() -> Self {
        let (founder, joiner) = (new_log(), tempfile::tempdir().unwrap());
        let seal = orchd_trust::fixtures::seal(joiner.path());
        Raft::join(joiner.path(), &seal, FOLLOWER).unwrap();
        let (to_leader, of_leader) = mpsc::unbounded_channel();
        let (to_follower, of_follower) = mpsc::unbounded_channel();
        let confirming = Arc::new(AtomicUsize::new(0));
        let stop = CancellationToken::new();
        let start = |dir: &tempfile::TempDir, inbox, (other, sender)| {
            let seal = orchd_trust::fixtures::seal(dir.path());
            let wire = Wire {
                inbox,
                others: BTreeMap::from([(other, sender)]),
                confirming: Arc::clone(&confirming),
            };
            let storage = Storage::open(dir.path(), &seal).unwrap();
            let tick = Duration::from_millis(50);
            Raft::start(storage, wire, tick, stop.clone()).unwrap().0
        };
        let leader = start(&founder, of_leader, (FOLLOWER, to_follower));
        let follower = start(&joiner, of_follower, (LEADER, to_leader));
        let pair = Self {
            leader,
            follower,
            confirming,
            _stopped: stop.drop_guard(),
            _dirs: [founder, joiner],
        };
        pair.join().await;
        pair
    }

    async fn join(&self) {
        let mut leadership = self.leader.leadership();
        leadership.wait_for(|l| l.established).await.unwrap();
        let mut group = self.leader.group();
        for change in [
            MembershipChange::AddLearner(FOLLOWER),
            MembershipChange::Promote(FOLLOWER),
        ] {
            self.leader.change(change).await.unwrap();
            let is_done = |group: &Group| match change {
                MembershipChange::AddLearner(id) => group.caught_up.contains(&id),
                MembershipChange::Promote(id) => group.voters.contains(&id) && !group.changing,
                MembershipChange::Remove(_) => false,
            };
            group.wait_for(is_done).await.unwrap();
        }
    }
}

#[tokio::test]
async fn simultaneous_reads_share_heartbeats() {
    const READS: usize = 1000;
    let pair = Pair::start().await;
    let written = pair.leader.propose(&[node(1)]).await.unwrap();
    for member in [&pair.leader, &pair.follower] {
        let before = pair.confirming.load(Ordering::Relaxed);
        let reads = (0..READS).map(|_| member.read());
        for state in futures_util::future::join_all(reads).await {
            assert!(state.unwrap().version() >= written.version());
        }
        let heartbeats = pair.confirming.load(Ordering::Relaxed) - before;
        assert!(heartbeats <= READS / 10, "{heartbeats} heartbeats");
    }
}
