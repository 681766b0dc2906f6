//! Tests of when the cluster is backed up, who learns the settings, and which snapshot is restored.

mod new_volumes;
mod writers;

use super::snapshots::{NoChoice, Snapshot, choose, expired, last_complete};
use super::*;
use crate::cluster::consensus::Group;
use crate::cluster::dispatch::assignment;
use crate::control::{
    self, Actor, BackupCommand, Command, ControlError, Origin, Successor, Upload,
};
use crate::objects::artifact::Blob;
use crate::objects::node::NodeDescription;
use crate::objects::options::volumes::REPOSITORY;
use crate::objects::token::{Role, STACK};
use crate::objects::{Content, FileKind, FileSpec, Level};
use crate::testing::fixture::{Bench, service_spec, underlay, with_labels};

const PASSWORD: &str = "root-on-every-node";
const HOUR: u64 = 3600;

fn file(location: &str, password: &str) -> Content {
    Content(format!("RESTIC_REPOSITORY={location}\nRESTIC_PASSWORD={password}\n").into_bytes())
}

fn set(location: &str) -> Command {
    Command::Backup(BackupCommand::Set(BackupSettings {
        repository: file(location, PASSWORD),
        schedule: "@every 24h".to_owned(),
        keep: [("daily".to_owned(), 7)].into(),
    }))
}

fn secret(data: Content) -> Command {
    let spec = FileSpec {
        name: "shop_offsite".to_owned(),
        labels: [(STACK.to_owned(), "shop".to_owned())].into(),
        data,
        is_template: false,
    };
    let kind = FileKind::Secret;
    Command::CreateFile { kind, spec }
}

fn run_as(bench: &mut Bench, role: Role, command: Command) -> Result<(), ControlError> {
    let mut actor = Actor::with_role(role);
    if role == Role::Deployer {
        actor.rights.stacks.insert("shop".parse().unwrap());
    }
    bench.write(|tx| {
        actor.authorize(tx, tx.now(), &command)?;
        control::run(tx, command, &Group::default()).map(drop)
    })
}

fn run(bench: &mut Bench, command: Command) -> Result<(), ControlError> {
    run_as(bench, Role::Admin, command)
}

/// Ends the attempt in progress.
fn end(bench: &mut Bench, error: Option<&str>) {
    let id = job(&bench.state).unwrap().id;
    let saved = SavedCluster {
        taken_at: bench.now,
        ..SavedCluster::default()
    };
    let result = error.map_or(Ok(saved), |error| Err(error.to_owned()));
    let finishing = |tx: &mut Tx<'_>| {
        finish(tx, &id, result);
        Ok(())
    };
    bench.write(finishing).unwrap();
    bench.step();
}

fn scheduled() -> Bench {
    let mut bench = Bench::with_nodes(2);
    run(&mut bench, set("/srv/swarm")).unwrap();
    end(&mut bench, None);
    bench
}

fn pass(bench: &mut Bench, seconds: u64) {
    bench.advance(Duration::from_secs(seconds));
    bench.step();
}

fn pass_until_due(bench: &mut Bench) {
    let next_at = record(&bench.state).unwrap().next_at.unwrap();
    bench.advance(next_at.since(bench.now));
    bench.step();
}

#[test]
fn revocation_causes_a_backup_even_during_another_one() {
    let mut bench = scheduled();
    let revoke = |bench: &mut Bench| {
        let cluster = bench.state.cluster().unwrap().clone();
        let mut tokens = cluster.join_tokens.clone();
        tokens.worker.push('x');
        let secrets = control::NewSecrets {
            tokens: Some(tokens),
            ..Default::default()
        };
        let (version, spec) = (cluster.meta.version, cluster.spec.clone());
        bench
            .write(|tx| control::update_cluster(tx, version, spec, secrets))
            .unwrap();
    };
    revoke(&mut bench);
    pass(&mut bench, REVOCATION_DELAY.as_secs());
    let first = job(&bench.state).unwrap();
    revoke(&mut bench);
    end(&mut bench, None);
    pass(&mut bench, REVOCATION_DELAY.as_secs());
    assert_ne!(job(&bench.state).unwrap().id, first.id);
    end(&mut bench, None);
    pass(&mut bench, HOUR);
    assert_eq!(job(&bench.state), None);
}

#[test]
fn missed_times_begin_one_backup_which_stays_until_it_ends() {
    let mut bench = scheduled();
    assert_eq!(job(&bench.state), None);
    pass(&mut bench, 72 * HOUR);
    let begun = job(&bench.state).unwrap();
    assert!(!begun.is_new_repository);
    pass(&mut bench, 1);
    assert_eq!(job(&bench.state), Some(begun));
    assert!(problem(&bench.state, bench.now).unwrap().contains("old"));
    end(&mut bench, None);
    assert_eq!(job(&bench.state), None);
    assert_eq!(problem(&bench.state, bench.now), None);
}

