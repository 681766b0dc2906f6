//! Tests of single steps. `golden.rs` in the crate `daemon` reads the real data of each release.

use rmpv::Value;

use super::fields::Fields;
use crate::base::codec;
use crate::base::ids::TokenId;
use crate::base::time::Timestamp;
use crate::objects::artifact::Digest;
use crate::objects::token::{Rights, Role};
use crate::objects::{Cause, Level, Meta, Reason, Task, Token};
use crate::store::{Change, Object, State, decode_entry, decode_state, header};
use crate::tasks::task_state::TaskState;
use crate::testing::fixture::{Bench, network_spec, service_spec};

fn value_of(content: &impl serde::Serialize) -> Value {
    let bytes = codec::append(Vec::new(), content).unwrap();
    rmpv::decode::read_value(&mut bytes.as_slice()).unwrap()
}

fn stored(level: u32, content: &Value) -> Vec<u8> {
    codec::append(header(Level(level)), content).unwrap()
}

/// A first task, as it is read from an entry of 0.4.0 after `change`.
fn migrated_task(change: impl FnOnce(&mut Value)) -> Task {
    let mut bench = Bench::with_nodes(1);
    let service = bench.create(service_spec("web", 1));
    let task = Task::clone(&bench.tasks(&service)[0]);
    let mut put = value_of(&Change::Put(task.into()));
    change(put.field_mut("Put").unwrap().field_mut("Task").unwrap());
    let changes = decode_entry(&stored(4, &Value::Array(vec![put]))).unwrap();
    let [Change::Put(Object::Task(task))] = &changes[..] else {
        panic!("{changes:?}")
    };
    Task::clone(task)
}

#[test]
fn stop_in_the_spec_of_an_old_service_becomes_its_field() {
    use crate::objects::service::ServiceMode::{Global, Replicated, ReplicatedJob};
    let job = |max_concurrent| ReplicatedJob {
        max_concurrent,
        total_completions: 5,
    };
    let mut bench = Bench::with_nodes(1);
    let id = bench.create(service_spec("web", 1));
    for (old, mode, is_stopped) in [
        (Replicated { replicas: 0 }, Replicated { replicas: 3 }, true),
        (
            Replicated { replicas: 2 },
            Replicated { replicas: 2 },
            false,
        ),
        (job(0), job(3), true),
        (Global, Global, true),
    ] {
        let mut service = bench.service(&id);
        service.spec.mode = mode;
        let (expected, spec) = (service.spec.clone(), &mut service.spec);
        if old == Global {
            let constraints = &mut spec.task.placement.constraints;
            constraints.push("node.id==stopped-by-compose".to_owned());
        } else {
            let label = "orchctl.compose.stopped-replicas".to_owned();
            spec.labels.insert(label, "3".to_owned());
        }
        spec.mode = old;
        service.previous_spec = Some(Box::new(spec.clone()));
        let entry = Value::Array(vec![value_of(&Change::Put(service.into()))]);
        let changes = decode_entry(&stored(6, &entry)).unwrap();
        let [Change::Put(Object::Service(service))] = &changes[..] else {
            panic!("{changes:?}")
        };
        assert_eq!((&service.spec, service.is_stopped), (&expected, is_stopped));
        assert_eq!(service.previous_spec.as_deref(), Some(&expected));
    }
}

#[test]
fn old_task_gets_its_reason() {
    let reason = |task: Task| (task.reason(), task.takes_over);
    assert_eq!(reason(migrated_task(|_| ())), (None, false));
    let moved = migrated_task(|task| task.set("takeover", "Move"));
    assert_eq!(reason(moved), (Some(Reason::Move), true));
    let canary = migrated_task(|task| task.set("is_canary", true));
    assert_eq!(reason(canary), (Some(Reason::Canary), false));
    let delay = value_of(&Timestamp::from_nanos(1));
    let restarted = migrated_task(|task| task.set("not_before", delay));
    assert_eq!(reason(restarted), (Some(Reason::Restart), false));
}

