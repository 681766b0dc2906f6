//! Clients that create, change and list services on all managers, while a scenario disturbs these
//! managers. In the end, the answers that the clients got must not contradict each other.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result, anyhow, ensure};
use orch_lab::lab::http::{Answer, Api};
use orch_lab::lab::{Daemon, Host};
use orch_lab::story::stage::{SOON, Stage};
use orch_tests::history::{History, Outcome, Read, Span, Write, contradictions};
use serde_json::{Value, json};
use xtask_base::wait::{self, secs};

/// A client removes its services again, except for those whose number is a multiple of this. A
/// service's number counts the client's writes before it: three for a removed service, and two for
/// one that stays. So one service in three stays, as long as no write fails.
const ONE_STAYS: u64 = 8;
/// The values that client number N writes begin at N times this, so that no two clients write the
/// same value.
const VALUES: u64 = 1_000_000;
/// Parts of managers' messages which mean that a write has certainly changed nothing.
const NOTHING_CHANGED: [&str; 2] = ["does not have a leader", "low disk space"];

/// The state that a scenario shares with its clients: when they began, whether they must stop, and
/// how many of their writes each host has acknowledged.
pub struct Progress {
    started: Instant,
    over: AtomicBool,
    /// The number of writes that each host has acknowledged.
    acknowledged: Vec<(Host, AtomicUsize)>,
}

impl Progress {
    /// Waits until each of these hosts has acknowledged `count` more writes.
    pub fn more(&self, hosts: &[Host], count: usize) -> Result<()> {
        let counters = || {
            self.acknowledged
                .iter()
                .filter(|(host, _)| hosts.contains(host))
        };
        let goals: Vec<usize> = counters()
            .map(|(_, done)| done.load(Ordering::Relaxed) + count)
            .collect();
        wait::until("acknowledged writes", SOON, || {
            for ((host, done), goal) in counters().zip(&goals) {
                let done = done.load(Ordering::Relaxed);
                ensure!(done >= *goal, "{} has {done} of {goal}", host.name());
            }
            Ok(())
        })
    }

    fn is_over(&self) -> bool {
        self.over.load(Ordering::Relaxed)
    }

    /// Runs `work`. Returns when it began and ended, and its result.
    fn timed<T>(&self, work: impl FnOnce() -> T) -> (Span, T) {
        let begun = self.started.elapsed();
        let done = work();
        let ended = self.started.elapsed();
        (Span { begun, ended }, done)
    }
}

/// Ends the clients when it is dropped, and so also if the scenario panics.
struct Over<'a>(&'a AtomicBool);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs `play`. Meanwhile, one client for each manager writes there, and another client reads on
/// all managers. Then checks that all answers agree with what the managers know in the end.
pub fn during(
    stage: &Stage,
    managers: &[Host],
    play: impl FnOnce(&Progress) -> Result<()>,
) -> Result<()> {
    let progress = Progress {
        started: Instant::now(),
        over: AtomicBool::new(false),
        acknowledged: managers
            .iter()
            .map(|host| (*host, AtomicUsize::new(0)))
            .collect(),
    };
    let mut history = thread::scope(|scope| {
        let writers: Vec<_> = (progress.acknowledged.iter().zip(1..))
            .map(|((host, done), number)| {
                let progress = &progress;
                scope.spawn(move || Writer::new(*host, number, progress).run(done))
            })
            .collect();
        let reader = scope.spawn(|| read_in_turn(managers, &progress));
        let played = {
            let _over = Over(&progress.over);
            play(&progress)
        };
        let died = |_| anyhow!("a client died");
        let mut history = History::default();
        for writer in writers {
            history.writes.extend(writer.join().map_err(died)?);
        }
        history.reads = reader.join().map_err(died)?;
        played.map(|()| history)
    })?;
    for host in managers {
        let read = wait::until("a current answer", SOON, || {
            let read = read(*host, &progress)?;
            ensure!(!read.may_be_old, "the answer may be stale");
            Ok(read)
        });
        let claim = format!("{} gives a current answer in the end", host.name());
        history.reads.push(stage.holds(&claim, read)?);
    }
    let count = |wanted| {
        history
            .writes
            .iter()
            .filter(|w| w.outcome == wanted)
            .count()
    };
    let claim = format!(
        "{} acknowledged, {} refused and {} unknown writes and {} reads are consistent",
        count(Outcome::Acknowledged),
        count(Outcome::Refused),
        count(Outcome::Unknown),
        history.reads.len()
    );
    let wrong = contradictions(&history);
    let verdict = match wrong.first() {
        None => Ok(()),
        Some(first) => Err(anyhow!("{} contradictions, first: {first}", wrong.len())),
    };
    stage.holds(&claim, verdict)
}

