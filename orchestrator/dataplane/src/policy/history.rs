//! What outside DNS servers have told this host's containers.
//!
//! Many programs resolve a name only once, so a `dns:` rule must cover responses from before it
//! existed. They are therefore recorded for every container, and for each service that has rules or
//! is audited. A journal keeps them across restarts of the daemon.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use orch_ebpf_common::policy::Id;
use serde::{Deserialize, Serialize};

use super::journal::Journal;
use super::recency::Recency;
use crate::attachment::sandbox_number;

const FILE: &str = "dns-history";
/// The records of one container or service, and of all together. Each takes about 300 bytes.
const QUOTA: usize = 4096;
const CAPACITY: usize = 65_536;
/// The most names that are found by following aliases backwards. A zone's owner chooses these.
const MAX_ORIGINS: usize = 64;

/// Where a DNS name has led.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DnsAnswer {
    /// To an address, directly or through aliases.
    Address(IpAddr),
    /// To the target of a CNAME or SRV record, which the client may resolve next.
    Alias(String),
    /// To records of another type.
    Other,
}

/// An answer, and the name that was queried. Names are in lowercase, without the final dot.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Record {
    pub answer: DnsAnswer,
    pub name: String,
}

/// A handle to the history. The DNS server uses it without waiting for the data plane's owner.
#[derive(Clone)]
pub struct DnsHistory(Arc<Mutex<History>>);

struct History {
    records: Recency<Record>,
    journal: Journal,
    refusals: u64,
}

/// The owner of a container's records. The ids of services have the top bit set.
pub(crate) fn container_id(sandbox: &str) -> Id {
    Id::new(sandbox_number(sandbox) >> 1)
}

impl DnsHistory {
    pub(crate) fn open(run_dir: &Path) -> Self {
        let (journal, entries) = Journal::open::<(u64, Record)>(run_dir.join(FILE));
        let mut history = History {
            records: Recency::new(QUOTA, CAPACITY),
            journal,
            refusals: 0,
        };
        for (owner, record) in entries {
            history.records.touch(Id::new(owner), record);
        }
        history.compact();
        Self(Arc::new(Mutex::new(history)))
    }

    /// Records a response to the container with this [sandbox](crate::Attachment::sandbox_id).
    pub fn note_response(&self, sandbox: &str, name: &str, answers: &[DnsAnswer]) {
        self.add(container_id(sandbox), records(name, answers));
    }

    /// The names whose responses have referred a container to `alias`.
    pub fn referrers(&self, sandbox: &str, alias: &str) -> BTreeSet<String> {
        self.origins(container_id(sandbox), &DnsAnswer::Alias(alias.to_owned()))
    }

    /// Counts a query that policy has refused.
    pub fn note_refusal(&self) {
        self.lock().refusals += 1;
    }

    pub(crate) fn refusals(&self) -> u64 {
        self.lock().refusals
    }

    pub(crate) fn add(&self, owner: Id, records: Vec<Record>) {
        let mut history = self.lock();
        let mut new = Vec::new();
        for record in records {
            if !history.records.contains(owner, &record) {
                new.push((owner.get(), record.clone()));
            }
            history.records.touch(owner, record);
        }
        history.journal.append(&new);
        if history.journal.lines() > 2 * history.records.count() + QUOTA {
            history.compact();
        }
    }

    /// The records of a container or service, the oldest first.
    pub(crate) fn records(&self, owner: Id) -> Vec<Record> {
        self.lock().records.items(owner)
    }

    /// The queried names that have had this answer.
    pub(crate) fn names(&self, owner: Id, answer: &DnsAnswer) -> BTreeSet<String> {
        self.lock().names(owner, answer.clone()).cloned().collect()
    }

    /// The same, and the names that have referred to them.
    pub(crate) fn origins(&self, owner: Id, answer: &DnsAnswer) -> BTreeSet<String> {
        let history = self.lock();
        let mut waiting = Vec::from_iter(history.names(owner, answer.clone()));
        let mut found = BTreeSet::from_iter(waiting.iter().copied());
        let mut budget = MAX_ORIGINS;
        while let Some(alias) = waiting.pop() {
            for name in history
                .names(owner, DnsAnswer::Alias(alias.clone()))
                .take(budget)
            {
                budget -= 1;
                waiting.extend(found.insert(name).then_some(name));
            }
        }
        found.into_iter().cloned().collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lock().records.count() == 0
    }

    /// Forgets all containers and services but these.
    pub(crate) fn retain(&self, present: &BTreeSet<Id>) {
        let mut history = self.lock();
        let gone = history.records.retain(present);
        if gone.len() > history.records.count() {
            history.compact();
        }
    }

    fn lock(&self) -> MutexGuard<'_, History> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The records of one response.
pub(crate) fn records(name: &str, answers: &[DnsAnswer]) -> Vec<Record> {
    let record = |answer: &DnsAnswer| Record {
        answer: answer.clone(),
        name: name.to_owned(),
    };
    answers.iter().map(record).collect()
}

impl DnsAnswer {
    pub(crate) fn address(&self) -> Option<IpAddr> {
        match self {
            Self::Address(address) => Some(*address),
            Self::Alias(_) | Self::Other => None,
        }
    }
}

impl History {
    fn names(&self, owner: Id, answer: DnsAnswer) -> impl Iterator<Item = &String> {
        let first = Record {
            answer: answer.clone(),
            name: String::new(),
        };
        let records = self.records.sorted_from(owner, first);
        records.map_while(move |record| (record.answer == answer).then_some(&record.name))
    }

    fn compact(&mut self) {
        let entries = self
            .records
            .iter()
            .map(|(owner, record)| (owner.get(), record));
        self.journal.replace(&Vec::from_iter(entries));
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::net::Ipv4Addr;

    use super::*;

    fn alias(name: &str) -> [DnsAnswer; 1] {
        [DnsAnswer::Alias(name.to_owned())]
    }

    #[test]
    fn aliases_are_followed_backwards_after_a_crash_and_only_for_their_container() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(FILE);
        DnsHistory::open(directory.path()).note_response("a", "www", &alias("mid"));
        let torn = fs::read_to_string(&file).unwrap() + "[1,{\"ans";
        fs::write(&file, torn).unwrap();
        let history = DnsHistory::open(directory.path());
        history.note_response("a", "mid", &alias("edge"));
        history.note_response("a", "edge", &alias("mid"));
        let history = DnsHistory::open(directory.path());
        assert_eq!(
            Vec::from_iter(history.referrers("a", "edge")),
            ["edge", "mid", "www"]
        );
        assert!(history.referrers("b", "edge").is_empty());
        history.retain(&BTreeSet::new());
        assert!(!file.exists());
    }

    #[test]
    fn crawler_neither_fills_the_journal_nor_displaces_another_container() {
        let directory = tempfile::tempdir().unwrap();
        let history = DnsHistory::open(directory.path());
        history.note_response("modest", "www", &alias("mid"));
        for number in 0..10 * QUOTA as u32 {
            let answer = DnsAnswer::Address(Ipv4Addr::from(number).into());
            history.note_response("crawler", "site", &[answer]);
        }
        let journal = fs::read_to_string(directory.path().join(FILE)).unwrap();
        assert!(journal.lines().count() < 4 * QUOTA);
        let history = DnsHistory::open(directory.path());
        assert_eq!(history.records(container_id("crawler")).len(), QUOTA);
        assert_eq!(history.referrers("modest", "mid").len(), 1);
    }
}
