//! Runs each call once to learn its requests, and then fails each class of them in each way.
//!
//! A call either has the right result or names the cause, and the repository stays intact.

use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures_util::{StreamExt as _, stream};
use orch_lab::isolation::REPORT;
use orchd_node::restic::{Failure, IfMissing, Timeouts, Tree, UnusedData};
use xtask_base::restic::{NEWEST, OLDEST};
use xtask_base::wait::{patient, secs};

use super::proxy::{Fault, Kind, Request};
use super::server::{Case, Server};
use super::{SHORT_RETRIES, TAG, fails_with, ids, with_restic};

/// Cases spend nearly all of their time waiting.
const AT_ONCE: usize = 40;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Call {
    Forget,
    BackUp,
    Create,
    Open,
    Snapshots,
    ReadableSnapshots,
    HasSnapshot,
    Dump,
    Restore,
    Verify,
}

const CALLS: [Call; 10] = [
    Call::Forget,
    Call::BackUp,
    Call::Create,
    Call::Open,
    Call::Snapshots,
    Call::ReadableSnapshots,
    Call::HasSnapshot,
    Call::Dump,
    Call::Restore,
    Call::Verify,
];

#[test]
fn failed_requests_cause_no_wrong_result_with_the_oldest_restic() -> Result<()> {
    with_restic(OLDEST, play())
}

#[test]
fn failed_requests_cause_no_wrong_result_with_the_newest_restic() -> Result<()> {
    with_restic(NEWEST, play())
}

async fn play() -> Result<()> {
    let (server, mut cells) = (&Server::start().await?, Vec::new());
    for call in CALLS {
        let case = call.prepare(server)?;
        let is_right = call.run(server, &case, SHORT_RETRIES).await;
        ensure!(is_right.with_context(|| format!("{call:?}"))?, "{call:?}");
        let classes = BTreeSet::from_iter(case.proxy.requests.borrow().iter().map(Request::class));
        for class in classes {
            let faults = [Fault::Silence, Fault::Unavailable, Fault::Forbidden];
            cells.extend(faults.map(|fault| (call, class.clone(), fault)));
        }
    }
    println!("{REPORT}{} cases", cells.len());
    let checks = stream::iter(cells).map(|(call, class, fault)| async move {
        let title = format!("{call:?}, {:?} /{}, {fault:?}", class.kind, class.path);
        match check(server, call, class, fault).await {
            Ok(outcome) => println!("{title}: {outcome}"),
            Err(error) => return Some(format!("{title}: {error:#}")),
        }
        None
    });
    let failures: Vec<_> = checks.buffer_unordered(AT_ONCE).collect().await;
    let failures = Vec::from_iter(failures.into_iter().flatten());
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Returns how the call has ended.
async fn check(server: &Server, call: Call, class: Request, fault: Fault) -> Result<String> {
    let (case, failing) = (call.prepare(server)?, class.clone());
    case.proxy
        .set(move |request| (request.class() == failing).then_some(fault));
    let (cause, stall) = match fault {
        Fault::Forbidden => ("Access Denied", secs(60)),
        Fault::Unavailable => ("Service Unavailable", secs(60)),
        Fault::Silence => ("does not respond", secs(15)),
    };
    let began = Instant::now();
    let result = call
        .run(
            server,
            &case,
            Timeouts {
                stall,
                ..SHORT_RETRIES
            },
        )
        .await;
    let time = began.elapsed();
    let requests = case.proxy.requests.borrow().clone();
    ensure!(
        requests.iter().any(|request| request.class() == class),
        "no request has failed"
    );
    ensure!(time < patient(secs(120)), "it has taken {time:?}");
    let outcome = match &result {
        Ok(is_right) => {
            ensure!(is_right, "its result is wrong");
            let has_left_files = class.kind == Kind::Delete && class.path != "locks";
            ensure!(!has_left_files, "it has ignored a failed deletion");
            "right".to_owned()
        }
        Err(error) => {
            let text = format!("{error:#}");
            let is_missing = matches!(error.downcast_ref(), Some(Failure::NoRepository(_)));
            ensure!(text.contains(cause) && !is_missing, "wrong cause: {text}");
            text
        }
    };
    if call == Call::Create {
        let opened = case.observer.open(IfMissing::Create).await;
        // restic has no command that removes the key which it has written before.
        if opened.is_err() && class.kind == Kind::Write && class.path == "config" {
            fails_with(opened, &["creation was interrupted"])?;
        } else {
            opened.context("the next attempt")?;
        }
    } else if [Call::BackUp, Call::Forget].contains(&call) {
        let restic = case.observer.restic().await?;
        let listed = ids(&restic).await?;
        ensure!(listed.contains(&server.new));
        for id in listed {
            restic.verify(&id).await.context("a snapshot is damaged")?;
        }
    } else {
        let only_reads = |request: &Request| [Kind::List, Kind::Read].contains(&request.kind);
        ensure!(requests.iter().all(only_reads), "{requests:?}");
    }
    Ok(format!("{time:.0?}, {outcome}"))
}

impl Call {
    fn prepare(self, server: &Server) -> Result<Case> {
        match self == Self::Create {
            true => server.without_repository(),
            false => server.with_repository(),
        }
    }

    /// Returns the call's error, or whether its result is right.
    async fn run(self, server: &Server, case: &Case, timeouts: Timeouts) -> Result<bool> {
        let (Server { old, new, .. }, client) = (server, &case.client);
        let restic = client.restic().await?.with_transfer_timeouts(timeouts);
        let is_stored = |id: &str| case.objects.join("snapshots").join(id).exists();
        Ok(match self {
            Self::Create | Self::Open => {
                client.open(IfMissing::Create).await?;
                case.objects.join("config").exists()
            }
            Self::Snapshots => ids(&restic).await? == [old.as_str(), new],
            Self::ReadableSnapshots => {
                let listing = restic.readable_snapshots(&[TAG]).await?;
                listing.snapshots.len() + listing.unreadable.len() == 2
            }
            Self::HasSnapshot => restic.has_snapshot(new).await?,
            Self::Dump => restic.dump(new, "/a/b/row").await? == "new\n",
            Self::Restore => {
                restic.restore(new, Tree::Directory(client.files())).await?;
                fs::read(client.files().join("a/b/row")).is_ok_and(|row| row == b"new\n")
            }
            Self::Verify => restic.verify(new).await? == 4,
            Self::BackUp => is_stored(&client.save(&restic, "third\n").await?),
            Self::Forget => {
                let expired = std::slice::from_ref(old);
                restic
                    .forget(expired, UnusedData::Prune, Duration::ZERO)
                    .await?;
                !is_stored(old)
            }
        })
    }
}