#[test]
fn old_status_gets_the_cause_of_its_texts() {
    use TaskState::{Failed, Pending, Preparing, Rejected, Running, Starting};
    let killed = "task: non-zero exit (137)";
    #[rustfmt::skip]
    let cases = [
        (Pending, "", "no suitable node", Some(Cause::Unschedulable)),
        (Pending, "", "waiting for the node with its data (n1)", Some(Cause::WaitsForRecovery)),
        (Pending, "", "waiting for room on the node with its data", Some(Cause::WaitsForRoom)),
        (Pending, "", "waiting for volume db: lost", Some(Cause::WaitsForVolume)),
        (Pending, "", "waiting for volume db: the target of its move refuses the task: full",
            Some(Cause::RefusedByTarget)),
        (Preparing, "pulling image: 40 %", "", Some(Cause::Pulling)),
        (Preparing, "loading image", "", Some(Cause::Fetching)),
        (Preparing, "preparing", "", None),
        (Rejected, "preparing", "No such image", Some(Cause::NotStarted)),
        (Rejected, "preparing", "No space left on device", Some(Cause::DiskFull)),
        (Starting, "starting", "unhealthy container", Some(Cause::NeverHealthy)),
        (Running, "started", "", None),
        (Failed, "starting", "no such file", Some(Cause::NotStarted)),
        (Failed, "started", "unhealthy container", Some(Cause::Unhealthy)),
        (Failed, "started", killed, Some(Cause::Exited)),
        (Failed, "started", &format!("{killed}: the container ran out of memory"),
            Some(Cause::OutOfMemory)),
        (Failed, "started",
            &format!("{killed}: Docker Engine stopped the container when it shut down"),
            Some(Cause::Interrupted)),
    ];
    for (state, message, error, cause) in cases {
        let task = migrated_task(|task| {
            let status = task.field_mut("status").unwrap();
            status.set("state", value_of(&state));
            status.set("message", message);
            status.set("error", error);
        });
        assert_eq!(task.status.cause, cause, "{message} {error}");
    }
}

#[test]
fn old_cluster_gets_the_previous_level_and_its_nodes_keep_theirs() {
    let bench = Bench::with_nodes(1);
    let mut state = value_of(&bench.state);
    state.field_mut("cluster").unwrap().remove("level");
    let Some(Value::Map(nodes)) = state.field_mut("nodes") else {
        panic!("a table")
    };
    let description = nodes[0].1.field_mut("description").unwrap();
    description.remove("level");
    description.remove("orchd");
    let state = decode_state(&stored(1, &state)).unwrap();
    assert_eq!(state.level(), Level::PREVIOUS);
    let node = state.node(&bench.node(0)).unwrap();
    let description = node.description.as_ref().unwrap();
    assert_eq!(
        (description.level, &*description.orchd),
        (Level(1), "0.1.0")
    );
    assert!(!node.reports_copies());

    let again: State = decode_state(&stored(1, &value_of(&state))).unwrap();
    assert_eq!(again, state, "a repeated migration changes nothing");
}

#[test]
fn old_deployer_without_stacks_names_all_and_no_token_changes_its_scope() {
    for (role, before, after) in [
        (Role::Deployer, None, Some("*")),
        (Role::Deployer, Some("shop"), Some("shop")),
        (Role::Viewer, None, None),
    ] {
        let rights = Rights {
            stacks: before.map(str::to_owned).into_iter().collect(),
            ..Rights::of(role)
        };
        let token = Token {
            id: TokenId::from_random(1),
            meta: Meta::default(),
            name: "ci".to_owned(),
            rights: rights.clone(),
            secret: Digest::LOWEST,
            certificate: None,
            expires_at: None,
            last_used: None,
        };
        let entry = Value::Array(vec![value_of(&Change::Put(token.into()))]);
        let changes = decode_entry(&stored(6, &entry)).unwrap();
        let [Change::Put(Object::Token(token))] = &changes[..] else {
            panic!("{changes:?}")
        };
        assert_eq!(token.rights.stacks.first().map(String::as_str), after);
        assert_eq!(token.rights.scope(), rights.scope());
    }
}

#[test]
fn label_with_a_networks_declared_settings_becomes_its_field() {
    let (mut bench, mut spec) = (Bench::with_nodes(1), network_spec("lan", None));
    let label = "orchctl.compose.declared".to_owned();
    spec.labels.insert(label, r#"["internal: true"]"#.into());
    let id = bench.write(|tx| crate::control::create_network(tx, spec));
    let state = decode_state(&stored(6, &value_of(&bench.state))).unwrap();
    let spec = &state.network(&id.unwrap()).unwrap().spec;
    assert_eq!(spec.declared, Some(["internal: true".to_owned()].into()));
    assert!(spec.labels.is_empty());
}
