//! A copy from `swarm restore --rehearsal`, and the way back of its volumes.

use super::backups::with_backups;
use super::*;
use crate::control::{AddressCommand, BackupCommand, Egress, Successor};
use crate::monitoring::problems;
use crate::networking::http::certificates;
use crate::networking::network::common;
use crate::networking::network::policy::{Owner, Rule};
use crate::objects::backup_schedule::BackupSettings;
use crate::objects::cluster::ExternalCa;
use crate::objects::floating::Announce;
use crate::objects::http::certificate::Issuer;
use crate::objects::node::NodeDescription;
use crate::objects::options::cron::CRON;
use crate::objects::options::sleep::AFTER;
use crate::objects::service::ServiceMode;
use crate::objects::{Cluster, Content, Level, Node};
use crate::testing::fixture::{init, underlay};
use crate::volumes::volume_lifecycle::RestoreRequest;
use crate::volumes::volume_lifecycle::recovery::{Source, best_sources, lost_volumes};

fn run(bench: &mut Bench, command: Command) -> Result<(), ControlError> {
    bench.write(|tx| control::run(tx, command, &Group::default()))?;
    bench.settle();
    Ok(())
}

/// Restores the state on a new host, and returns that.
fn rehearse(bench: &mut Bench) -> NodeId {
    rehearse_with(bench, Egress::Closed)
}

fn rehearse_with(bench: &mut Bench, egress: Egress) -> NodeId {
    let mut fresh = init(bench.node(0), &[]);
    fresh.join_tokens.worker = "its own".to_owned();
    let host = Successor {
        description: NodeDescription {
            hostname: "spare".to_owned(),
            level: Level::CURRENT,
            ..fresh.description
        },
        address: underlay(9),
        raft_id: 7,
        manager_address: (underlay(9), 2377).into(),
    };
    let node = bench.write(|tx| {
        control::begin_rehearsal(tx, fresh.root_ca, fresh.join_tokens, egress)?;
        let node = control::restore(tx, host)?;
        control::report_volumes(tx, &node, HostVolumes::default())?;
        Ok(node)
    });
    bench.settle();
    node.unwrap()
}

#[test]
fn services_of_every_kind_stay_stopped_until_they_are_started() {
    let job = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    for (mode, labels) in [
        (ServiceMode::Replicated { replicas: 1 }, vec![]),
        (ServiceMode::Replicated { replicas: 1 }, vec![(AFTER, "1h")]),
        (ServiceMode::Global, vec![]),
        (ServiceMode::GlobalJob, vec![]),
        (job.clone(), vec![]),
        (job, vec![(CRON, "@hourly")]),
    ] {
        let mut spec = with_labels(service_spec("app", 1), &labels);
        spec.mode = mode;
        let (mut bench, id) = Bench::running(spec.clone());
        let node = rehearse(&mut bench);
        if let Some(group) = spec.sleep_group() {
            let refusal = run(&mut bench, Command::Wake(group.to_owned())).unwrap_err();
            assert_says(&refusal.to_string(), &["service start app"]);
        }
        bench.run_for(DAY);
        assert!(bench.wanted(&id).is_empty(), "{spec:?}");
        assert_eq!(problems::all(&bench.state, &bench.reports, bench.now), []);
        run(&mut bench, Command::StartService(id.clone())).unwrap();
        bench.run_for(3600);
        assert_eq!(bench.serving(&id).node, Some(node), "{spec:?}");
    }
}

#[test]
fn rehearsal_connects_to_nothing_outside_whatever_the_labels_say_unless_it_is_open() {
    let own = ("orch.policy.to", "db 5432, 192.0.2.9 25, dns:* 443");
    let all = "db 5432/tcp, 192.0.2.9 25/tcp, dns:* 443/tcp";
    for (labels, egress, allowed) in [
        (vec![], Egress::Closed, Some("any")),
        (vec![own], Egress::Closed, Some("db 5432/tcp")),
        (
            vec![own, ("orch.policy.mode", "audit")],
            Egress::Closed,
            Some("any"),
        ),
        (vec![], Egress::Open, None),
        (vec![own], Egress::Open, Some(all)),
    ] {
        let (mut bench, _) = Bench::running(with_labels(service_spec("app", 1), &labels));
        rehearse_with(&mut bench, egress);
        let desired = common(&bench.state);
        let policy = desired.policies.get(&Owner::Service("app".to_owned()));
        let rules = policy.and_then(|policy| policy.to.as_ref().filter(|_| !policy.is_audit));
        let shown = rules.map(|rules| Vec::from_iter(rules.iter().map(Rule::to_string)).join(", "));
        assert_eq!(shown.as_deref(), allowed, "{labels:?}");
    }
}

