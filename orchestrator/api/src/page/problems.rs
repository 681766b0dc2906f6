//! Where the web UI shows problems: in the headline, as warnings, and beside their objects.

use std::collections::BTreeMap;

use orch_api_types::text::short_list;
use orch_core::monitoring::problems::{self, Kind, Problem, Subject};
use orch_core::store::State;
use orch_core::usage::Reports;
use orchd_cluster::manager::now;

use super::audience::Audience;
use crate::convert::problem::render;

const MAX_WARNINGS: usize = 10;
const MAX_OTHER_SERVICES: usize = 4;

/// The problems that a login sees, the worst first.
pub struct Problems<'a> {
    state: &'a State,
    all: Vec<Problem>,
}

impl<'a> Problems<'a> {
    pub fn find(state: &'a State, reports: &Reports, audience: &Audience) -> Self {
        let all = problems::all(state, reports, now())
            .into_iter()
            .filter(|problem| problem.is_in(&audience.scope))
            .map(|problem| audience.problem(problem))
            .collect();
        Self { state, all }
    }

    fn about(&self, subject: Subject) -> impl DoubleEndedIterator<Item = &Problem> {
        self.all
            .iter()
            .filter(move |problem| problem.key.kind.subject() == subject)
    }

    /// The worst problem of each object, by the object's name.
    pub fn worst(&self, subject: Subject) -> BTreeMap<&str, &Problem> {
        self.about(subject)
            .rev()
            .map(|problem| (problem.key.object.as_str(), problem))
            .collect()
    }

    /// Services and failing routes come first, then lost nodes, then data. Other problems are only
    /// warnings.
    fn leading(&self) -> Option<&Problem> {
        let affects_clients = |problem: &&Problem| {
            let kind = problem.key.kind;
            kind.subject() == Subject::Service || kind == Kind::HttpRouteFailing
        };
        self.all
            .iter()
            .find(affects_clients)
            .or_else(|| self.all.iter().find(|it| it.key.kind == Kind::NodeNotReady))
            .or_else(|| self.about(Subject::Volume).next())
            .or_else(|| self.about(Subject::SwarmBackup).next())
    }

    /// A sentence about the services with a problem that the headline does not name.
    pub fn other_services(&self) -> Option<String> {
        let leading = self.leading();
        let mut others = Vec::from_iter(self.worst(Subject::Service).into_values());
        others.retain(|problem| Some(*problem) != leading);
        others.sort_by_key(|problem| problem.key.kind.severity());
        let mut parts = Vec::from_iter(
            others
                .iter()
                .take(MAX_OTHER_SERVICES)
                .map(|problem| format!("{} {}", problem.key.object, problem.key.kind.predicate())),
        );
        if let more @ 1.. = others.len() - parts.len() {
            parts.push(format!("and {more} more below"));
        }
        (!parts.is_empty()).then(|| format!("Also: {}.", parts.join(", ")))
    }

    /// `services` is the number of all that the login sees.
    pub fn headline(&self, services: usize) -> Option<String> {
        let problem = self.leading()?;
        let shown = render(self.state, problem);
        let (name, predicate) = (&problem.key.object, problem.key.kind.predicate());
        let summary = match self.worst(Subject::Service).len() {
            _ if problem.key.kind.subject() != Subject::Service => shown.summary,
            1 => format!("{name} {predicate}"),
            count => format!("{count} of {services} services have problems. {name} {predicate}"),
        };
        Some(sentence(&summary, &shown.detail))
    }

    /// What neither the headline nor a service's row has. Alike problems share a warning.
    pub fn warnings(&self) -> Vec<String> {
        let (leading, mut groups) = (self.leading(), BTreeMap::<_, Vec<&str>>::new());
        for problem in self.all.iter().filter(|problem| Some(*problem) != leading) {
            let kind = problem.key.kind;
            if kind.subject() != Subject::Service {
                let rank = (kind.severity(), kind != Kind::NodeNotReady);
                let group = (rank, kind, render(self.state, problem).detail);
                groups.entry(group).or_default().push(&problem.key.object);
            }
        }
        let mut warnings = Vec::from_iter(groups.iter().take(MAX_WARNINGS).map(
            |((_, kind, detail), objects)| sentence(&kind.summary(&short_list(objects)), detail),
        ));
        if let more @ 1.. = groups.len() - warnings.len() {
            warnings.push(format!("{more} more: run \"orchctl why\"."));
        }
        warnings
    }
}

fn sentence(summary: &str, detail: &str) -> String {
    match detail {
        "" => format!("{summary}."),
        detail => format!("{summary}: {detail}"),
    }
}

/// The text beside the problem's object.
pub fn reason(state: &State, problem: &Problem) -> String {
    let shown = render(state, problem);
    match problem.key.kind.subject() == Subject::Service && !shown.detail.is_empty() {
        true => shown.detail,
        false => shown.sentence(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headline_has_the_worst_service_or_else_a_failed_backup() {
        let all = vec![
            Problem::new(Kind::ServiceDown, "b", "exit 1"),
            Problem::new(Kind::CrashLoop, "a", ""),
            Problem::new(Kind::CrashLoop, "b", ""),
            Problem::new(Kind::BackupFailed, "data", ""),
        ];
        let mut problems = Problems {
            state: &State::default(),
            all,
        };
        let backup = "Volume data has a failed backup.";
        assert_eq!(
            problems.headline(3).unwrap(),
            "2 of 3 services have problems. b is down: exit 1"
        );
        assert_eq!(
            problems.worst(Subject::Service)["b"].key.kind,
            Kind::ServiceDown
        );
        assert_eq!(problems.warnings(), [backup]);
        let others = format!("Also: a {}.", Kind::CrashLoop.predicate());
        assert_eq!(problems.other_services(), Some(others));
        problems.all.drain(..3);
        assert_eq!(problems.headline(3).unwrap(), backup);
        assert!(problems.warnings().is_empty());
        assert_eq!(problems.other_services(), None);
        problems
            .all
            .push(Problem::new(Kind::NodeNotReady, "n2", ""));
        assert_eq!(problems.headline(3).unwrap(), "Node n2 is not ready.");
        let failing = Problem::new(Kind::HttpRouteFailing, "shop.test", "");
        problems.all.push(failing);
        assert!(problems.headline(3).unwrap().contains("shop.test"));
    }
}
