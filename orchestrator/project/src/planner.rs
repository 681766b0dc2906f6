//! Turns a request into steps: dependencies start first, dependents stop first, and all that is
//! independent goes at once.

use std::collections::BTreeMap;

use crate::Names;
use crate::graph::{Condition, Dependencies, Graph};
use crate::plan::{Action, Effect, Grace, Kind, Plan, Step, StepState};
use crate::readiness::Goal;
use crate::record::{MemberKind, Record};
use crate::request::{Deployment, Operation, Removal, Request, Verb};

/// The most services in a request. The leader plans while other writes wait.
pub const MAX_SERVICES: usize = 1000;
/// The most dependencies in a project, and the most other objects that a request removes.
pub const MAX_ENTRIES: usize = 5000;
/// The most references between steps. One dependency on an unselected service can stand for many.
const MAX_EDGES: usize = 10 * MAX_ENTRIES;

/// What a deployment does about its networks, secrets and configs.
#[derive(Debug, Default)]
pub struct Provisions {
    /// By kind and name. Those that stay as they are have no entry.
    pub objects: BTreeMap<(Kind, String), Provision>,
    /// A new encrypted network, if the nodes have yet to test their tunnels.
    pub untested: Option<String>,
}

/// What a deployment does about one network, secret or config.
#[derive(Debug)]
pub enum Provision {
    /// It has created it.
    Created,
    /// It has changed it.
    Changed,
    /// It replaces the network once these services have stopped.
    Replaced(Names),
}

/// The plan for a request. Fails if that is above the limits.
pub fn plan(record: &Record, request: &Request) -> Result<Plan, String> {
    plan_with(record, request, &Provisions::default())
}

/// The same for a request that brings networks, secrets or configs.
pub fn plan_with(
    record: &Record,
    request: &Request,
    provisions: &Provisions,
) -> Result<Plan, String> {
    check_size(record, request, provisions.objects.len())?;
    let mut planner = Planner::new(record, &request.dependencies);
    planner.plan.grace = request.stop_timeout_seconds.map(Grace::Seconds);
    planner.plan.verb = match &request.operation {
        Operation::Deploy(deployment) if deployment.verb == Verb::Swarm => {
            planner.deploy_as_in_swarm(deployment, provisions);
            deployment.verb
        }
        Operation::Deploy(deployment) => {
            planner.deploy(deployment, &request.dependencies, provisions);
            deployment.verb
        }
        Operation::Start(services) => {
            planner.start(services);
            Verb::Start
        }
        Operation::Stop(services) => {
            planner.stop(services, false);
            Verb::Stop
        }
        Operation::Kill(services) => {
            planner.graph = Graph::default();
            planner.plan.grace = Some(Grace::Kill);
            planner.stop(services, false);
            Verb::Stop
        }
        Operation::Remove(removal) => {
            planner.remove(removal);
            Verb::Remove
        }
    };
    let steps = planner.plan.steps.iter();
    if steps
        .map(|step| step.needs.len() + step.follows.len())
        .sum::<usize>()
        > MAX_EDGES
    {
        return Err(too_large());
    }
    Ok(planner.plan)
}

/// The plan that saves these volumes, all at once.
pub fn plan_backup(volumes: &Names) -> Result<Plan, String> {
    if volumes.len() > MAX_ENTRIES {
        return Err(too_large());
    }
    let record = Record::default();
    let mut planner = Planner::new(&record, &Graph::default());
    planner.plan.verb = Verb::Backup;
    for name in volumes {
        planner.push(Action::Save, name, After::default());
    }
    Ok(planner.plan)
}

/// The plan that stops all services, replaces the volumes, and has some services `started` again.
pub fn plan_restore(record: &Record, started: &Names) -> Result<Plan, String> {
    if record.services.len() > MAX_SERVICES {
        return Err(too_large());
    }
    let mut planner = Planner::new(record, &Graph::default());
    planner.plan.verb = Verb::Restore;
    let stage = planner.push(Action::Stage, "", After::default());
    planner.stop(&record.services.keys().cloned().collect(), false);
    planner.make_later_steps_need(stage);
    let stops = Vec::from_iter(0..planner.plan.steps.len());
    let replace = planner.push(Action::Replace, "", After::success(&stops));
    let install = planner.push(Action::Install, "", After::success(&[replace]));
    planner.start(started);
    planner.wait_for_each(Goal::Ready);
    planner.make_later_steps_need(install);
    Ok(planner.plan)
}

