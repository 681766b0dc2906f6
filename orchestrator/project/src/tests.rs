//! The order of plans, and the released labels. `core` runs whole sequences of commands.

use std::time::Duration;

use crate::graph::{Condition, Dependency, Graph};
use crate::labels::{NAMESPACE, is_of_replica, owner_of_anonymous};
use crate::mounts::Mount;
use crate::plan::{Effect, Plan, StepState};
use crate::planner::{MAX_SERVICES, plan};
use crate::readiness::{Failure, Goal, ServiceView, State, TaskView};
use crate::record::{Member, Record};
use crate::request::{Deployment, Operation, Request};
use crate::selection::Selection;
use crate::translate::{Objects, ServiceFacts};
use crate::watch::Watch;
use crate::{Labels, Names};

fn names(letters: &str) -> Names {
    letters.chars().map(String::from).collect()
}

/// In `edges`, `ab` says that `a` depends on `b`.
fn planned(edges: &str, operation: Operation) -> Plan {
    let mut dependencies = Graph::default();
    for (service, needed) in edges.split_whitespace().map(|edge| edge.split_at(1)) {
        let dependency = Dependency {
            condition: Condition::Healthy,
            restart: false,
            required: true,
        };
        dependencies
            .0
            .entry(service.to_owned())
            .or_default()
            .insert(needed.to_owned(), dependency);
    }
    plan(
        &Record::default(),
        &Request {
            operation,
            dependencies,
            stop_timeout_seconds: None,
        },
    )
    .unwrap()
}

/// The services that change together, round by round. Waits for the `broken` one fail.
fn rounds(plan: &mut Plan, broken: &str) -> String {
    let mut rounds = Vec::new();
    while !plan.has_ended() {
        let due = Vec::from_iter((0..plan.steps.len()).filter(|index| plan.is_due(*index)));
        assert!(!due.is_empty(), "{plan:?} is stuck");
        let mut changed = Names::new();
        for index in due {
            let step = &plan.steps[index];
            if !step.is_wait() {
                changed.insert(step.name.clone());
                plan.begin(index, Some(Effect::Changed), None);
            } else if step.name == broken {
                plan.end(index, Err(Failure::new("it is unhealthy")));
            } else {
                plan.end(index, Ok(None));
            }
        }
        rounds.extend((!changed.is_empty()).then(|| String::from_iter(changed)));
    }
    rounds.join(" ")
}

#[test]
fn dependencies_start_first_and_stop_last_and_independent_services_go_together() {
    for (edges, selected, starts, stops) in [
        ("ab ac bd cd", "abcde", "de bc a", "ae bc d"),
        ("ab bc", "ac", "c a", "a c"),
        ("ab bc cb cd", "abcd", "bd ac", "ac bd"),
        ("aa", "a", "a", "a"),
    ] {
        assert_eq!(
            rounds(&mut planned(edges, Operation::Start(names(selected))), ""),
            starts
        );
        assert_eq!(
            rounds(&mut planned(edges, Operation::Stop(names(selected))), ""),
            stops
        );
        assert_eq!(
            rounds(&mut planned(edges, Operation::Kill(names(selected))), ""),
            selected
        );
    }
}

#[test]
fn failure_cancels_only_the_steps_that_need_it() {
    let mut plan = planned("ab cd de", Operation::Start(names("abcde")));
    assert_eq!(rounds(&mut plan, "b"), "be d c");
    assert!(plan.has_failed());
    let mut dependent = plan.steps.iter().filter(|step| step.name == "a");
    assert!(dependent.all(|step| step.state == StepState::Canceled));
}

#[test]
fn services_with_unknown_dependencies_stop_in_the_reverse_order_of_their_creation() {
    let mut record = Record::default();
    for (created_at, name) in [(1, "b"), (2, "c"), (3, "a")] {
        record.services.insert(
            name.to_owned(),
            Member {
                created_at,
                ..Member::default()
            },
        );
    }
    let request = Request {
        operation: Operation::Stop(names("abc")),
        dependencies: Graph::default(),
        stop_timeout_seconds: None,
    };
    assert_eq!(rounds(&mut plan(&record, &request).unwrap(), ""), "a c b");
}

