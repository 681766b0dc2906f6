//! What `systemctl status orchd` shows of the daemon. The stand-in gives it to the engine as the
//! reason while orchd is down.

use std::path::PathBuf;
use std::time::Duration;

use orch_core::objects::node::Role;
use orchd_daemon::Membership;
use orchd_loops::{Loops, round, tick};
use orchd_standin::systemd;
use orchd_trust::disk;
use tokio::sync::watch;

/// Time between two measurements of the disk.
const DISK_PAUSE: Duration = Duration::from_secs(5);

/// Reports a status in a few words.
pub fn status(words: &str) {
    // A line break would end the message.
    systemd::notify(&format!("STATUS={}", words.replace('\n', " ")));
}

/// Reports each change of this host's membership, and whether the disk of the state folder is full.
pub fn start(loops: &mut Loops, membership: watch::Receiver<Membership>, state_dir: PathBuf) {
    let (measured, shortage) = watch::channel(None);
    // The disk is measured in its own loop, because a disk in the network may not answer.
    let handles = (state_dir, measured);
    loops.keep("disk space", handles, |(folder, measured)| {
        measure(folder, measured)
    });
    let handles = (membership, shortage);
    loops.keep("systemd status", handles, |(membership, shortage)| {
        follow(membership, shortage)
    });
}

async fn follow(
    mut membership: watch::Receiver<Membership>,
    mut shortage: watch::Receiver<Option<String>>,
) {
    loop {
        let part = describe(&membership.borrow_and_update());
        match &*shortage.borrow_and_update() {
            Some(shortage) => status(&format!("{shortage}; {part}")),
            None => status(&part),
        }
        let changed = tokio::select! {
            changed = membership.changed() => changed,
            changed = shortage.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Keeps `shortage` up to date with the disk of `folder`.
async fn measure(folder: PathBuf, shortage: watch::Sender<Option<String>>) {
    loop {
        let folders = [folder.clone()];
        let measured = tokio::task::spawn_blocking(move || disk::shortage(&folders));
        let found = round(measured).await.unwrap_or_default();
        if *shortage.borrow() != found {
            shortage.send_replace(found);
        }
        tick::wait(DISK_PAUSE).await;
    }
}

fn describe(membership: &Membership) -> String {
    match membership {
        Membership::Inactive => "not part of a swarm".to_owned(),
        Membership::Pending => "starting, joining or leaving a swarm".to_owned(),
        Membership::Locked => "locked: waiting for `orchctl swarm unlock`".to_owned(),
        Membership::Error(reason) => format!("cannot take part in its swarm: {reason}"),
        Membership::Member(member) => {
            let part = match member.role {
                Role::Manager => "manager of a swarm",
                Role::Worker => "worker of a swarm",
            };
            let fault = member.fault.as_ref();
            fault.map_or_else(|| part.to_owned(), |fault| format!("{fault}; {part}"))
        }
    }
}