/// Fails if a request with so many networks, secrets and configs is above the limits.
pub fn check_size(record: &Record, request: &Request, resources: usize) -> Result<(), String> {
    let (services, others) = match &request.operation {
        Operation::Deploy(deployment) => (deployment.services.len() + deployment.orphans.len(), 0),
        Operation::Start(names) | Operation::Stop(names) | Operation::Kill(names) => {
            (names.len(), 0)
        }
        Operation::Remove(removal) => (
            removal.services.len(),
            objects(removal).count() + removal.volumes.len(),
        ),
    };
    let mut graph = record.declared_graph();
    graph.0.extend(request.dependencies.0.clone());
    let dependencies: usize = graph.0.values().map(BTreeMap::len).sum();
    if services > MAX_SERVICES || (others + resources).max(dependencies) > MAX_ENTRIES {
        return Err(too_large());
    }
    Ok(())
}

fn too_large() -> String {
    format!(
        "one command can have at most {MAX_SERVICES} services, {MAX_ENTRIES} dependencies and \
         {MAX_ENTRIES} other objects: name fewer services, or split the project"
    )
}

fn objects(removal: &Removal) -> impl Iterator<Item = (Kind, &String)> {
    let kinds = [
        (Kind::Secret, &removal.secrets),
        (Kind::Config, &removal.configs),
        (Kind::Network, &removal.networks),
        (Kind::Image, &removal.images),
    ];
    kinds
        .into_iter()
        .flat_map(|(kind, names)| names.iter().map(move |name| (kind, name)))
}

/// See [`Step::needs`] and [`Step::follows`].
#[derive(Debug, Clone, Default)]
struct After {
    needs: Vec<usize>,
    follows: Vec<usize>,
}

impl After {
    fn success(needs: &[usize]) -> Self {
        Self {
            needs: needs.to_vec(),
            follows: Vec::new(),
        }
    }

    fn end(follows: &[usize]) -> Self {
        Self {
            needs: Vec::new(),
            follows: follows.to_vec(),
        }
    }
}

struct Planner<'a> {
    record: &'a Record,
    graph: Graph,
    plan: Plan,
    /// The step that deploys or starts each service.
    started: BTreeMap<String, usize>,
    /// The step that waits for a goal after one of those.
    waits: BTreeMap<(usize, Goal), usize>,
}

impl<'a> Planner<'a> {
    fn new(record: &'a Record, files: &Graph) -> Self {
        Self {
            record,
            graph: record.graph(files),
            plan: Plan::default(),
            started: BTreeMap::new(),
            waits: BTreeMap::new(),
        }
    }

    fn make_later_steps_need(&mut self, index: usize) {
        for step in &mut self.plan.steps[index + 1..] {
            step.needs.push(index);
        }
    }

    /// Lists what was done when the plan was accepted.
    fn note_provisions(&mut self, provisions: &Provisions) {
        for kind in [Kind::Network, Kind::Secret, Kind::Config] {
            for ((_, name), provision) in provisions.objects.iter().filter(|(it, _)| it.0 == kind) {
                let effect = match provision {
                    Provision::Created => Effect::Created,
                    Provision::Changed => Effect::Changed,
                    Provision::Replaced(_) => continue,
                };
                let index = self.push(Action::Provide(kind), name, After::default());
                let step = &mut self.plan.steps[index];
                (step.state, step.effect) = (StepState::Done, Some(effect));
            }
        }
    }

