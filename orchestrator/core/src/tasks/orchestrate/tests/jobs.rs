//! Tests of jobs: every slot runs to its end once.

use super::*;
use crate::objects::service::ServiceMode;

fn job(max_concurrent: u64, total_completions: u64) -> ServiceSpec {
    ServiceSpec {
        mode: ServiceMode::ReplicatedJob {
            max_concurrent,
            total_completions,
        },
        ..service_spec("s", 0)
    }
}

fn completed(bench: &Bench, id: &ServiceId) -> u64 {
    bench.service(id).job.unwrap().completed()
}

/// The slots of the tasks that have not ended.
fn at_work(bench: &Bench, id: &ServiceId) -> Vec<u64> {
    let wanted = bench.wanted(id).into_iter();
    let busy = wanted.filter(|t| !t.status.state.is_terminal());
    busy.filter_map(|t| t.slot()?.number()).collect()
}

/// Ends the task that runs in this slot.
fn end(bench: &mut Bench, id: &ServiceId, slot: u64, state: TaskState) {
    let wanted = bench.wanted(id);
    let task = wanted
        .iter()
        .find(|t| t.slot() == Some(&SlotId::Number(slot)) && !t.status.state.is_terminal());
    bench.report(&Task::clone(task.unwrap()), state);
    bench.simulate_nodes();
}

#[test]
fn job_runs_its_configured_number_of_tasks_at_a_time_until_all_are_done() {
    let (mut bench, id) = running(2, job(2, 5));
    assert_eq!(at_work(&bench, &id), [0, 1]);
    end(&mut bench, &id, 1, TaskState::Complete);
    assert_eq!(at_work(&bench, &id), [0, 2]);
    for slot in [0, 2, 3, 4] {
        end(&mut bench, &id, slot, TaskState::Complete);
    }
    assert_eq!((at_work(&bench, &id), completed(&bench, &id)), (vec![], 5));
    bench.advance(3600 * SECOND);
    assert_eq!(at_work(&bench, &id), [0_u64; 0]);
}

#[test]
fn job_slot_that_waits_for_a_restart_is_not_given_to_another_task() {
    let (mut bench, id) = running(2, job(1, 2));
    end(&mut bench, &id, 0, TaskState::Failed);
    // The next task cannot be prepared, and its restart delay is not over.
    end(&mut bench, &id, 0, TaskState::Rejected);
    assert_eq!(at_work(&bench, &id), [0_u64; 0]);
    bench.advance(RestartPolicy::DEFAULT_DELAY);
    bench.simulate_nodes();
    assert_eq!(at_work(&bench, &id), [0]);
}

#[test]
fn job_progress_survives_the_removal_of_its_ended_tasks() {
    let (mut bench, id) = running(1, job(1, 2));
    end(&mut bench, &id, 0, TaskState::Complete);
    let forget = bench.tasks(&id).into_iter().filter(|t| t.is_done());
    let forget: Vec<_> = forget.map(|t| t.id.clone()).collect();
    bench
        .write(|tx| {
            for id in forget {
                tx.remove(crate::store::ObjectKey::Task(id));
            }
            Ok(())
        })
        .unwrap();
    bench.step();
    assert_eq!(at_work(&bench, &id), [1]);
}

#[test]
fn failed_job_task_runs_again_as_often_as_the_policy_allows() {
    let mut spec = job(1, 1);
    spec.task.restart = with_restart(RestartCondition::Any, 1).task.restart;
    let (mut bench, id) = running(1, spec);
    end(&mut bench, &id, 0, TaskState::Failed);
    assert_eq!(bench.wanted(&id)[0].desired, DesiredState::Ready);
    bench.advance(SECOND);
    bench.simulate_nodes();
    assert!(bench.wanted(&id)[0].is_serving());
    end(&mut bench, &id, 0, TaskState::Failed);
    bench.advance(60 * SECOND);
    assert_eq!((at_work(&bench, &id), completed(&bench, &id)), (vec![], 0));
}

#[test]
fn updated_job_runs_completely_again_once_the_old_tasks_have_stopped() {
    let (mut bench, id) = running(1, job(2, 2));
    end(&mut bench, &id, 0, TaskState::Complete);
    let old = bench.wanted(&id);
    bench
        .update(&id, |spec| {
            spec.labels.insert("a".to_owned(), "b".to_owned());
        })
        .unwrap();
    assert_eq!(
        (at_work(&bench, &id), completed(&bench, &id)),
        (vec![0, 1], 0)
    );
    let new = bench.wanted(&id);
    assert!(new.iter().all(|t| old.iter().all(|o| o.id != t.id)));
    let second = new.iter().find(|t| t.slot() == Some(&SlotId::Number(1)));
    assert_eq!(
        second.unwrap().desired,
        DesiredState::Ready,
        "the old one still stops"
    );
    bench.simulate_nodes();
    assert!(bench.wanted(&id).iter().all(|t| t.is_serving()));
}

#[test]
fn job_task_completed_by_a_lost_host_stops_its_replacement() {
    let (mut bench, id) = running(2, job(1, 1));
    let first = bench.wanted(&id)[0].clone();
    let index = usize::from(first.node == Some(bench.node(1)));
    bench.set_node(index, NodeState::Down);
    bench.simulate_nodes();
    let second = bench.wanted(&id)[0].clone();
    assert!(second.is_serving() && second.node != first.node);
    bench.set_node(index, NodeState::Ready);
    bench.report(&bench.task(&first.id), TaskState::Complete);
    assert_eq!(completed(&bench, &id), 1);
    assert_eq!(bench.task(&second.id).desired, DesiredState::Shutdown);
}

#[test]
fn global_job_also_runs_on_nodes_that_become_available_later() {
    let mut spec = job(0, 0);
    spec.mode = ServiceMode::GlobalJob;
    let mut bench = Bench::with_nodes(2);
    bench.update_node(1, |spec| spec.availability = Availability::Pause);
    let id = bench.create(spec);
    bench.simulate_nodes();
    let finish = |bench: &mut Bench| {
        let wanted = bench.wanted(&id).into_iter();
        let tasks: Vec<_> = wanted.filter(|t| t.is_serving()).collect();
        for task in &tasks {
            bench.report(task, TaskState::Complete);
        }
        tasks.len()
    };
    assert_eq!(finish(&mut bench), 1);
    bench.update_node(1, |spec| spec.availability = Availability::Active);
    bench.simulate_nodes();
    assert_eq!(finish(&mut bench), 1);
    bench.advance(SECOND);
    bench.simulate_nodes();
    assert_eq!((finish(&mut bench), completed(&bench, &id)), (0, 2));
}
