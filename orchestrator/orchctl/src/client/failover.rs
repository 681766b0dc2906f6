//! Chooses among the managers of a context, and among the addresses of a name.
//!
//! Only probes are sent to several of them. A command then stays with the chosen one until that
//! fails, because uploads and execs belong to one manager.

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hyper::header;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::transport::Transport;
use super::{Endpoint, Error, Host, patience};

/// Time after which the next candidate is probed too.
const HEAD_START: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);

/// The outcome of a probe, the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    Ready,
    /// It has another release than this orchctl, and so takes few changes.
    OtherRelease,
    /// No leader confirms its state. It can still answer reads.
    Stale,
    /// It does not know the token or the probe.
    Refusing,
    /// It is locked, starting, or no longer a manager.
    Unavailable,
    /// ssh has failed, and may succeed if it can ask the user.
    NeedsLogin,
}

/// The daemons that an endpoint stands for.
pub struct Failover {
    hosts: Vec<Transport>,
    chosen: Mutex<Option<Transport>>,
}

impl Failover {
    pub fn new(endpoint: Endpoint) -> Result<Self, Error> {
        let others = endpoint.fallbacks.clone();
        let first = Transport::new(endpoint)?;
        let mut hosts = Vec::from_iter(others.into_iter().map(|host| first.towards(host)));
        hosts.insert(0, first);
        Ok(Self {
            hosts,
            chosen: Mutex::default(),
        })
    }

    /// The daemon for the next request.
    pub async fn transport(&self) -> Result<Transport, Error> {
        let mut chosen = self.chosen.lock().await;
        if let Some(transport) = &*chosen {
            return Ok(transport.clone());
        }
        Ok(chosen.insert(self.choose().await?).clone())
    }

    /// Lets the next request choose again. Returns whether there is a choice.
    pub async fn give_up(&self, failed: &Transport) -> bool {
        self.chosen
            .lock()
            .await
            .take_if(|chosen| chosen.name() == failed.name());
        self.hosts.len() > 1 || failed.is_one_of_several()
    }

    /// The chosen daemon for docker, which knows only the first host of a context.
    pub async fn endpoint(&self) -> Result<Endpoint, Error> {
        let mut endpoint = self.transport().await?.endpoint().clone();
        if endpoint.host != self.hosts[0].endpoint().host {
            endpoint.context = None;
        }
        Ok(endpoint)
    }

    async fn choose(&self) -> Result<Transport, Error> {
        let candidates = join_all(self.hosts.iter().map(Transport::by_address))
            .await
            .concat();
        if let [only] = &candidates[..] {
            return Ok(only.clone());
        }
        let mut waiting = candidates.iter();
        let mut probes = FuturesUnordered::new();
        let (mut unfit, mut failures) = (Vec::new(), Vec::new());
        loop {
            probes.extend(waiting.next().map(|candidate| async move {
                (
                    timeout(PROBE_TIMEOUT, self.probe(candidate)).await,
                    candidate,
                )
            }));
            let Ok(ended) = timeout(HEAD_START, probes.next()).await else {
                continue;
            };
            match ended {
                Some((Ok(Ok(Fitness::Ready)), candidate)) => return Ok(candidate.clone()),
                Some((Ok(Ok(fitness)), candidate)) => unfit.push((fitness, candidate)),
                Some((Ok(Err(error)), _)) => failures.push(error),
                Some((Err(_), candidate)) => failures.push(candidate.timed_out(PROBE_TIMEOUT)),
                None => break,
            }
        }
        let best = unfit.into_iter().min_by_key(|(fitness, _)| *fitness);
        best.map(|(_, candidate)| candidate.clone())
            .ok_or(Error::AllFailed(failures))
    }

    async fn probe(&self, candidate: &Transport) -> Result<Fitness, Error> {
        // A single host may be any daemon, even Docker Engine.
        let path = if self.hosts.len() > 1 {
            "/orch/ready"
        } else {
            "/_ping"
        };
        let response = match patience::probe(candidate, path).await {
            Err(_) if matches!(candidate.endpoint().host, Host::Ssh(_)) => {
                return Ok(Fitness::NeedsLogin);
            }
            response => response?,
        };
        Ok(match response.status {
            status if status.is_server_error() => Fitness::Unavailable,
            status if !status.is_success() => Fitness::Refusing,
            _ if response.headers.contains_key(header::WARNING) => Fitness::Stale,
            _ if candidate.program().mismatch().is_some() => Fitness::OtherRelease,
            _ => Fitness::Ready,
        })
    }
}

#[cfg(test)]
mod tests;