#[test]
fn file_with_a_comment_after_a_value_is_accepted_only_if_it_is_stored() {
    let (mut bench, location) = (scheduled(), "/srv/swarm # disk");
    let error = run(&mut bench, set(location)).unwrap_err();
    assert!(error.to_string().contains("line 1 has a comment"));
    let mut stored = record(&bench.state).unwrap().clone();
    stored.settings.as_mut().unwrap().repository = file(location, PASSWORD);
    bench.change(|tx| tx.put(stored));
    run(&mut bench, set(location)).unwrap();
}

#[test]
fn failed_backup_is_repeated_and_becomes_overdue() {
    let mut bench = scheduled();
    pass_until_due(&mut bench);
    assert_eq!(deadline(&bench.state), Some(bench.now + MAX_DELAY));
    end(&mut bench, Some("no route"));
    assert!(problem(&bench.state, bench.now).unwrap().contains("failed"));
    pass(&mut bench, RETRY_DELAY.as_secs() - 1);
    assert_eq!(job(&bench.state), None);
    pass(&mut bench, 1);
    assert!(job(&bench.state).is_some());
}

#[test]
fn settings_take_effect_only_with_a_backup_and_only_a_new_repository_may_be_created() {
    let mut bench = scheduled();
    let settings = record(&bench.state).unwrap().settings.clone();
    pass_until_due(&mut bench);
    for (location, is_new) in [("local:/srv//swarm/", false), ("/srv/other", true)] {
        run(&mut bench, set(location)).unwrap();
        assert_eq!(job(&bench.state).unwrap().is_new_repository, is_new);
    }
    assert!(run(&mut bench, Command::Backup(BackupCommand::Run)).is_err());
    end(&mut bench, Some("wrong password"));
    assert_eq!(problem(&bench.state, bench.now), None);
    // The scheduled backup, which the first command has canceled.
    assert_eq!(job(&bench.state).map(|job| job.settings), settings);
    run(&mut bench, Command::Backup(BackupCommand::Remove)).unwrap();
    assert_eq!(record(&bench.state), None);
    for refused in [
        set("swarm"),
        set("local:swarm"),
        Command::Backup(BackupCommand::Run),
    ] {
        assert!(run(&mut bench, refused).is_err());
    }
}

#[test]
fn schedule_needs_an_admin_and_is_sent_to_no_node() {
    let mut bench = scheduled();
    assert!(run_as(&mut bench, Role::Operator, set("/srv/other")).is_err());
    run(&mut bench, Command::Backup(BackupCommand::Run)).unwrap();
    let has_password = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).contains(PASSWORD);
    assert!(has_password(rmp_serde::to_vec_named(&bench.state).unwrap()));
    assert!(!format!("{:?}", bench.state).contains(PASSWORD));
    for index in 0..2 {
        let assigned = assignment(&bench.state, &bench.node(index)).unwrap();
        assert!(!has_password(rmp_serde::to_vec_named(&assigned).unwrap()));
    }
}

#[test]
fn repository_or_password_of_a_secret_is_refused_in_both_orders() {
    const OWN: &str = "s3:https://host/bucket/swarm";
    for (location, password, shared) in [
        ("s3:host/bucket/swarm/", "other", Some("repository")),
        (
            "rest:https://me:x@host/bucket/swarm",
            "other",
            Some("repository"),
        ),
        ("/srv/volumes", PASSWORD, Some("password")),
        ("s3:https://host/bucket/volumes", "other", None),
    ] {
        let commands = [set(OWN), secret(file(location, password))];
        for (first, second) in [(0, 1), (1, 0)] {
            let mut bench = Bench::with_nodes(1);
            run(&mut bench, commands[first].clone()).unwrap();
            let refusal = run(&mut bench, commands[second].clone()).err();
            assert_eq!(refusal.is_some(), shared.is_some(), "{location}");
            let message = refusal.map(|error| error.to_string()).unwrap_or_default();
            assert!(message.contains(shared.unwrap_or("")) && !message.contains(PASSWORD));
        }
    }
}

#[test]
fn deployer_learns_nothing_from_a_guess_and_no_volume_can_use_its_secret() {
    let spec = with_labels(
        service_spec("shop_db", 1),
        &[(STACK, "shop"), (REPOSITORY, "shop_offsite")],
    );
    let create = Command::CreateService {
        spec: Box::new(spec),
        credentials: None,
    };
    let [right, wrong] = [PASSWORD, "wrong"].map(|guess| {
        let mut bench = scheduled();
        run_as(&mut bench, Role::Deployer, secret(file("/x", guess))).unwrap();
        [Role::Deployer, Role::Admin].map(|role| {
            let result = run_as(&mut bench, role, create.clone());
            result.map_err(|error| error.to_string())
        })
    });
    assert_eq!(right[0], wrong[0]);
    assert!(
        right[1]
            .as_ref()
            .unwrap_err()
            .contains("swarm's own backups")
    );
    assert_eq!(wrong[1], Ok(()));
}

#[test]
fn messages_lose_the_settings() {
    let repository = separation::parse(&file("rest:https://me:pw@host/repo/", PASSWORD).0).unwrap();
    let message = format!("Head https://me:***@host/repo/config with {PASSWORD}");
    assert_eq!(
        separation::without_settings(&message, &repository),
        "Head https://me:***@$RESTIC_REPOSITORY/config with $RESTIC_PASSWORD"
    );
}

