//! Ends the open connections that policy denies.
//!
//! The programs check a TCP connection only when it opens, unless it is in `CONVERSATIONS` or goes
//! outside without a flow. So a denied one is added there, and its flows are deleted. Its next
//! packet is then refused, and [`crate::challenge`] makes an idle end send one. The hosts of both
//! ends do this, so a client cannot keep a connection by hiding its socket.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use aya::maps::{HashMap, MapData};
use orch_core::networking::network::DesiredNetwork;
use orch_core::networking::network::policy::{Domain, Finding, Peer, Server};
use orch_ebpf_common::headers::TCP;
use orch_ebpf_common::policy::{Learned, OutsideKey};
use orch_ebpf_common::{Flow, FlowKey};
use tokio::sync::watch;

use super::connections::{Open, Survey};
use crate::challenge::{challenge, enter};
use crate::error::Error;
use crate::maps::keys::rewritten;
use crate::maps::pins::pinned;
use crate::maps::policy::id_of;
use crate::maps::targets::Targets;
use crate::sockets::Connection;

/// More than one, because a connection may just be opening, and answers at most one challenge in
/// half a second.
const ROUNDS: u32 = 3;
const PAUSE: Duration = Duration::from_millis(600);

/// The handle of the thread that ends connections. It skips all but the latest request.
#[derive(Default)]
pub(crate) struct Revoker {
    /// Whether a permission was removed since the last request.
    pub is_due: bool,
    /// The services whose outgoing rules may have become stricter since the last request.
    pub changed_egress: BTreeSet<String>,
    /// The newest desired state, which may allow again what a request is about to end.
    pub latest: watch::Sender<DesiredNetwork>,
    requests: Option<Sender<Request>>,
}

struct Request {
    survey: Survey,
    latest: watch::Receiver<DesiredNetwork>,
    changed_egress: BTreeSet<String>,
}

impl Revoker {
    pub fn start(&mut self, survey: Survey) -> Result<(), Error> {
        let changed_egress = self.changed_egress.clone();
        let request = Request {
            survey,
            latest: self.latest.subscribe(),
            changed_egress,
        };
        let unsent = match &self.requests {
            Some(requests) => requests.send(request).err().map(|error| error.0),
            None => Some(request),
        };
        if let Some(request) = unsent {
            let (requests, received) = mpsc::channel();
            let thread = thread::Builder::new().name("revoke".to_owned());
            let started = thread.spawn(move || run(request, &received));
            started.map_err(Error::io("start a thread for network policy"))?;
            self.requests = Some(requests);
        }
        self.is_due = false;
        self.changed_egress.clear();
        Ok(())
    }
}

fn run(mut request: Request, requests: &Receiver<Request>) {
    let (mut round, mut ended) = (0, Vec::new());
    // The thread must not keep a container's network namespace alive.
    let home = File::open("/proc/thread-self/ns/net");
    loop {
        if let Err(error) = end_denied(&request, &mut ended) {
            tracing::warn!(%error, "cannot end the connections that network policy denies");
        }
        _ = home.as_ref().map(enter);
        round += 1;
        let next = match round < ROUNDS {
            true => requests.recv_timeout(PAUSE),
            false => {
                request.changed_egress.clear();
                requests.recv().map_err(Into::into)
            }
        };
        match next {
            Ok(next) => {
                for next in std::iter::once(next).chain(requests.try_iter()) {
                    request.survey = next.survey;
                    request.changed_egress.extend(next.changed_egress);
                }
                (round, ended) = (0, Vec::new());
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

/// `ended` has the TCP connections of earlier rounds, whose flows are gone, by their containers.
fn end_denied(request: &Request, ended: &mut Vec<(String, Connection)>) -> Result<(), Error> {
    let survey = &request.survey;
    let learned: HashMap<MapData, OutsideKey, Learned> = pinned(&survey.maps, "LEARNED")?;
    let mut denied = survey.connections()?;
    denied.retain(|open| {
        let forward = is_denied(request, &learned, open);
        if open.has_direction {
            return forward;
        }
        let reversed = survey.reversed(open);
        let backward = reversed.is_some_and(|reversed| is_denied(request, &learned, &reversed));
        if forward != backward {
            // The other end decides. A challenge is harmless, and tells this end of a reset.
            ended.push((open.sandbox.to_owned(), open.end));
        }
        forward && backward
    });
    if !denied.is_empty() {
        tracing::info!(
            count = denied.len(),
            "ending connections that network policy denies"
        );
    }
    mark(survey, &denied)?;
    let tcp = denied.iter().filter(|open| open.key.protocol == TCP);
    ended.extend(tcp.map(|open| (open.sandbox.to_owned(), open.end)));
    let mut by_sandbox = BTreeMap::<_, BTreeSet<_>>::new();
    for (sandbox, end) in &*ended {
        by_sandbox.entry(sandbox).or_default().insert(end);
    }
    for (sandbox, ends) in by_sandbox {
        let entered = File::open(sandbox).and_then(|namespace| enter(&namespace));
        if let Err(error) = entered.and_then(|()| challenge(ends.into_iter())) {
            tracing::debug!(%error, sandbox, "cannot wake a container's denied connections");
        }
    }
    Ok(())
}

fn is_denied(
    request: &Request,
    learned: &HashMap<MapData, OutsideKey, Learned>,
    open: &Open<'_>,
) -> bool {
    // An address may have been evicted since its connection was allowed by the same rules.
    let service = open.client.service();
    let has_same_rules = service.is_some_and(|name| !request.changed_egress.contains(name));
    let has_name = |domain: &Domain| {
        let key = OutsideKey::new(id_of(&open.client.peer()), open.key.destination);
        let id = id_of(&Peer::Domain(domain.clone()));
        learned
            .get(&key, 0)
            .map_or(has_same_rules, |entry| entry.domains.contains(&id))
    };
    let server = match open.server {
        Some(identity) => Server::Inside(open.vni, identity),
        None => Server::Outside(Some(open.key.destination.into()), &has_name),
    };
    let denies = |desired: &DesiredNetwork| {
        let findings = desired.judge(open.client, server, open.traffic());
        findings.iter().any(Finding::denies)
    };
    denies(&request.survey.desired) && denies(&request.latest.borrow())
}

fn mark(survey: &Survey, denied: &[Open<'_>]) -> Result<(), Error> {
    let now = Targets::now();
    let mut conversations = pinned::<FlowKey, u32>(&survey.maps, "CONVERSATIONS")?;
    let mut tables = [
        pinned::<FlowKey, Flow>(&survey.maps, "FLOWS")?,
        pinned(&survey.maps, "OPENING")?,
    ];
    for open in denied {
        let rewritten = open.flow.map(|flow| rewritten(&open.key, &flow));
        for key in [open.key]
            .iter()
            .chain(&rewritten)
            .filter(|_| open.server.is_some())
        {
            let inserted = conversations.insert(key, &now, 0);
            inserted.map_err(Error::map("change", "CONVERSATIONS"))?;
        }
        let keys = rewritten.map(|key| [open.key, key.reversed(key.vni)]);
        for key in keys.iter().flatten() {
            // Usually only one of the tables has it.
            tables.iter_mut().for_each(|table| _ = table.remove(key));
        }
    }
    Ok(())
}
