//! Hosts that begin a cluster, or continue one from a backup.

use orch_core::control::Actor;
use orch_core::objects::token::Role::Admin;
use std::fs;
use std::net::TcpListener;

use orch_core::base::time::Timestamp;
use orch_core::control::Command as Change;
use orch_core::objects::ClusterSpec;

use super::super::*;
use super::NOTHING;
use super::fixtures::{Step, TestHost};
use crate::backup::Backup;
use crate::{ForceNewClusterRequest, RestoreRequest};

/// Tries to begin a cluster, and returns the refusal.
fn refusal(host: &mut TestHost) -> String {
    let request = host.init_request();
    let refused = host.does(async |owner| owner.init(request).await);
    assert!(matches!(host.membership(), Membership::Inactive));
    refused.unwrap_err().to_string()
}

#[test]
fn failed_init_leaves_no_files() {
    let mut host = TestHost::new();
    let taken = TcpListener::bind(host.address).unwrap();
    assert!(refusal(&mut host).contains("cannot listen"));
    assert_eq!(host.files(), NOTHING);
    drop(taken);
    for step in [Step::Check, Step::Describe] {
        host.surroundings.at(step, async { Err("no".to_owned()) });
        assert_eq!(refusal(&mut host), "no");
        assert_eq!(host.files(), NOTHING);
    }
    // Each of these files is written through another one.
    for file in ["seal.new", "raft", "membership.new"] {
        match file {
            "raft" => fs::write(host.path(file), "").unwrap(),
            _ => fs::create_dir(host.path(file)).unwrap(),
        }
        refusal(&mut host);
        fs::remove_dir(host.path(file)).ok();
        assert_eq!(host.files(), NOTHING, "{file}");
    }
    let request = host.init_request();
    host.does(async |owner| owner.init(request).await).unwrap();
    assert_eq!(
        host.files(),
        ["certs", "membership.json", "raft", "seal.key"]
    );
}

#[test]
fn init_that_was_killed_before_the_membership_was_saved_is_undone_at_the_next_start() {
    let mut host = TestHost::new();
    let request = host.init_request();
    let init = async |owner: &mut Owner| owner.init(request).await;
    host.crashes_in(init, |host| host.path("raft").exists());
    assert_eq!(host.files(), ["certs", "raft", "seal.key"]);
    host.start();
    assert!(matches!(host.membership(), Membership::Inactive));
    assert_eq!(host.files(), NOTHING);
}

#[test]
fn init_that_was_killed_at_its_end_is_completed_at_the_next_start() {
    let mut host = TestHost::new();
    let request = host.init_request();
    let init = async |owner: &mut Owner| owner.init(request).await;
    host.crashes_in(init, |host| host.stored().is_some());
    let stored = host.stored().unwrap();
    host.start();
    host.until_known(&host.control(), |state| {
        state.node(&stored.node_id).is_some()
    });
}

#[test]
fn other_managers_are_not_needed_after_a_forced_new_cluster() {
    let (mut host, mut lost) = (TestHost::founder(), TestHost::new());
    let request = lost.join_request(&host, Role::Manager);
    lost.does(async |owner| owner.join(request).await).unwrap();
    let node = lost.stored().unwrap().node_id;
    lost.crash();
    let request = ForceNewClusterRequest::default();
    host.does(async |owner| owner.force_new_cluster(request).await)
        .unwrap();
    let control = host.control();
    let removed = control.run(
        Actor::with_role(Admin),
        Change::RemoveNode {
            id: node,
            force: true,
        },
    );
    host.does(async |_| removed.await).unwrap();
    assert_eq!(host.state().nodes().count(), 1);
}

#[test]
fn locked_manager_waits_for_its_key() {
    let mut host = TestHost::new();
    let mut request = host.init_request();
    request.spec = ClusterSpec {
        autolock: true,
        ..ClusterSpec::default()
    };
    host.does(async |owner| owner.init(request).await).unwrap();
    let key = host.state().cluster().unwrap().unlock_key.clone().unwrap();
    host.crash();
    host.start();
    assert!(matches!(host.membership(), Membership::Locked));
    let left = host.does(async |owner| owner.leave(false).await);
    assert!(
        matches!(left, Err(LifecycleError::LeavesLocked)),
        "{left:?}"
    );
    let wrong = host.does(async |owner| owner.unlock(&UnlockKey::random()).await);
    assert!(matches!(
        wrong,
        Err(LifecycleError::Seal(SealError::WrongKey))
    ));
    let key = key.parse().unwrap();
    host.does(async |owner| owner.unlock(&key).await).unwrap();
    assert!(host.control().manager().group().voters.len() == 1);
}

#[test]
fn backup_is_restored_only_when_no_manager_is_left() {
    let (mut lost, mut host) = (TestHost::founder(), TestHost::new());
    let backup = Backup::take(lost.state(), Timestamp::from_nanos(7)).unwrap();
    let request = RestoreRequest {
        addresses: host.init_request().addresses,
        backup,
        origin: None,
        rehearsal: None,
    };
    let again = request.clone();
    let refused = host.does(async |owner| owner.restore(request).await);
    assert!(
        matches!(refused, Err(LifecycleError::StillAlive(at)) if at == lost.address),
        "{refused:?}"
    );
    assert!(matches!(host.membership(), Membership::Inactive));
    assert_eq!(host.files(), NOTHING);

    let cluster = lost.stored().unwrap().cluster_id;
    lost.crash();
    host.does(async |owner| owner.restore(again).await).unwrap();
    assert_eq!(host.stored().unwrap().cluster_id, cluster);
    assert_eq!(host.state().cluster().unwrap().id, cluster);
}