#[test]
fn service_on_the_host_network_starts_only_in_an_open_rehearsal() {
    for egress in [Egress::Closed, Egress::Open] {
        let host = crate::base::ids::NetworkId::HOST;
        let spec = crate::testing::fixture::on_network(service_spec("app", 1), &host);
        let (mut bench, id) = Bench::running(spec);
        rehearse_with(&mut bench, egress);
        let refusal = run(&mut bench, Command::StartService(id)).err();
        let is_refused = refusal.map(|error| error.to_string().contains("--egress open"));
        assert_eq!(is_refused, (egress == Egress::Closed).then_some(true));
    }
}

#[test]
fn rehearsal_of_an_older_cluster_has_nothing_that_leads_to_it() {
    let mut bench = Bench::with_nodes(3);
    let commands = [
        Command::Address(AddressCommand::Create {
            address: underlay(50),
            announce: Announce::Hook,
            constraints: Vec::new(),
        }),
        Command::Backup(BackupCommand::Set(BackupSettings {
            repository: Content(b"RESTIC_REPOSITORY=/r\nRESTIC_PASSWORD=p".to_vec()),
            schedule: "@daily".to_owned(),
            keep: Default::default(),
        })),
    ];
    for command in commands.clone() {
        run(&mut bench, command).unwrap();
    }
    for mut node in Vec::from_iter(bench.state.nodes().map(|node| Node::clone(node))) {
        node.description.as_mut().unwrap().level = Level::PREVIOUS;
        bench.change(|tx| tx.put(node));
    }
    let mut original = Cluster::clone(bench.state.cluster().unwrap());
    original.level = Level::PREVIOUS;
    original.spec.external_cas.push(ExternalCa {
        url: "https://ca.example".to_owned(),
        certificate_pem: None,
    });
    bench.change(|tx| tx.put(original.clone()));

    rehearse(&mut bench);
    let (state, copy) = (&bench.state, bench.state.cluster().unwrap());
    assert_eq!((state.nodes().count(), copy.level), (1, Level::CURRENT));
    assert!(copy.join_tokens != original.join_tokens && copy.writer() != original.writer());
    assert_eq!(copy.spec.external_cas, []);
    assert_eq!(state.floating_ips().count(), 0);
    assert_eq!(state.backup_schedules().count(), 0);
    let source = certificates::source(state, &Issuer::Dns);
    assert_says(&source.unwrap_err(), &["rehearsal"]);
    for command in commands {
        let refusal = run(&mut bench, command).unwrap_err();
        assert_says(&refusal.to_string(), &["is a rehearsal"]);
    }
}

#[test]
fn volumes_come_back_in_spite_of_constraints_and_start_no_task() {
    let (mut bench, id) = with_backups(&[]);
    let constrain = |bench: &mut Bench, constraints: Vec<String>| {
        let edit = |spec: &mut ServiceSpec| spec.task.placement.constraints = constraints.into();
        bench.update(&id, edit).unwrap();
        bench.settle();
    };
    constrain(&mut bench, vec!["node.hostname==n1".to_owned()]);
    let node = rehearse(&mut bench);
    assert_eq!(lost_volumes(&bench.state).len(), 2);
    let request = RestoreRequest {
        name: "data".to_owned(),
        ..RestoreRequest::default()
    };
    bench.command(VolumeCommand::Restore(request)).unwrap();
    bench.copy_all();
    constrain(&mut bench, Vec::new());
    assert!(lost_volumes(&bench.state).is_empty() && bench.wanted(&id).is_empty());
    run(&mut bench, Command::StartService(id.clone())).unwrap();
    assert_eq!(bench.serving(&id).node, Some(node));
}

#[test]
fn copy_that_a_rehearsal_has_left_is_no_source_for_the_next_restore() {
    let (mut bench, _) = with_backups(&[]);
    let (backup, owner) = (bench.state.clone(), bench.owner("data"));
    rehearse(&mut bench);
    let request = RestoreRequest {
        name: "data".to_owned(),
        ..RestoreRequest::default()
    };
    bench.command(VolumeCommand::Restore(request)).unwrap();
    bench.copy_all();
    let leftover = bench.on_disk();

    bench.go_back_to(&backup);
    bench.lose(0);
    bench.report_disk(1, Some(&leftover));
    bench.report_disk(2, None);
    assert_eq!(bench.owner("data"), owner);
    let sources = best_sources(
        &bench.state,
        &lost_volumes(&bench.state),
        &Default::default(),
    );
    assert_eq!(sources["data"], Source::Nothing);
    assert_says(
        &bench.problem(),
        &["n2 has a rehearsal's copy", "recover --all"],
    );
}