#[test]
fn restored_cluster_holds_its_blobs_and_continues_the_schedule_in_a_new_series() {
    let mut bench = Bench::with_nodes(2);
    for byte in [1, 2] {
        let digest = Digest([byte; 32]);
        let upload = Upload {
            node: bench.node(1),
            stack: None,
            blobs: vec![Blob { digest, size: 1 }],
            platform: None,
            volumes: Vec::new(),
            name: Some(format!("app:{byte}")),
        };
        run(&mut bench, Command::PutArtifact(upload)).unwrap();
    }
    run(&mut bench, set("/srv/swarm")).unwrap();
    let series = record(&bench.state).unwrap().series;
    bench.advance(Duration::from_secs(100 * HOUR));
    let host = Successor {
        description: NodeDescription {
            level: Level::CURRENT,
            ..NodeDescription::default()
        },
        address: underlay(9),
        raft_id: 7,
        manager_address: (underlay(9), 2377).into(),
    };
    let origin = Origin {
        blobs: [Digest([1; 32])].into(),
        ..Origin::default()
    };
    let node = bench.write(|tx| control::restore_snapshot(tx, host, &origin));
    let node = node.unwrap();
    bench.step();
    let is_stored = |byte| {
        let artifact = bench.state.artifact(&Digest([byte; 32])).unwrap();
        artifact.stored_on().any(|holder| *holder == node)
    };
    assert_eq!([1, 2].map(is_stored), [true, false]);
    assert_eq!(
        missing(&bench.state, &origin.blobs),
        ["image app:2".to_owned()].into()
    );
    assert_eq!(job(&bench.state), None);
    assert_eq!(problem(&bench.state, bench.now), None);
    pass_until_due(&mut bench);
    let next = job(&bench.state).unwrap();
    assert!(next.series > series && !next.is_new_repository);
}

fn snapshot(cluster: &str, series: u64, taken_at: u64) -> Snapshot {
    Snapshot {
        id: format!("{cluster}{taken_at}"),
        cluster: cluster.to_owned(),
        series: Timestamp::from_nanos(series),
        taken_at: Timestamp::from_nanos(taken_at),
        manager: String::new(),
        is_complete: taken_at < 3,
        writer: None,
        predecessor: None,
        sequence: None,
        purpose: Purpose::Schedule,
    }
}

#[test]
fn newest_snapshot_is_chosen_only_if_no_other_cluster_can_be_meant() {
    let original = [snapshot("a", 0, 3), snapshot("a", 0, 1)];
    for (case, more, wanted, expected) in [
        ("one cluster", vec![], None, "a3"),
        ("by ID", vec![], Some("a1"), "a1"),
        ("unknown ID", vec![], Some("b"), "none"),
        ("short ID", vec![], Some("a"), "a3 or a1"),
        ("two clusters", vec![snapshot("b", 0, 2)], None, "a3 or b2"),
        (
            "restored later",
            vec![snapshot("a", 4, 5)],
            None,
            "a3 or a5",
        ),
        (
            "rehearsal runs",
            vec![snapshot("a", 2, 4)],
            None,
            "a3 or a4",
        ),
        (
            "rehearsal has ended",
            vec![snapshot("a", 1, 2)],
            None,
            "a3 or a2",
        ),
    ] {
        let all = [original.to_vec(), more].concat();
        let chosen = match choose(&all, wanted) {
            Ok(only) => only.id.clone(),
            Err(NoChoice::Missing) => "none".to_owned(),
            Err(NoChoice::Ambiguous(rivals)) => {
                Vec::from_iter(rivals.iter().map(|rival| rival.id.as_str())).join(" or ")
            }
        };
        assert_eq!(chosen, expected, "{case}");
    }
    let all = [original.to_vec(), vec![snapshot("b", 0, 2)]].concat();
    assert_eq!(last_complete(&all, &all[0]), Some(&all[1]));
}

#[test]
fn retention_spares_other_clusters_other_series_and_what_an_incomplete_snapshot_lacks() {
    let saved = [
        snapshot("a", 5, 0),
        snapshot("a", 5, 1),
        snapshot("a", 5, 2),
        snapshot("a", 4, 1),
        snapshot("b", 5, 3),
        snapshot("b", 5, 4),
    ];
    let listed = saved
        .clone()
        .map(|snapshot| crate::volumes::snapshots::Listed {
            tags: snapshot.tags(),
            id: snapshot.id,
            time: snapshot.taken_at,
            host: snapshot.cluster,
            size: None,
        });
    let (all, rules) = (Snapshot::all(&listed), [("last".to_owned(), 1)].into());
    assert_eq!(all, saved);
    assert_eq!(expired(&all, &all[2], &rules), ["a0", "a1"]);
    assert_eq!(expired(&all, &all[1], &rules), ["a0"]);
    assert!(expired(&all, &all[5], &rules).is_empty());
    assert!(expired(&all, &all[2], &Default::default()).is_empty());
}
