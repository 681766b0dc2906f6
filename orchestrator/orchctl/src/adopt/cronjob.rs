//! Services of the add-on swarm-cronjob, which must be scheduled in exactly one of the clusters.

use orch_api_types::ServiceSpec;
use serde_json::Value;

use super::{Cluster, spec_of};
use crate::spec::schedule::{ADD_ON_ENABLE, is_for_add_on};

/// Label of a service whose schedule is switched off while it moves.
const SUSPENDED: &str = "com.orchd.adopt.schedule";

/// Whether the add-on's labels make a job of a service, also if they are suspended.
pub(super) fn is_scheduled(spec: &ServiceSpec) -> bool {
    asks_for_runs(spec) || spec.labels.contains_key(SUSPENDED)
}

/// A service whose tasks run all the time moves like any other, whatever its labels are.
fn asks_for_runs(spec: &ServiceSpec) -> bool {
    let restart = spec.task_template.restart_policy.as_ref();
    let restarts_always = restart.is_none_or(|policy| ["", "any"].contains(&&*policy.condition));
    let replicas = spec.mode.replicated.as_ref().and_then(|of| of.replicas);
    is_for_add_on(&spec.labels) && (replicas == Some(0) || !restarts_always)
}

/// Switches a schedule off, until [`resume`]. The add-on leaves the replicas of the last run in the
/// service. They are dropped, because they would start a run.
pub(super) fn suspend(spec: &mut ServiceSpec) {
    if !asks_for_runs(spec) {
        return;
    }
    let enabled = spec
        .labels
        .insert(ADD_ON_ENABLE.to_owned(), "false".to_owned());
    spec.labels
        .extend(enabled.map(|value| (SUSPENDED.to_owned(), value)));
    if let Some(mode) = &mut spec.mode.replicated {
        mode.replicas = Some(0);
    }
}

/// Undoes [`suspend`].
pub(super) fn resume(spec: &mut ServiceSpec) {
    if let Some(enabled) = spec.labels.remove(SUSPENDED) {
        spec.labels.insert(ADD_ON_ENABLE.to_owned(), enabled);
    }
}

fn is_add_on(spec: &ServiceSpec) -> bool {
    let image = &spec.task_template.container_spec.image;
    let last = image.rsplit('/').next().unwrap_or_default();
    last.split([':', '@']).next() == Some("swarm-cronjob")
}

/// A service that would be in the Swarm without the add-on, if the services `names` moved to orchd
/// or `back`. It would never run again. orchd needs no add-on.
pub fn stranded(swarm: &Cluster, orchd: &Cluster, names: &[String], back: bool) -> Option<String> {
    let split = |services: &[Value]| -> (Vec<ServiceSpec>, Vec<ServiceSpec>) {
        let specs = services.iter().filter_map(|service| spec_of(service).ok());
        specs.partition(|spec| names.contains(&spec.name))
    };
    let (leaving, staying) = split(&swarm.services);
    let moving = if back {
        split(&orchd.services).0
    } else {
        leaving
    };
    let concerned = match (back, moving.iter().any(is_add_on)) {
        (true, false) => &moving,
        (false, true) => &staying,
        (true, true) | (false, false) => return None,
    };
    let found = concerned.iter().find(|spec| is_scheduled(spec))?;
    (!staying.iter().any(is_add_on)).then(|| found.name.clone())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::{Manner, halt, manner, successor};
    use super::*;

    /// A service as the add-on leaves it after a run.
    fn backup() -> Value {
        json!({"ID": "s1", "Spec": {
            "Name": "backup", "Labels": {ADD_ON_ENABLE: "true"},
            "Mode": {"Replicated": {"Replicas": 1}},
            "TaskTemplate": {"RestartPolicy": {"Condition": "none"}},
        }})
    }

    fn cluster(services: &[Value]) -> Cluster {
        Cluster {
            services: services.to_vec(),
            ..Cluster::default()
        }
    }

    #[test]
    fn adopted_schedule_is_off_in_one_cluster_before_it_is_on_in_the_other() {
        let (swarm, orchd) = (cluster(&[backup()]), cluster(&[]));
        assert!(matches!(
            manner("backup", &swarm, &orchd),
            Manner::StopFirst(_)
        ));
        let mut old = spec_of(&backup()).unwrap();
        halt(&mut old);
        let new = successor(&backup(), &swarm, &orchd, true).unwrap();
        for mut spec in [old, spec_of(&json!({ "Spec": new })).unwrap()] {
            assert!(!is_for_add_on(&spec.labels));
            super::super::resume(&mut spec);
            assert!(is_for_add_on(&spec.labels));
            assert_eq!(spec.mode.replicated.unwrap().replicas, Some(0));
        }
    }

    #[test]
    fn scheduled_service_is_not_left_in_the_swarm_without_the_add_on() {
        let image = json!({"ContainerSpec": {"Image": "crazymax/swarm-cronjob:1@sha256:ab"}});
        let add_on = json!({"Spec": {"Name": "cron", "TaskTemplate": image}});
        let (both, none) = (cluster(&[backup(), add_on.clone()]), cluster(&[]));
        let only_add_on = cluster(&[add_on]);
        for (swarm, orchd, names, back, expected) in [
            (&both, &none, "cron", false, Some("backup")),
            (&both, &none, "backup", false, None),
            (&both, &none, "backup cron", false, None),
            (&none, &both, "backup", true, Some("backup")),
            (&none, &both, "backup cron", true, None),
            (&only_add_on, &cluster(&[backup()]), "backup", true, None),
        ] {
            let names: Vec<String> = names.split(' ').map(str::to_owned).collect();
            let found = stranded(swarm, orchd, &names, back);
            assert_eq!(found.as_deref(), expected, "{names:?}, back: {back}");
        }
    }
}