    /// Adds the steps for networks that must wait, after the removals of some `orphans`. Returns
    /// the steps that the services need.
    fn prepare_networks(&mut self, provisions: &Provisions, orphans: Vec<usize>) -> Vec<usize> {
        let (mut needs, mut networks, mut users) = (orphans, Vec::new(), Names::new());
        for ((_, name), provision) in &provisions.objects {
            if let Provision::Replaced(names) = provision {
                networks.push(name);
                users.extend(names.iter().cloned());
            }
        }
        for removal in &needs {
            users.remove(&self.plan.steps[*removal].name);
        }
        let first_stop = self.plan.steps.len();
        self.stop(&users, false);
        needs.extend(first_stop..self.plan.steps.len());
        for name in networks {
            needs = vec![self.push(Action::ReplaceNetwork, name, After::success(&needs))];
        }
        if let Some(name) = &provisions.untested {
            needs = vec![self.push(Action::TestTunnels, name, After::success(&needs))];
        }
        needs
    }

    /// Nothing is stopped first, and only a condition in `depends_on` is waited for.
    fn deploy_as_in_swarm(&mut self, deployment: &Deployment, provisions: &Provisions) {
        self.plan.timeout_seconds = deployment.timeout_seconds;
        let remove =
            |name: &String| self.push(Action::Remove(Kind::Service), name, After::default());
        let orphans = deployment.orphans.iter().map(remove).collect();
        self.note_provisions(provisions);
        let prepared = self.prepare_networks(provisions, orphans);
        for (name, dependencies) in self.in_order(&deployment.services) {
            let mut after = After::success(&prepared);
            for (needed, dependency) in &dependencies {
                let Some(&start) = self.started.get(needed) else {
                    continue;
                };
                after.needs.push(match dependency.condition {
                    Condition::Started => start,
                    Condition::Healthy => self.wait(start, Goal::Converged, true),
                    Condition::Completed => self.wait(start, Goal::Completed, true),
                });
            }
            if deployment.recreated.contains(name) {
                after = After::success(&[self.push(Action::Remove(Kind::Service), name, after)]);
            }
            let action = Action::Deploy {
                is_forced: false,
                dependencies: None,
            };
            let step = self.push(action, name, after);
            self.started.insert(name.clone(), step);
        }
    }

    fn deploy(&mut self, deployment: &Deployment, files: &Graph, provisions: &Provisions) {
        self.plan.timeout_seconds = deployment.timeout_seconds;
        self.note_provisions(provisions);
        let (late, early): (Names, Names) = deployment.orphans.iter().cloned().partition(|name| {
            deployment
                .successors
                .get(name)
                .is_some_and(|successor| deployment.services.contains(successor))
        });
        // Their ports and volumes may pass to the new services.
        let orphans = self.stop(&early, true);
        let prepared = self.prepare_networks(provisions, orphans);
        for (name, dependencies) in self.in_order(&deployment.services) {
            let mut after = After::default();
            if deployment.verb != Verb::Create {
                after = self.wait_for_all(&dependencies);
            }
            after.needs.extend(&prepared);
            if deployment.recreated.contains(name) {
                after = After::success(&[self.push(Action::Remove(Kind::Service), name, after)]);
            }
            let has_new_files = matches!(deployment.verb, Verb::Up | Verb::Create | Verb::Run);
            let action = Action::Deploy {
                is_forced: deployment.forced.contains(name),
                dependencies: has_new_files.then(|| files.0.get(name).cloned().unwrap_or_default()),
            };
            let step = self.push(action, name, after);
            self.started.insert(name.clone(), step);
        }
        for name in &late {
            let ready = self.wait(
                self.started[&deployment.successors[name]],
                Goal::Ready,
                true,
            );
            // It is not stopped first, because it would keep its routes meanwhile.
            self.push(
                Action::Remove(Kind::Service),
                name,
                After::success(&[ready]),
            );
        }
        self.wait_for_all(&deployment.awaited);
        if deployment.verb == Verb::Create {
            self.wait_for_each(Goal::Exited);
        } else if deployment.verb != Verb::Run {
            self.wait_for_each(Goal::Started);
        }
        if deployment.waits_until_ready {
            self.wait_for_each(Goal::Ready);
        }
    }

    fn start(&mut self, services: &Names) {
        for (name, dependencies) in self.in_order(services) {
            let after = self.wait_for_all(&dependencies);
            let step = self.push(Action::Start, name, after);
            self.started.insert(name.clone(), step);
        }
        self.wait_for_each(Goal::Started);
    }

