//! Computes the operations that bring the maps from their current content to the wanted one.
//!
//! Pure. The order keeps the maps consistent after every single operation: entries that others
//! refer to are added first and removed last, one write of `FRONTENDS` swaps a frontend's set, and
//! correct entries are never touched.

use std::collections::BTreeMap;

use orch_ebpf_common::{Backend, BackendKey, Frontend, FrontendKey, MaglevKey, MemberKey};

use crate::maps::maglev;
use crate::maps::sets::Set;
use crate::maps::tables::{Change, Operation, Tables, with_maps};
use crate::maps::wanted::Wanted;

macro_rules! define_repairs {
    ($($field:ident, $variant:ident, $name:literal, $kind:ident, $key:ty => $value:ty;)*) => {
        /// Operations that undo what other programs changed: from `found` to `written`, entry by
        /// entry, so that a set keeps its generation.
        pub(crate) fn repairs(found: &Tables, written: &Tables) -> Vec<Operation> {
            let mut steps = Steps::default();
            $(steps.table(&found.$field, &written.$field, Operation::$variant);)*
            steps.deletes.reverse();
            steps.puts.into_iter().chain(steps.deletes).collect()
        }
    };
}

with_maps!(define_repairs);

/// Operations that lead from `held` to `wanted`, in their order.
pub(crate) fn diff(held: &Tables, wanted: &Wanted) -> Vec<Operation> {
    let (places, tables) = (places(held, &wanted.tables), &wanted.tables);
    let mut services = Services::new(held, wanted.version);
    for (frontend, set) in &wanted.sets {
        services.swap(*frontend, set);
    }
    for frontend in held
        .frontends
        .keys()
        .filter(|key| !wanted.sets.contains_key(key))
    {
        services
            .steps
            .delete(Operation::Frontend(Change::Delete(*frontend)));
    }
    services.sweep(&wanted.sets);
    let mut names = Steps::default();
    names.table(&held.names, &tables.names, Operation::Name);
    names.table(&held.reverse, &tables.reverse, Operation::Reverse);
    names.table(&held.suffixes, &tables.suffixes, Operation::Suffix);
    names.table(&held.sandboxes, &tables.sandboxes, Operation::Sandbox);
    names.table(&held.resolvers, &tables.resolvers, Operation::Resolver);
    names.table(
        &held.linux_timers,
        &tables.linux_timers,
        Operation::LinuxTimers,
    );
    names.table(
        &held.socket_networks,
        &tables.socket_networks,
        Operation::SocketNetwork,
    );

    let Services {
        steps: services, ..
    } = services;
    // An address has its identity, and that its policy, before it can be reached.
    let mut policy = Steps::default();
    policy.table(&held.rules, &tables.rules, Operation::Rule);
    policy.table(&held.ranges, &tables.ranges, Operation::Range);
    policy.table(&held.policies, &tables.policies, Operation::Policy);
    policy.table(&held.identities, &tables.identities, Operation::Identity);
    policy.table(
        &held.node_addresses,
        &tables.node_addresses,
        Operation::NodeAddress,
    );
    policy.table(&held.bans, &tables.bans, Operation::Ban);
    policy.deletes.reverse();
    let puts = [policy.puts, places.puts, services.puts, names.puts];
    let deletes = [
        names.deletes,
        services.deletes,
        places.deletes,
        policy.deletes,
    ];
    puts.into_iter().chain(deletes).flatten().collect()
}

/// The operations on the maps about hosts, networks and containers.
fn places(held: &Tables, wanted: &Tables) -> Steps {
    let mut steps = Steps::default();
    macro_rules! compare {
        ($($field:ident => $variant:ident,)*) => {
            $(steps.table(&held.$field, &wanted.$field, Operation::$variant);)*
        };
    }
    compare! {
        floating => Floating,
        local_addresses => LocalAddress,
        uplinks => Uplink,
        bridges => Bridge,
        peers => Peer,
        tunnels => Tunnel,
        entrances => Entrance,
        inner_addresses => InnerAddress,
        encrypted_paths => EncryptedPath,
        path_sizes => PathSize,
        networks => Network,
        subnets => Subnet,
        endpoints => Endpoint,
        sandbox_addresses => SandboxAddress,
        attachments => Attachment,
        sources => Source,
    }
    steps
}

/// Operations that add, and operations that remove.
#[derive(Default)]
struct Steps {
    puts: Vec<Operation>,
    deletes: Vec<Operation>,
}

impl Steps {
    fn put(&mut self, operation: Operation) {
        self.puts.push(operation);
    }

    fn delete(&mut self, operation: Operation) {
        self.deletes.push(operation);
    }

    /// The difference of one table whose entries do not depend on each other.
    fn table<K: Ord + Clone, V: PartialEq + Clone>(
        &mut self,
        held: &BTreeMap<K, V>,
        wanted: &BTreeMap<K, V>,
        operation: impl Fn(Change<K, V>) -> Operation,
    ) {
        for (key, value) in wanted {
            if held.get(key) != Some(value) {
                self.put(operation(Change::Put(key.clone(), value.clone())));
            }
        }
        for key in held.keys().filter(|key| !wanted.contains_key(key)) {
            self.delete(operation(Change::Delete(key.clone())));
        }
    }
}

