//! Warnings about services with the labels of swarm-cronjob.

use crate::objects::ServiceSpec;
use crate::objects::options::cron::{CRON, ignored_label, is_for_add_on, needs_login};
use crate::objects::schedule::Schedule;
use crate::store::State;

fn is_concerned(spec: &ServiceSpec) -> bool {
    is_for_add_on(&spec.labels) && !spec.labels.contains_key(CRON)
}

/// A warning if the labels ask for a schedule that orchd does not follow as it is written.
pub fn schedule_warning(state: &State, spec: &ServiceSpec) -> Option<String> {
    schedule_fault(state, spec).or_else(|| {
        let add_on = &state
            .cron_add_on()
            .filter(|_| is_concerned(spec))?
            .spec
            .name;
        Some(format!(
            "orchd leaves this schedule to the service {add_on}; remove that to let orchd run it"
        ))
    })
}

/// What is wrong with the labels. Users must learn this before they remove the add-on.
pub fn schedule_fault(state: &State, spec: &ServiceSpec) -> Option<String> {
    if !is_concerned(spec) {
        return None;
    }
    let why = match Schedule::of(spec) {
        Err(error) => error.to_string(),
        Ok(None) => "its tasks run continuously; give it 0 replicas or a restart condition other \
             than \"any\""
            .to_owned(),
        Ok(Some(_)) => {
            return ignored_label(&spec.labels)
                .map(|error| format!("{error}; treating it as false"));
        }
    };
    Some(match state.cron_add_on() {
        Some(add_on) => format!(
            "orchd cannot take this schedule over from the service {}: {why}",
            add_on.spec.name
        ),
        None => format!("this service's schedule is ignored: {why}"),
    })
}

/// A warning if a job relies on the add-on's registry login, which orchd does not have.
pub fn login_warning(spec: &ServiceSpec, has_login: bool) -> Option<String> {
    (!has_login && needs_login(&spec.labels)).then(|| {
        format!(
            "swarm.cronjob.registry-auth is set, but the service has no registry login: run \
             \"docker login\", then \"orchctl service update --with-registry-auth {}\"",
            spec.name
        )
    })
}