    /// Returns the steps that remove the services, if it `removes` them. A service is stopped
    /// first, so that a later command still finds it while its tasks exit. One that cannot be
    /// stopped is removed all the same.
    fn stop(&mut self, services: &Names, removes: bool) -> Vec<usize> {
        let mut exits_of_dependents = BTreeMap::<String, Vec<usize>>::new();
        let mut removals = Vec::new();
        for (name, dependencies) in self.in_order(services).into_iter().rev() {
            let exits = exits_of_dependents.remove(name).unwrap_or_default();
            let exit = if removes {
                let mut after = After::end(&exits);
                let member = self.record.services.get(name);
                if member.is_some_and(|member| member.kind == MemberKind::Regular) {
                    let stop = self.push(Action::Stop, name, after);
                    self.plan.steps[stop].is_required = false;
                    after = After::end(&[stop]);
                }
                let removal = self.push(Action::Remove(Kind::Service), name, after);
                removals.push(removal);
                removal
            } else {
                self.push(Action::Stop, name, After::success(&exits))
            };
            for dependency in dependencies.into_keys() {
                exits_of_dependents
                    .entry(dependency)
                    .or_default()
                    .push(exit);
            }
        }
        removals
    }

    fn remove(&mut self, removal: &Removal) {
        let services = if removal.asleep_since.is_some() {
            // All in one transaction, so that no client wakes the stack in between.
            let remove =
                |name: &String| self.push(Action::Remove(Kind::Service), name, After::default());
            removal.services.iter().map(remove).collect()
        } else {
            self.stop(&removal.services, true)
        };
        // These take no time, and a chain keeps the plan small.
        let mut after = After::end(&services);
        for (kind, name) in objects(removal) {
            after = After::end(&[self.push(Action::Remove(kind), name, after)]);
        }
        after.needs = services;
        if !removal.volumes.is_empty() {
            let deletion = Action::RemoveVolumes(removal.volumes.clone());
            after = After::success(&[self.push(deletion, "", after)]);
        }
        if removal.forgets_data {
            after = After::success(&[self.push(Action::ForgetData, "", after)]);
        }
        if removal.forgets_project {
            self.push(Action::ForgetProject, "", after);
        }
    }

    /// The services with what each waits for, dependencies first.
    fn in_order<'s>(&self, services: &'s Names) -> Vec<(&'s String, Dependencies)> {
        let is_selected = |name: &str| services.contains(name);
        let layers = self.graph.layers();
        let with_dependencies = |name: &'s String| {
            (
                name,
                self.graph.starts_after_in(&layers, name, &is_selected),
            )
        };
        let mut ordered = Vec::from_iter(services.iter().map(with_dependencies));
        ordered.sort_by_cached_key(|(name, _)| layers.of(name));
        ordered
    }

    fn wait_for_all(&mut self, dependencies: &Dependencies) -> After {
        let mut after = After::default();
        for (name, dependency) in dependencies {
            let Some(&start) = self.started.get(name) else {
                continue;
            };
            let wait = self.wait(start, dependency.condition.into(), dependency.required);
            if dependency.required {
                after.needs.push(wait);
            } else {
                after.follows.push(wait);
            }
        }
        after
    }

    fn wait_for_each(&mut self, goal: Goal) {
        for start in Vec::from_iter(self.started.values().copied()) {
            self.wait(start, goal, true);
        }
    }

    fn wait(&mut self, start: usize, goal: Goal, is_required: bool) -> usize {
        if let Some(&known) = self.waits.get(&(start, goal)) {
            self.plan.steps[known].is_required |= is_required;
            return known;
        }
        let name = self.plan.steps[start].name.clone();
        let wait = self.push(Action::Await(goal), &name, After::success(&[start]));
        self.plan.steps[wait].is_required = is_required;
        self.waits.insert((start, goal), wait);
        wait
    }

    fn push(&mut self, action: Action, name: &str, after: After) -> usize {
        self.plan.steps.push(Step {
            action,
            name: name.to_owned(),
            needs: after.needs,
            follows: after.follows,
            is_required: true,
            state: StepState::Pending,
            effect: None,
            baseline: None,
            operation: None,
        });
        self.plan.steps.len() - 1
    }
}
