//! Tests of an upgrade from the previous release: what waits for its end, and when it ends.

use super::*;
use crate::base::ids::ServiceId;
use crate::cluster::consensus::Group;
use crate::control::{self, Command, ControlError, Successor};
use crate::monitoring::problems::{self, Kind};
use crate::objects::ServiceSpec;
use crate::objects::node::{NodeDescription, NodeState, Role};
use crate::tasks::task_state::TaskState;
use crate::testing::fixture::{Bench, network_spec, service_spec, underlay};

fn run(bench: &mut Bench, command: Command) -> Result<(), ControlError> {
    bench.write(|tx| control::run(tx, command, &Group::default()))?;
    bench.step();
    Ok(())
}

fn creation(name: &str) -> Command {
    Command::CreateService {
        spec: Box::new(service_spec(name, 1)),
        credentials: None,
    }
}

fn update(bench: &Bench, id: &ServiceId, change: impl FnOnce(&mut ServiceSpec)) -> Command {
    let service = bench.state.service(id).unwrap();
    let mut spec = service.spec.clone();
    change(&mut spec);
    Command::UpdateService {
        id: id.clone(),
        version: service.meta.version,
        spec: Box::new(spec),
        credentials: None,
    }
}

#[test]
fn new_and_changed_specs_wait_for_the_last_older_node_and_name_it() {
    let mut bench = Bench::with_levels(&[7, 6, 7]);
    let web = bench.create(service_spec("web", 1));
    let commands = [
        creation("api"),
        update(&bench, &web, |spec| spec.task.container.image = "b".into()),
        Command::CreateNetwork(Box::new(network_spec("back", None))),
    ];
    let before = bench.state.clone();
    for command in commands.clone() {
        assert_eq!(
            run(&mut bench, command).unwrap_err().to_string(),
            format!(
                "during an upgrade, the cluster takes no new or changed specs: n2 has 0.6.0. \
                 Finish the upgrade to orchd {} with \"orchctl node add --upgrade\"",
                env!("CARGO_PKG_VERSION")
            )
        );
    }
    assert!(control::check_service(&bench.state, &service_spec("api", 1)).is_err());
    assert_eq!(bench.state, before);

    bench.connect(1, Level::CURRENT).unwrap();
    assert_eq!(bench.state.level(), Level::CURRENT);
    for command in commands {
        run(&mut bench, command).unwrap();
    }
}

#[test]
fn refusal_names_a_few_of_many_nodes() {
    let mut bench = Bench::with_levels(&[7, 6, 6, 6, 6, 6]);
    let refusal = run(&mut bench, creation("web")).unwrap_err().to_string();
    assert!(refusal.contains("n4 has 0.6.0, and 2 more."), "{refusal}");
}

#[test]
fn services_are_restarted_rolled_back_and_stopped_during_an_upgrade() {
    let mut bench = Bench::with_levels(&[7, 6]);
    let web = bench.create(service_spec("web", 2));
    assert!(
        bench
            .wanted(&web)
            .iter()
            .any(|it| it.node == Some(bench.node(1)))
    );

    let restart = update(&bench, &web, |spec| spec.task.force_update += 1);
    run(&mut bench, restart).unwrap();
    let (id, version) = (web.clone(), bench.state.service(&web).unwrap().meta.version);
    run(&mut bench, Command::RollbackService { id, version }).unwrap();
    let stop = update(&bench, &web, |spec| spec.mode = service_spec("web", 0).mode);
    run(&mut bench, stop).unwrap();
    assert_eq!(bench.wanted(&web).len(), 0);
    run(&mut bench, Command::RemoveService(web)).unwrap();
    assert_eq!(bench.state.level(), Level::PREVIOUS);
}

#[test]
fn node_that_is_down_blocks_nothing_and_on_its_return_keeps_its_tasks_and_is_a_problem() {
    let mut bench = Bench::with_levels(&[7, 6]);
    let web = bench.create(service_spec("web", 2));
    bench.simulate_nodes();
    let old = bench.node(1);
    let there = |bench: &Bench| {
        let mut tasks = bench.wanted(&web);
        tasks.retain(|task| task.node.as_ref() == Some(&old));
        Vec::from_iter(
            tasks
                .iter()
                .map(|task| (task.id.clone(), task.status.state)),
        )
    };
    let kinds = |bench: &Bench| {
        let node = bench.state.node(&old).unwrap();
        let found = problems::of_node(&bench.state, node, &bench.reports);
        Vec::from_iter(found.iter().map(|problem| problem.key.kind))
    };
    let before = there(&bench);
    assert!(matches!(before[..], [(_, TaskState::Running)]));
    assert_eq!(kinds(&bench), []);

    bench.set_node(1, NodeState::Unreachable);
    bench.step();
    assert_eq!(bench.state.level(), Level::CURRENT);
    bench.connect(1, Level::PREVIOUS).unwrap();
    assert_eq!(bench.state.level(), Level::CURRENT);
    run(&mut bench, creation("api")).unwrap();
    bench.scale(&web, 6);
    assert_eq!(there(&bench), before);
    assert_eq!(kinds(&bench), [Kind::NodeOutdated]);

    bench.connect(1, Level::CURRENT).unwrap();
    assert_eq!(kinds(&bench), []);
}

#[test]
fn older_node_is_not_promoted_and_one_before_the_previous_release_gets_no_session() {
    let mut bench = Bench::with_levels(&[7, 6]);
    let node = bench.state.node(&bench.node(1)).unwrap();
    let (id, version, mut spec) = (node.id.clone(), node.meta.version, node.spec.clone());
    spec.role = Role::Manager;
    let refusal = run(&mut bench, Command::UpdateNode { id, version, spec }).unwrap_err();
    assert!(refusal.to_string().contains("n2 is too old"), "{refusal}");
    let refusal = bench.connect(1, Level(5)).unwrap_err().to_string();
    assert!(
        refusal.starts_with("orchd 0.5.0 on n2 is too old"),
        "{refusal}"
    );
}

#[test]
fn restored_cluster_does_not_wait_for_its_older_nodes() {
    let mut bench = Bench::with_levels(&[6, 6]);
    let host = Successor {
        description: NodeDescription::default(),
        address: underlay(9),
        raft_id: 7,
        manager_address: (underlay(9), 2377).into(),
    };
    bench.write(|tx| control::restore(tx, host)).unwrap();
    run(&mut bench, creation("web")).unwrap();
}
