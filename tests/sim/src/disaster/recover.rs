//! What `orchctl volume recover --all` and `orchctl volume restore` do, with the real plans.

use orch_core::control::VolumeCommand;
use orch_core::objects::operation::{Request, RestoreRequest};
use orch_core::volumes::volume_binding::awaited_nodes;
use orch_core::volumes::volume_lifecycle::defaults::{self, Contents};
use orch_core::volumes::volume_lifecycle::read_repository;
use orch_core::volumes::volume_lifecycle::recovery::Source;
use orch_core::volumes::volume_lifecycle::recovery_plan::Plan;

use super::Cluster;
use crate::user::volumes::REPOSITORY;
use crate::{Check, Violation, ensure};

impl Cluster {
    fn read_repository(&mut self) -> Result<[Contents; 1], Violation> {
        Ok([Contents {
            secret: REPOSITORY.to_owned(),
            location: read_repository(&self.state, REPOSITORY)
                .map_err(Violation::error)?
                .location(),
            catalog: self.history.repository.read(&mut self.dice),
        }])
    }

    fn request_restore(&mut self, mut request: RestoreRequest) -> Result<(), Violation> {
        let ids = request.snapshot.iter().chain(request.companions.values());
        self.history.repository.named.extend(ids.cloned());
        request.repository = Some(REPOSITORY.to_owned());
        self.command(VolumeCommand::Enqueue(Request::Restore(request)))
            .map(drop)
    }

    /// Lists a volume's snapshots, and asks for the default one by its ID.
    pub(super) fn restore_default(&mut self, name: String) -> Result<(), Violation> {
        let repositories = self.read_repository()?;
        let Ok(pick) = defaults::pick(&self.state, &repositories, &name, None) else {
            return Ok(());
        };
        self.history.repository.check_default(&pick.chosen)?;
        self.request_restore(RestoreRequest {
            name,
            snapshot: Some(pick.chosen.snapshot.id.clone()),
            ..RestoreRequest::default()
        })
    }

    /// Also makes the choices that are left to the user, and gives up what has no source.
    pub(super) fn recover_all(&mut self) -> Result<(), Violation> {
        self.repeat_failed_clones()?;
        let (state, repositories) = (self.state.clone(), self.read_repository()?);
        let catalog = &repositories[0].catalog;
        if awaited_nodes(&state).next().is_some() || catalog.gap().is_some() {
            return Ok(());
        }
        let plan = Plan::new(&state, &repositories, None);
        self.check_plan(&plan)?;
        for (name, source) in plan.sources.clone() {
            let mut request = RestoreRequest {
                name: name.clone(),
                ..RestoreRequest::default()
            };
            match source {
                Source::Copy(survivor) => {
                    let (node, copy) = (survivor.place.node, Some(survivor.id));
                    self.choose(name.clone(), VolumeCommand::Adopt { name, node, copy })?;
                }
                Source::Snapshot => {
                    // Otherwise the node chooses, as it does for other clients of the API.
                    if self.dice.percent(50) {
                        request.snapshot = Some(plan.picks[&name].chosen.snapshot.id.clone());
                        request.companions = plan.companions(&state, &name);
                    }
                    self.request_restore(request)?;
                }
                Source::Nothing if plan.doubts.contains_key(&name) => {
                    request.snapshot = self.dice.pick(catalog.of(&name)).map(|own| own.id);
                    self.request_restore(request)?;
                }
                Source::Nothing => self.choose(name.clone(), VolumeCommand::Forget(name))?,
            }
        }
        if !self.has_faults {
            self.reunite_groups()?;
        }
        Ok(())
    }

    fn check_plan(&self, plan: &Plan<'_>) -> Result<(), Violation> {
        let repository = &self.history.repository;
        for saved in repository
            .present()
            .filter(|saved| repository.is_of_line(saved))
        {
            let name = &saved.volume;
            // The cluster's state may be older than a volume. If a node has it, it is not lost.
            let mut nodes = self.state.nodes();
            let has_survived = nodes.any(|node| node.may_serve() && node.has_volume(name));
            let is_unknown = !name.is_empty() && self.state.volume(name).is_none();
            ensure!(
                Check::RecoveryIsComplete.given(is_unknown && !has_survived),
                plan.sources.contains_key(name),
                "a recovery passes over the saved volume {name}: {:#?}",
                plan.skipped
            );
        }
        let mut defaults = plan.picks.values().filter(|pick| pick.chosen.is_default);
        defaults.try_for_each(|pick| repository.check_default(&pick.chosen))
    }
}
