//! A sidecar follows its owner. The stack's record makes [`Bench::step`] compare each pass with an
//! incremental one.

mod events;

use std::collections::BTreeMap;

use orch_project::graph::{Condition, Dependency};
use orch_project::record::Member;

use super::*;
use crate::cluster::dispatch::{Acknowledgement, Drain, InForce, assignment};
use crate::cluster::plan::simulate_copies;
use crate::objects::node::NodeDescription;
use crate::objects::options::container::PRIVILEGED;
use crate::objects::options::hooks::POST_START;
use crate::objects::options::namespaces::{HOST, NETWORK, PID};
use crate::objects::token::STACK;
use crate::objects::{Cause, Stack};
use crate::tasks::orchestrate::hindrance;
use crate::testing::fixture::faults::with_volume;
use crate::testing::fixture::{on_network, with_labels};

/// As under Compose, it is not restarted after an exit.
fn member(name: &str) -> ServiceSpec {
    let labels = [(STACK, "shop"), ("orch.failover", "always")];
    let mut spec = with_labels(with_restart(RestartCondition::None, 0), &labels);
    spec.name = name.to_owned();
    spec
}

fn labeled(mut spec: ServiceSpec, label: &str, value: &str) -> ServiceSpec {
    let labels = &mut spec.task.container.labels;
    labels.insert(label.to_owned(), value.to_owned());
    spec
}

fn vpn() -> ServiceSpec {
    let mut spec = member("vpn");
    spec.task.restart = None;
    spec
}

fn app() -> ServiceSpec {
    labeled(member("app"), NETWORK, "service:vpn")
}

/// Three nodes, and the record of a project in which `app` may depend on `vpn`.
fn project(condition: Option<Condition>) -> Bench {
    let mut bench = Bench::with_nodes(3);
    let mut stack = Stack {
        name: "shop".to_owned(),
        ..Stack::default()
    };
    let dependency = condition.map(|condition| Dependency {
        condition,
        ..Dependency::ORDER_ONLY
    });
    for (name, needed) in [("vpn", None), ("app", dependency)] {
        let dependencies = needed.map(|needed| ("vpn".to_owned(), needed));
        let member = Member {
            dependencies: Some(dependencies.into_iter().collect()),
            ..Member::default()
        };
        stack.record.services.insert(name.to_owned(), member);
    }
    bench.change(|tx| tx.put(stack));
    bench
}

fn deploy<const N: usize>(bench: &mut Bench, specs: [ServiceSpec; N]) -> [ServiceId; N] {
    let ids = specs.map(|spec| bench.create(spec));
    finish(bench, 60);
    ids
}

/// Lets the nodes work and copy for some seconds.
fn finish(bench: &mut Bench, seconds: u64) {
    for _ in 0..2 {
        let mut version = 0;
        while std::mem::replace(&mut version, bench.state.version()) != bench.state.version() {
            bench.change(simulate_copies);
            bench.settle();
        }
        bench.run_for(seconds / 2);
    }
}

/// Returns the sidecar's task.
#[track_caller]
fn assert_joined(bench: &Bench, sidecar: &ServiceId, owner: &ServiceId) -> Task {
    let (task, joined) = (bench.serving(sidecar), bench.serving(owner));
    let name = bench.service(owner).spec.name;
    assert_eq!(
        (&task.joined[&name].task, &task.node),
        (&joined.id, &joined.node)
    );
    task
}

#[test]
fn sidecar_waits_for_its_owner_and_gets_no_address() {
    let mut bench = project(None);
    let [app] = deploy(&mut bench, [app()]);
    let error = &bench.wanted(&app)[0].status.error;
    assert_eq!(
        error,
        "waiting for a task of vpn, whose namespace it shares"
    );

    let vpn = bench.create(vpn());
    let why = hindrance(&bench.state, &bench.wanted(&app)[0]).unwrap();
    assert_eq!(why, "waiting for vpn, whose namespace it shares, to start");
    bench.settle();
    assert_eq!(assert_joined(&bench, &app, &vpn).attachments, []);
    assert_eq!(bench.service(&app).endpoint.vips, []);
}

#[test]
fn sidecar_never_joins_a_service_of_another_stack() {
    let mut bench = project(None);
    let foreign = with_labels(vpn(), &[(STACK, "blog")]);
    let [app, _] = deploy(&mut bench, [app(), foreign]);
    assert_eq!(bench.wanted(&app)[0].node, None);
}