/// A client that creates services on one host, changes them and removes most of them.
struct Writer<'p> {
    api: Api,
    number: u64,
    next: u64,
    progress: &'p Progress,
    writes: Vec<Write>,
}

impl<'p> Writer<'p> {
    fn new(host: Host, number: u64, progress: &'p Progress) -> Self {
        Self {
            api: host.api(Daemon::Orchd),
            number,
            next: number * VALUES,
            progress,
            writes: Vec::new(),
        }
    }

    fn run(mut self, done: &AtomicUsize) -> Vec<Write> {
        while !self.progress.is_over() {
            let name = format!("c{}-{}", self.number, self.next);
            let stays = self.next.is_multiple_of(ONE_STAYS);
            // If a write is refused or its outcome is unknown, the client does not change this
            // service again.
            for step in [Step::Create, Step::Update, Step::Remove] {
                if stays && step == Step::Remove {
                    break;
                }
                match self.write(&name, step) {
                    Outcome::Acknowledged => done.fetch_add(1, Ordering::Relaxed),
                    Outcome::Refused | Outcome::Unknown => break,
                };
            }
        }
        self.writes
    }

    fn write(&mut self, name: &str, step: Step) -> Outcome {
        self.next += 1;
        let value = (step != Step::Remove).then_some(self.next);
        let body = value
            .map(|value| spec(name, value).to_string())
            .unwrap_or_default();
        let (span, answer) = self.progress.timed(|| match step {
            Step::Create => self.api.ask("POST", "/services/create", &body),
            Step::Update => self.update(name, &body),
            Step::Remove => self.api.ask("DELETE", &format!("/services/{name}"), ""),
        });
        let outcome = outcome(&answer);
        let error_message = match answer {
            Ok(answer) => answer.body["message"]
                .as_str()
                .unwrap_or_default()
                .to_owned(),
            Err(error) => {
                self.await_daemon();
                format!("{error:#}")
            }
        };
        self.writes.push(Write {
            name: name.to_owned(),
            value,
            span,
            outcome,
            error_message,
        });
        outcome
    }

    /// Waits until orchd answers, or until the scenario is over. Otherwise, the client would record
    /// thousands of failed writes while orchd is off.
    fn await_daemon(&self) {
        let ping = || self.api.get("/_ping").map(drop);
        while !self.progress.is_over() && wait::until("it to answer", secs(1), ping).is_err() {}
    }

    fn update(&self, name: &str, body: &str) -> Result<Answer> {
        let service = self.api.ask("GET", &format!("/services/{name}"), "")?;
        let version = service.body["Version"]["Index"]
            .as_u64()
            .unwrap_or_default();
        let path = format!("/services/{name}/update?version={version}");
        self.api.ask("POST", &path, body)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Create,
    Update,
    Remove,
}

fn spec(name: &str, value: u64) -> Value {
    json!({
        "Name": name,
        "Labels": { "value": value.to_string() },
        "TaskTemplate": { "ContainerSpec": { "Image": "busybox:1.35" } },
        "Mode": { "Replicated": { "Replicas": 0 } },
    })
}

fn outcome(answer: &Result<Answer>) -> Outcome {
    let Ok(answer) = answer else {
        return Outcome::Unknown;
    };
    let says = |words: &&str| {
        answer.body["message"]
            .as_str()
            .is_some_and(|m| m.contains(*words))
    };
    match answer.status {
        200..=299 => Outcome::Acknowledged,
        400..=499 => Outcome::Refused,
        _ if NOTHING_CHANGED.iter().any(says) => Outcome::Refused,
        _ => Outcome::Unknown,
    }
}

/// Lists the services on one host after the other, again and again until the scenario is over.
/// Returns all reads that succeeded.
fn read_in_turn(hosts: &[Host], progress: &Progress) -> Vec<Read> {
    let turns = hosts.iter().cycle().take_while(|_| !progress.is_over());
    turns
        .filter_map(|host| read(*host, progress).ok())
        .collect()
}

fn read(host: Host, progress: &Progress) -> Result<Read> {
    let (span, answer) = progress.timed(|| host.api(Daemon::Orchd).ask("GET", "/services", ""));
    let answer = answer?;
    ensure!(answer.status == 200, "{answer:?}");
    let services = answer.body.as_array().context("a list")?;
    let values = services.iter().filter_map(|service| {
        let value = service["Spec"]["Labels"]["value"].as_str()?;
        Some((
            service["Spec"]["Name"].as_str()?.to_owned(),
            value.parse().ok()?,
        ))
    });
    Ok(Read {
        asked: host.name(),
        span,
        may_be_old: answer.may_be_old,
        found: values.collect::<BTreeMap<_, _>>(),
    })
}
