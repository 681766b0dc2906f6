//! Which steps of an unfinished plan give way to a user, to a newer plan, or to another client.

use crate::Names;
use crate::graph::Graph;
use crate::plan::{Action, Effect, Interruption, Plan, Step, StepState};
use crate::request::Verb;

impl Plan {
    /// Cancels the waits, and the steps that have not begun.
    pub fn cancel(&mut self) {
        self.interrupt(Interruption::Canceled, |_| true);
    }

    /// The same for a user. A restore goes to its end once it has stopped a service.
    pub fn cancel_on_request(&mut self) {
        match self
            .steps
            .first_mut()
            .filter(|step| step.action == Action::Stage)
        {
            Some(stage) if stage.has_ended() => return,
            Some(stage) => stage.state = StepState::Canceled,
            None => {}
        }
        self.cancel();
    }

    /// The services that it has yet to deploy, start, stop or remove.
    pub fn pending_services(&self) -> Names {
        self.services(|step| step.state == StepState::Pending)
    }

    /// Gives way to a newer plan, whose steps have the effects of a dry run. `files` has the
    /// services in that command's Compose files.
    pub fn yield_to(&mut self, newer: &Self, files: &Graph) {
        if newer.steps.iter().any(|step| step.action == Action::Save) {
            return;
        }
        let deletes_data = |step: &Step| {
            matches!(
                step.action,
                Action::RemoveVolumes(_) | Action::ForgetProject
            )
        };
        // A rollback selects no job, but the bad deployment must not run its migration either.
        let is_undone =
            (self.is_deployment() && newer.verb == Verb::Rollback) || newer.is_replacing();
        if is_undone || (!newer.takes_down() && self.steps.iter().any(deletes_data)) {
            return self.interrupt(Interruption::Superseded, |_| true);
        } else if !self.takes_down() && !newer.takes_down() && !newer.has_new_specs() {
            // It brings no new version, so nothing would finish what it cancels.
            return;
        }
        let (pending, selected) = (self.pending_services(), newer.services(|_| true));
        let mut taken = &newer.services(|step| step.effect != Some(Effect::Unchanged))
            | &(&pending & &selected);
        if (self.verb, newer.verb) == (Verb::Up, Verb::Up)
            && !selected.is_disjoint(&self.services(|_| true))
        {
            // These were renamed or deleted since.
            taken.extend(
                pending
                    .into_iter()
                    .filter(|name| !files.0.contains_key(name)),
            );
        }
        self.give_up(&taken);
    }

    /// Gives way to a client that has changed one service. It `ends` if it was stopped or removed.
    /// A wait goes on through any other change, which may be the fix.
    pub fn yield_to_change(&mut self, service: &str, ends: bool) {
        let conflicts = if self.takes_down() {
            !ends
        } else {
            ends || self.pending_services().contains(service)
        };
        if conflicts && !self.is_replacing() {
            self.give_up(&Names::from([service.to_owned()]));
        }
    }

    /// Whether it is an `up` or a `rollback`.
    pub fn is_deployment(&self) -> bool {
        matches!(self.verb, Verb::Up | Verb::Rollback)
    }

    /// Whether it is a deployment with this service.
    pub fn deploys(&self, service: &str) -> bool {
        self.is_deployment() && self.services(|_| true).contains(service)
    }

    fn has_new_specs(&self) -> bool {
        self.is_deployment() || self.verb == Verb::Swarm
    }

    fn takes_down(&self) -> bool {
        matches!(self.verb, Verb::Stop | Verb::Remove)
    }

    fn services(&self, counts: impl Fn(&Step) -> bool) -> Names {
        let steps = self
            .steps
            .iter()
            .filter(|step| step.changes_service() && counts(step));
        steps.map(|step| step.name.clone()).collect()
    }

    fn give_up(&mut self, services: &Names) {
        self.interrupt(Interruption::Superseded, |step| {
            step.changes_service() && services.contains(&step.name)
        });
    }

    /// Cancels what is left of some steps, and of all that come after those.
    fn interrupt(&mut self, interruption: Interruption, is_meant: impl Fn(&Step) -> bool) {
        let mut affected: Vec<bool> = Vec::new();
        for step in &mut self.steps {
            let is_affected = is_meant(step)
                || step
                    .needs
                    .iter()
                    .chain(&step.follows)
                    .any(|earlier| affected[*earlier]);
            if is_affected
                && (step.state == StepState::Pending
                    || step.awaits_operation()
                    || (step.is_wait() && !step.has_ended()))
            {
                step.state = StepState::Canceled;
                self.interruption = Some(interruption);
            } else if is_affected && step.action == Action::Stop && !step.has_ended() {
                // Its tasks may be wanted again, and then never exit.
                step.state = StepState::Done;
                self.interruption = Some(interruption);
            }
            affected.push(is_affected);
        }
        self.cancel_needless();
    }
}