/// The differences of `FRONTENDS`, `BACKENDS`, `MAGLEV` and `MEMBERS`, which belong together.
struct Services<'a> {
    held: &'a Tables,
    version: u64,
    /// The new value of each frontend, with its generation.
    generations: BTreeMap<FrontendKey, Frontend>,
    steps: Steps,
}

impl<'a> Services<'a> {
    fn new(held: &'a Tables, version: u64) -> Self {
        Self {
            held,
            version,
            generations: BTreeMap::new(),
            steps: Steps::default(),
        }
    }

    /// Gives `frontend` the set `wanted`, as a new generation unless it has exactly these backends.
    fn swap(&mut self, frontend: FrontendKey, wanted: &Set) {
        let held = self.held.frontends.get(&frontend);
        let mut value = wanted.frontend;
        if let Some(held) = held.filter(|held| self.holds(frontend, held, wanted)) {
            (value.generation, value.count) = (held.generation, held.count);
        } else {
            value.generation = self.next_generation(held);
            value.count = u32::try_from(wanted.backends.len()).unwrap_or(u32::MAX);
            self.put_set(frontend, &value, wanted);
        }
        if held != Some(&value) {
            self.steps
                .put(Operation::Frontend(Change::Put(frontend, value)));
        }
        self.generations.insert(frontend, value);
    }

    /// Writes the backends of a new generation.
    fn put_set(&mut self, frontend: FrontendKey, value: &Frontend, set: &Set) {
        let generation = value.generation;
        for (slot, backend) in (0..value.count).zip(set.slots()) {
            let key = BackendKey {
                frontend,
                generation,
                slot,
            };
            self.steps
                .put(Operation::Backend(Change::Put(key, *backend)));
        }
        if value.flags & Frontend::MAGLEV != 0
            && let Some(table) = maglev::weighted_table(set)
        {
            let key = MaglevKey {
                frontend,
                generation,
            };
            self.steps.put(Operation::Maglev(Change::Put(key, table)));
        }
        for backend in &set.backends {
            let key = MemberKey {
                frontend,
                backend: *backend,
            };
            self.steps
                .put(Operation::Member(Change::Put(key, generation)));
        }
    }

    /// A generation that the frontend has never had: at least the store's version. So a frontend
    /// that was removed and comes back does not reuse a generation that an old flow has.
    fn next_generation(&self, held: Option<&Frontend>) -> u32 {
        let version = u32::try_from(self.version).unwrap_or(u32::MAX);
        held.map_or(1, |held| held.generation.saturating_add(1))
            .max(version)
    }

    /// Whether the kernel's set is complete and equal to `wanted`.
    fn holds(&self, frontend: FrontendKey, held: &Frontend, wanted: &Set) -> bool {
        let generation = held.generation;
        let slots = (0..held.count).map(|slot| {
            self.held.backends.get(&BackendKey {
                frontend,
                generation,
                slot,
            })
        });
        let is_member = |backend: &Backend| {
            let member = self.held.members.get(&MemberKey {
                frontend,
                backend: *backend,
            });
            member.is_some_and(|member| *member >= generation)
        };
        let needs_table =
            wanted.frontend.flags & Frontend::MAGLEV != 0 && !wanted.backends.is_empty();
        let table = MaglevKey {
            frontend,
            generation,
        };
        held.count as usize == wanted.backends.len()
            && (held.canary, held.near) == (wanted.frontend.canary, wanted.frontend.near)
            && slots.eq(wanted.slots().map(Some))
            && wanted.backends.iter().all(is_member)
            && needs_table == self.held.maglev.contains_key(&table)
    }

    /// Removes slots and tables of other generations, and backends that are no members any more.
    /// This includes those of removed frontends, and the leftovers of a daemon that ended within a
    /// swap.
    fn sweep(&mut self, sets: &BTreeMap<FrontendKey, Set>) {
        for key in self.held.backends.keys() {
            let current = self.generations.get(&key.frontend);
            let used = current.is_some_and(|current| {
                current.generation == key.generation && key.slot < current.count
            });
            if !used {
                self.steps.delete(Operation::Backend(Change::Delete(*key)));
            }
        }
        for key in self.held.maglev.keys() {
            let current = self.generations.get(&key.frontend);
            if current.is_none_or(|current| current.generation != key.generation) {
                self.steps.delete(Operation::Maglev(Change::Delete(*key)));
            }
        }
        for key in self.held.members.keys() {
            if !sets
                .get(&key.frontend)
                .is_some_and(|set| set.backends.contains(&key.backend))
            {
                self.steps.delete(Operation::Member(Change::Delete(*key)));
            }
        }
    }
}

#[cfg(test)]
mod tests;
