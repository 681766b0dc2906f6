//! Which tasks a drain must not stop yet.

use orch_core::objects::Task;
use orch_core::objects::node::Availability;
use orch_core::objects::operation::{OperationKind, Phase};
use orch_core::objects::options::volumes::Policy;
use orch_core::store::State;
use orch_core::tasks::orchestrate::is_up_to_date;
use orch_core::volumes::volume_binding::Binding;

/// Whether a task can move once its backup has ended, and nothing else needs it stopped.
pub(super) fn must_keep_running(state: &State, task: &Task) -> bool {
    let node = task.node.as_ref().and_then(|id| state.node(id));
    if node.is_none_or(|node| node.spec.availability != Availability::Drain) {
        return false;
    }
    let binding = Binding::of(state, task);
    let is_backed_up = binding.operation().is_some_and(|operation| {
        operation.kind() == OperationKind::Backup && operation.phase == Phase::Preparing
    });
    let service = task.service().and_then(|id| state.service(id));
    is_backed_up
        && task.node.as_ref() == binding.owner()
        && binding
            .volumes()
            .iter()
            .all(|own| own.policy == Policy::Move)
        && service.is_some_and(|service| is_up_to_date(service, task))
        && state.nodes().any(|other| other.is_open())
}
