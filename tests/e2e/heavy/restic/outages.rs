//! Faults that are brief, that concern one file, or that come in the middle of a call.

use std::fs;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use orchd_node::restic::{IfMissing, UnusedData};
use xtask_base::restic::{NEWEST, OLDEST};
use xtask_base::wait::{self, secs};

use super::proxy::{Fault, Kind, Request};
use super::server::Server;
use super::{Client, TAG, fails_with, ids, shell, with_restic};

#[test]
fn partial_outages_are_survived_or_named_with_the_oldest_restic() -> Result<()> {
    with_restic(OLDEST, play())
}

#[test]
fn partial_outages_are_survived_or_named_with_the_newest_restic() -> Result<()> {
    with_restic(NEWEST, play())
}

async fn play() -> Result<()> {
    let server = &Server::start().await?;
    tokio::try_join!(
        brief_outage_is_survived(server, "config"),
        brief_outage_is_survived(server, "snapshots"),
        unreadable_snapshot_is_named(server, Fault::Forbidden),
        unreadable_snapshot_is_named(server, Fault::Unavailable),
        changes_during_a_listing_are_no_failure(server),
        interrupted_creation_is_completed(server),
        missing_bucket_is_named(server),
        directory_that_only_the_dump_misses_fails_verification(server),
        lost_upload_is_no_backup(server),
    )?;
    restic_that_does_not_react_is_killed(server).await
}

async fn brief_outage_is_survived(server: &Server, prefix: &'static str) -> Result<()> {
    let (case, began) = (server.with_repository()?, OnceLock::new());
    case.proxy.set(move |request| {
        let is_down =
            request.path.starts_with(prefix) && began.get_or_init(Instant::now).elapsed() < secs(1);
        is_down.then_some(Fault::Unavailable)
    });
    ensure!(ids(&case.client.open(IfMissing::Fail).await?).await?.len() == 2);
    Ok(())
}

async fn unreadable_snapshot_is_named(server: &Server, fault: Fault) -> Result<()> {
    let case = server.with_repository()?;
    case.proxy
        .fail(Kind::Read, &format!("snapshots/{}", server.new), fault);
    let restic = case.client.restic().await?;
    let (strict, listing) = tokio::join!(ids(&restic), restic.readable_snapshots(&[TAG]));
    fails_with(
        strict,
        &[&format!("snapshot {:.8} cannot be read", server.new)],
    )?;
    let listing = listing?;
    ensure!(listing.unreadable == [server.new.as_str()], "{listing:?}");
    ensure!(matches!(&listing.snapshots[..], [only] if only.id == server.old));
    ensure!(restic.dump(&server.old, "/a/b/row").await? == "old\n");
    Ok(())
}

async fn changes_during_a_listing_are_no_failure(server: &Server) -> Result<()> {
    let case = server.with_repository()?;
    case.proxy.fail(Kind::Read, "snapshots", Fault::Silence);
    let (restic, other) = (case.client.restic().await?, case.observer.restic().await?);
    let changing = async {
        case.proxy.sees(Kind::Read, "snapshots").await?;
        let added = case.observer.save(&other, "third\n").await?;
        let expired = std::slice::from_ref(&server.old);
        other
            .forget(expired, UnusedData::Leave, Duration::ZERO)
            .await?;
        case.proxy.set(|_| None);
        Ok(added)
    };
    let (listed, added) = tokio::try_join!(ids(&restic), changing)?;
    ensure!(listed == [server.new.clone(), added]);
    ensure!(!restic.has_snapshot(&server.old).await?);
    Ok(())
}

async fn interrupted_creation_is_completed(server: &Server) -> Result<()> {
    let case = server.without_repository()?;
    case.proxy.fail(Kind::Write, "config", Fault::Unavailable);
    tokio::select! {
        opened = case.client.open(IfMissing::Create) => bail!("it has ended: {:?}", opened.err()),
        seen = case.proxy.sees(Kind::Write, "config") => seen?,
    }
    case.proxy.set(|_| None);
    case.client.open(IfMissing::Create).await?;
    ensure!(fs::read_dir(case.objects.join("keys"))?.count() == 1);
    Ok(())
}

async fn missing_bucket_is_named(server: &Server) -> Result<()> {
    let client = Client::new(&format!("s3:http://{}/mistyped", server.address))?;
    fails_with(client.open(IfMissing::Fail).await, &["does not exist"])
}

async fn directory_that_only_the_dump_misses_fails_verification(server: &Server) -> Result<()> {
    let (case, reads) = (server.with_repository()?, AtomicUsize::new(0));
    // `ls` reads three directories, and `dump` then gets only the top one.
    case.proxy.set(move |request| {
        let is_data = request.kind == Kind::Read && request.path.starts_with("data/");
        (is_data && reads.fetch_add(1, Ordering::Relaxed) >= 4).then_some(Fault::Forbidden)
    });
    let restic = case.client.open(IfMissing::Fail).await?;
    fails_with(restic.verify(&server.new).await, &["only 1 of the 3"])
}

async fn lost_upload_is_no_backup(server: &Server) -> Result<()> {
    let case = server.with_repository()?;
    let snapshots = case.objects.join("snapshots");
    // restic removes its lock after it has written the snapshot.
    case.proxy.set(move |request: &Request| {
        if request.kind == Kind::Delete {
            drop(fs::remove_dir_all(&snapshots));
        }
        None
    });
    let restic = case.client.restic().await?;
    let saved = case.client.save(&restic, "third\n").await;
    fails_with(saved, &["does not list the new snapshot"])
}

async fn restic_that_does_not_react_is_killed(server: &Server) -> Result<()> {
    let case = server.with_repository()?;
    case.proxy.fail(Kind::Read, "data", Fault::Silence);
    let restic = case.client.restic().await?;
    let freezing = async {
        case.proxy.sees(Kind::Read, "data").await?;
        let pid = format!("pid=$(pgrep -f '^restic dump {}')", server.new);
        shell(&case.objects, &format!("{pid}; kill -STOP $pid; echo $pid"))
    };
    let pid = tokio::select! {
        dumped = restic.dump(&server.new, "/a/b/row") => bail!("it has ended: {dumped:?}"),
        pid = freezing => pid?,
    };
    let dropped = Instant::now();
    wait::until("restic to be killed", secs(60), || {
        ensure!(fs::read_link(format!("/proc/{}/exe", pid.trim())).is_err());
        Ok(())
    })?;
    ensure!(dropped.elapsed() > secs(25), "it had no grace period");
    Ok(())
}