#[test]
fn contradictions_are_refused() {
    let mut bench = project(None);
    let network = bench.network("net", None);
    let outsider = with_labels(member("outsider"), &[(STACK, "blog")]);
    let [vpn, ..] = deploy(&mut bench, [vpn(), app(), outsider]);
    let other = || labeled(member("other"), NETWORK, "service:app");
    for (spec, words) in [
        (
            labeled(member("other"), PID, "service:other"),
            "must name another service",
        ),
        (
            labeled(member("other"), PID, "service:outsider"),
            "not in the same stack",
        ),
        (
            on_network(other(), &network),
            "cannot have networks: set that on app",
        ),
        (
            with_labels(other(), &[("orch.policy.to", "app")]),
            "a network policy",
        ),
        (
            with_labels(other(), &[("orch.sleep.after", "1m")]),
            "does not sleep with it",
        ),
    ] {
        let error = bench
            .write(|tx| control::create_service(tx, spec))
            .unwrap_err();
        assert!(error.to_string().contains(words), "{error}");
    }
    bench.create(other());
    let cycle = bench.update(&vpn, |spec| {
        *spec = labeled(spec.clone(), PID, "service:other")
    });
    assert!(
        cycle
            .unwrap_err()
            .to_string()
            .contains("shares a namespace of vpn itself")
    );
}

#[test]
fn chain_is_replaced_with_its_owner_in_one_pass_whatever_its_restart_policy() {
    let mut bench = project(None);
    let debug = labeled(member("debug"), PID, "service:app");
    let [debug, app, vpn] = deploy(&mut bench, [debug, app(), vpn()]);
    let old = [&app, &debug].map(|id| bench.serving(id).id);
    bench.report(&bench.serving(&vpn), TaskState::Failed);
    assert!(old.iter().all(|id| !bench.task(id).is_wanted()));
    assert!(bench.wanted(&debug)[0].node.is_some());
    assert_eq!(bench.step(), []);
    finish(&mut bench, 20);
    assert_joined(&bench, &app, &vpn);
    assert_joined(&bench, &debug, &app);
}

#[test]
fn finished_sidecar_and_started_job_do_not_run_again_with_their_owner() {
    let mut bench = project(None);
    let mut job = labeled(member("job"), NETWORK, "service:vpn");
    job.mode = ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: 1,
    };
    let [vpn, app, job] = deploy(&mut bench, [vpn(), app(), job]);
    bench.report(&bench.serving(&app), TaskState::Complete);
    bench.report(&bench.serving(&vpn), TaskState::Failed);
    finish(&mut bench, 20);
    for id in [app, job] {
        assert_eq!((bench.tasks(&id).len(), bench.wanted(&id).len()), (1, 0));
    }
}

#[test]
fn replacement_waits_for_a_healthy_owner_if_the_project_asks_for_that() {
    for (condition, desired) in [
        (Condition::Started, DesiredState::Running),
        (Condition::Healthy, DesiredState::Ready),
    ] {
        let mut bench = project(Some(condition));
        let [vpn, app] = deploy(&mut bench, [vpn(), app()]);
        let old = bench.serving(&app);
        bench.report(&bench.serving(&vpn), TaskState::Failed);
        bench.report(&old, TaskState::Shutdown);
        bench.advance(10 * SECOND);
        bench.report(&bench.wanted(&vpn)[0], TaskState::Starting);
        assert_eq!(bench.wanted(&app)[0].desired, desired);
        bench.settle();
        assert_joined(&bench, &app, &vpn);
    }
}

#[test]
fn replacement_waits_until_the_hooks_of_its_owner_have_succeeded() {
    let mut bench = project(None);
    let [vpn, app] = deploy(&mut bench, [vpn(), app()]);
    let (old, old_owner) = (bench.serving(&app), bench.serving(&vpn));
    let hooks = r#"[{"command": ["firewall"]}]"#;
    let add_hooks = |spec: &mut ServiceSpec| *spec = labeled(spec.clone(), POST_START, hooks);
    bench.update(&vpn, add_hooks).unwrap();
    bench.report(&old_owner, TaskState::Failed);
    bench.report(&old, TaskState::Shutdown);
    bench.advance(10 * SECOND);
    for (cause, desired) in [
        (Some(Cause::RunningHooks), DesiredState::Ready),
        (Some(Cause::PostStartFailed), DesiredState::Ready),
        (None, DesiredState::Running),
    ] {
        let mut owner = Task::clone(&bench.wanted(&vpn)[0]);
        owner.status.state = TaskState::Starting;
        owner.status.cause = cause;
        owner.status.container.get_or_insert_default().pid = 7;
        bench.change(|tx| tx.put(owner));
        bench.advance(Duration::ZERO);
        let new = &bench.wanted(&app)[0];
        assert_ne!(new.id, old.id);
        assert_eq!(new.desired, desired, "{cause:?}");
    }
}

