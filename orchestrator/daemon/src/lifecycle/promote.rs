//! A node becomes a manager, or a worker again.

use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::node::Role;

use super::super::Membership;
use super::{Owner, failed};

impl Owner {
    /// Joins the raft group again if the managers know this manager as another member of it.
    pub(super) async fn keep_place(&mut self, assignment: &Assignment) {
        let Some((running, stored)) = &mut self.running else {
            return;
        };
        let managing = running.managing.as_ref();
        if !managing.is_some_and(|m| assignment.disowns(m.member, m.since)) {
            return;
        }
        tracing::warn!(
            "this manager was demoted and promoted again: joining the raft group as a new member"
        );
        self.membership.send_replace(Membership::Pending);
        match running.take_another_place(&self.dir, stored).await {
            Ok(()) => self.publish_member(),
            Err(error) => self.restart_later(error.to_string()).await,
        }
    }

    /// Continues in another role, for which the node has a certificate now.
    pub(super) async fn change_role(&mut self, role: Role) {
        let known = self.running.as_ref().map(|(_, stored)| stored.role());
        if known.is_some_and(|known| known != role) {
            tracing::info!(?role, "the role of this node changed");
            self.publish(Membership::Pending);
            self.take_role(role).await;
        }
    }

    /// Starts or ends the manager's part.
    pub(super) async fn take_role(&mut self, role: Role) {
        self.retry_at = None;
        let Some((running, stored)) = &mut self.running else {
            return;
        };
        let mut saved = Ok(());
        if stored.role() != role {
            stored.manager = role == Role::Manager;
            saved = self.dir.save(stored).map_err(failed);
        }
        let changed = match saved {
            Ok(()) => running.change_role(&self.dir, stored).await,
            Err(error) => Err(error),
        };
        match changed {
            Ok(()) => self.publish_member(),
            Err(error) => self.restart_later(error.to_string()).await,
        }
    }
}