#[test]
fn request_above_the_limit_is_refused() {
    let services = (0..=MAX_SERVICES)
        .map(|number| number.to_string())
        .collect();
    let request = Request {
        operation: Operation::Stop(services),
        dependencies: Graph::default(),
        stop_timeout_seconds: None,
    };
    assert!(
        plan(&Record::default(), &request)
            .unwrap_err()
            .contains("at most 1000 services")
    );
}

#[test]
fn released_volume_names_lead_to_exactly_one_service() {
    for (volume, owner) in [
        ("shop_db_data-0123abcd_1", Some("db")),
        ("shop_db_old_data-0123abcd_19a2b3c4d5e_12", Some("db_old")),
        ("shop_db_data-0123abcd_1_copy", None),
        ("shop_db_data_1", None),
        ("shopping_db_data-0123abcd_1", None),
    ] {
        assert_eq!(owner_of_anonymous(volume, "shop"), owner, "{volume}");
    }
    assert!(is_of_replica("data-12", "data-{{ .Task.Slot }}"));
    assert!(!is_of_replica("data-old", "data-{{.Task.Slot}}"));
}

#[test]
fn service_with_another_mode_is_created_only_after_its_last_task_is_known_to_have_ended() {
    for (state, is_lost, is_created, has_failed) in [
        (State::Running, false, false, false),
        (State::Running, true, false, true),
        (State::Shutdown, true, true, false),
    ] {
        let deployment = Deployment {
            services: names("a"),
            recreated: names("a"),
            ..Deployment::default()
        };
        let mut plan = planned("", Operation::Deploy(deployment));
        let mut service = ServiceView {
            name: "a".to_owned(),
            tasks: vec![TaskView::default()],
            ..ServiceView::default()
        };
        plan.begin(0, Some(Effect::Changed), Some(service.before_stop()));
        (service.tasks[0].state, service.tasks[0].is_lost) = (state, is_lost);
        Watch::default().advance(&mut plan, 0, service, Duration::ZERO);
        assert_eq!(
            (plan.is_due(1), plan.has_failed()),
            (is_created, has_failed)
        );
    }
}

#[test]
fn volume_that_has_become_external_is_not_deleted_whatever_its_labels_say() {
    let own = Labels::from([(NAMESPACE.to_owned(), "shop".to_owned())]);
    let mut record = Record::default();
    for (labels, deleted) in [(own.clone(), 1), (Labels::new(), 0)] {
        let mut mount = Mount::default();
        mount.volume_options.labels = labels;
        let service = ServiceFacts {
            mounts: vec![(mount, ["shop_data".to_owned()].into())],
            ..ServiceFacts::default()
        };
        record.take_up(&Objects {
            stack: "shop".to_owned(),
            services: vec![service],
            ..Objects::default()
        });
        record.take_up_volume("shop", "shop_data", &own);
        assert_eq!(Selection::default().volumes(&record).len(), deleted);
    }
}

#[test]
fn service_behind_an_unselected_migration_waits_for_the_health_of_its_database() {
    let plan = planned("am md", Operation::Start(names("ad")));
    let app = plan.steps.iter().find(|step| step.name == "a").unwrap();
    assert_eq!(plan.goal(app.follows[0]), Some(Goal::Healthy));
}

#[test]
fn orphan_whose_routes_pass_to_another_service_goes_only_when_that_is_ready() {
    for (broken, expected) in [("", "x n o"), ("n", "x n")] {
        let deployment = Deployment {
            services: names("n"),
            orphans: names("ox"),
            successors: [("o".to_owned(), "n".to_owned())].into(),
            ..Deployment::default()
        };
        assert_eq!(
            rounds(&mut planned("", Operation::Deploy(deployment)), broken),
            expected
        );
    }
}
