//! Groups whose writes take longer than an election timeout.

use super::*;

/// A group in which time passes during writes. Member 1 leads at first.
struct Timed {
    world: World,
    /// Ticks per write, by member.
    latency: BTreeMap<u64, u32>,
    /// The age of each write in progress.
    writing: BTreeMap<u64, u32>,
}

impl Timed {
    fn new(latencies: &[u32], seed: u64) -> Self {
        let latency: BTreeMap<u64, u32> = (1..).zip(latencies.iter().copied()).collect();
        let mut world = World::new(&Vec::from_iter(latency.keys().copied()));
        for (&id, member) in &mut world.members {
            let settings = Settings {
                id,
                applied: 1,
                committed: None,
            };
            let entropy = Entropy::from_seed(seed * 10 + id);
            *member = Member::start(world.disks[&id].clone(), settings, entropy).unwrap();
        }
        world.input(1, Input::Campaign);
        Self {
            world,
            latency,
            writing: BTreeMap::new(),
        }
    }

    fn member(&mut self, id: u64) -> &mut Member<Disk> {
        self.world.members.get_mut(&id).unwrap()
    }

    /// One tick, as the shell does it: a member that writes gets no ticks.
    fn tick(&mut self) {
        for id in Vec::from_iter(self.world.members.keys().copied()) {
            match self.writing.remove(&id).map(|age| age + 1) {
                None => self.member(id).input(Input::Tick),
                Some(age) if age >= self.latency[&id] => {
                    let effects = self.member(id).persisted().unwrap();
                    self.world.carry_out(id, effects);
                }
                Some(age) => {
                    self.writing.insert(id, age);
                    if age % HEARTBEAT_TICK == 0 {
                        let keepalives = self.member(id).still_writing();
                        self.world.wire.extend(keepalives);
                    }
                }
            }
            while let Some(effects) = self.member(id).poll().unwrap() {
                if self.world.carry_out(id, effects) {
                    self.writing.insert(id, 0);
                }
            }
        }
        for message in self.world.wire.drain(..) {
            if let Some(member) = self.world.members.get_mut(&message.to) {
                member.input(Input::Receive(Box::new(message)));
            }
        }
    }

    /// The successor of member 1, if there is one within `ticks`.
    fn successor(&mut self, ticks: u32) -> Option<u64> {
        (0..ticks).find_map(|_| {
            self.tick();
            let mut others = self.world.members.range(2..);
            others.find_map(|(id, member)| member.leadership().established.then_some(*id))
        })
    }

    fn propose(&mut self, id: u64) {
        self.member(id).input(Input::Propose {
            tag: 0,
            data: vec![1],
        });
    }
}

#[test]
fn members_with_slow_disks_elect_a_leader_and_keep_it() {
    let groups: [&[u32]; 6] = [
        &[24; 3],
        &[100; 3],
        &[1, 1, 60],
        &[1, 24, 80],
        &[24; 5],
        &[1, 1, 30, 60, 60],
    ];
    for (latencies, seed) in groups
        .iter()
        .flat_map(|g| (0..20).map(move |seed| (g, seed)))
    {
        let case = format!("{latencies:?}, seed {seed}");
        let slowest = *latencies.iter().max().unwrap();
        let mut group = Timed::new(latencies, seed);
        group.world.members.remove(&1);
        let leader = group.successor(20 * slowest).expect(&case);
        let elected = group.member(leader).leadership();
        for _ in 0..3 {
            group.propose(leader);
            (0..2 * slowest).for_each(|_| group.tick());
        }
        assert_eq!(group.member(leader).leadership(), elected, "{case}");
        assert_eq!(group.world.values(leader).len(), 3, "{case}");
    }
}

#[test]
fn leader_whose_disk_stalls_is_replaced_without_delay_and_names_its_successor() {
    let mut group = Timed::new(&[u32::MAX, 1, 1], 0);
    group.propose(1);
    let successor = group.successor(3 * ELECTION_TICK).unwrap();
    (0..2 * HEARTBEAT_TICK).for_each(|_| group.tick());
    let known = group.member(1).leadership();
    assert_eq!((known.leader, known.established), (Some(successor), false));
}

#[test]
fn keepalives_of_stalled_followers_commit_nothing_and_end() {
    let mut group = Timed::new(&[1, u32::MAX, u32::MAX], 0);
    group.propose(1);
    for leads in [true, false] {
        (0..slow_disk::STALLED).for_each(|_| group.tick());
        assert_eq!(group.member(1).leadership().established, leads);
        assert!(group.world.values(1).is_empty());
    }
}