#[test]
fn all_replicas_join_the_first_one_and_global_tasks_that_of_their_node() {
    for mode in [ServiceMode::Replicated { replicas: 3 }, ServiceMode::Global] {
        let mut bench = project(None);
        let specs = [app(), vpn()].map(|spec| ServiceSpec {
            mode: mode.clone(),
            ..spec
        });
        let [app, _] = deploy(&mut bench, specs);
        assert_eq!(bench.wanted(&app).len(), 3);
        for task in bench.wanted(&app) {
            let owner = bench.task(&task.joined["vpn"].task);
            assert_eq!(owner.node, task.node);
            assert!(owner.slot().unwrap().number().is_none_or(|slot| slot == 1));
        }
    }
}

#[test]
fn owner_goes_where_its_sidecar_may_share_the_nodes_namespaces() {
    let mut bench = project(None);
    let node = bench.node(2);
    let description = NodeDescription {
        allows_privileges: true,
        ..bench
            .state
            .node(&node)
            .unwrap()
            .description
            .clone()
            .unwrap()
    };
    bench
        .write(|tx| control::report_host(tx, &node, description))
        .unwrap();
    let [app, vpn] = deploy(&mut bench, [labeled(app(), PID, HOST), vpn()]);
    assert_eq!(assert_joined(&bench, &app, &vpn).node, Some(node));
}

#[test]
fn sidecar_serves_the_open_connections_of_an_owner_that_stops() {
    let mut bench = project(None);
    let vpn = with_labels(vpn(), &[("orch.endpoint.drain", "30s")]);
    let [vpn, app] = deploy(&mut bench, [vpn, app()]);
    let (owner, sidecar) = (bench.serving(&vpn), bench.serving(&app));
    bench.scale(&vpn, 0);
    let (state, attachment) = (&bench.state, &owner.attachments[0]);
    let endpoint = (
        state.network(&attachment.network).unwrap().vni,
        attachment.addresses[0].addr(),
    );
    let mut drain = Drain::default();
    for connections in [1, 0] {
        let said = Acknowledgement {
            version: state.version(),
            live: Some(BTreeMap::from([(endpoint, connections)])),
        };
        let all = (0..3)
            .map(|index| (bench.node(index), said.clone()))
            .collect();
        let mut assigned = assignment(state, owner.node.as_ref().unwrap()).unwrap();
        drain.hold_back(
            &mut assigned,
            state,
            &InForce::among(state, &all),
            bench.now,
        );
        let task = assigned
            .tasks
            .iter()
            .find(|task| task.id == sidecar.id)
            .unwrap();
        assert_eq!(task.is_wanted(), connections > 0);
    }
}

#[test]
fn routed_owner_does_not_wait_for_the_port_of_its_sidecar() {
    let mut bench = project(None);
    let vpn = bench.create(vpn());
    let mut service = bench.service(&vpn);
    service.spec = with_labels(service.spec, &[("orch.http.80.hosts", "shop.example.com")]);
    bench.change(|tx| tx.put(service));
    let node = bench.wanted(&vpn)[0].node.clone().unwrap();
    let awaited = |bench: &Bench| assignment(&bench.state, &node).unwrap().awaited_ports.len();
    assert_eq!(awaited(&bench), 1);
    bench
        .write(|tx| control::create_service(tx, app()))
        .unwrap();
    assert_eq!(awaited(&bench), 0);
}

#[test]
fn sidecars_volume_is_in_one_group_with_its_owner_and_needs_it_fenced() {
    let mut bench = project(None);
    let app = with_labels(with_volume(app(), "data"), &[("orch.volumes", "move")]);
    let [vpn, app] = deploy(&mut bench, [vpn(), app]);
    // A lease is for the users of the group.
    let group = crate::volumes::volume_binding::Group::of(&bench.state, [&"data".to_owned()]);
    assert!(group.users().iter().any(|user| user.service == vpn));
    let sidecar = bench.serving(&app);
    assert_eq!(bench.state.fencing_obstacle(&sidecar), None);

    let mut owner = bench.serving(&vpn);
    owner.spec = Arc::new(labeled(self::vpn(), PRIVILEGED, "true").task);
    bench.change(|tx| tx.put(owner));
    assert_eq!(
        bench.state.fencing_obstacle(&sidecar).unwrap(),
        "the network of vpn"
    );
}

#[test]
fn owner_that_the_same_plan_creates_is_not_reported_as_missing() {
    let state = project(None).state;
    let warnings = |planned: &str| {
        control::planned_spec_warnings(&state, &app(), &[planned.to_owned()].into()).concat()
    };
    assert!(warnings("other").contains("vpn, which does not exist yet"));
    assert_eq!(warnings("vpn"), "");
}
