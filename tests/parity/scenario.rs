//! Runs cases on both clusters at the same time, and compares their outcomes.

use std::panic::resume_unwind;
use std::path::Path;
use std::{fs, thread};

use anyhow::{Context, Result, bail, ensure};
use orch_lab::isolation::REPORT;
use orch_lab::lab::{self, Daemon, Lab, Options, host};
use serde_json::json;
use xtask_base::cmd::Background;
use xtask_base::{wait, workspace};

use crate::case::Case;
use crate::cluster::{Cluster, TIMEOUT, registry_address};
use crate::outcome::Outcome;
use crate::service::Service;

/// Something that is done to a whole cluster.
type Step = fn(&mut Cluster) -> Result<()>;

/// Cases that share a lab.
pub struct Scenario<'a> {
    cases: &'a [Case],
    setup: Step,
    fault: Step,
}

impl<'a> Scenario<'a> {
    pub fn new(cases: &'a [Case]) -> Self {
        Self {
            cases,
            setup: |_| Ok(()),
            fault: |_| Ok(()),
        }
    }

    /// Sets what is done before the services are created.
    pub fn setup(self, setup: Step) -> Self {
        Self { setup, ..self }
    }

    /// Sets what is done once all services run.
    pub fn fault(self, fault: Step) -> Self {
        Self { fault, ..self }
    }

    /// Prints the outcomes of all cases. Fails if orchd does worse without a justification.
    pub fn compare(self) -> Result<()> {
        let lab = Lab::up(Options {
            bystanders: 3,
            ..Options::daemons(6)
        })?;
        let &[n1, n2, n3, n4, n5, n6] = lab.hosts() else {
            bail!("the lab should have six hosts");
        };
        let registry = start_registry()?;
        let sides = [
            (Daemon::Orchd, [n1, n2, n3]),
            (Daemon::Engine, [n4, n5, n6]),
        ];
        let outcomes = in_parallel(sides, |(daemon, hosts)| {
            let outcomes = Cluster::form(daemon, hosts).and_then(|cluster| self.run(cluster));
            outcomes.with_context(|| format!("in the cluster of {}", daemon.name()))
        })?;
        drop(registry);
        self.judge(&outcomes[0], &outcomes[1]).and(lab.down())
    }

    fn run(&self, mut cluster: Cluster) -> Result<Vec<Outcome>> {
        (self.setup)(&mut cluster)?;
        self.deploy(&cluster)?;
        let before = in_parallel(self.cases, |case| {
            with_service(&cluster, case, |service| {
                service.settle()?;
                service.containers()
            })
        })?;
        (self.fault)(&mut cluster)?;
        in_parallel(self.cases.iter().zip(before), |(case, before)| {
            with_service(&cluster, case, |service| {
                (case.action)(service)?;
                service.settle()?;
                Outcome::observe(service, &before)
            })
        })
    }

    /// Starts all replicas on the node `home`, without a constraint that would keep them there.
    fn deploy(&self, cluster: &Cluster) -> Result<()> {
        let update_others = |options| {
            cluster.update_node(cluster.manager, options)?;
            cluster.update_node(cluster.spare, options)
        };
        update_others("--availability pause")?;
        for case in self.cases {
            with_service(cluster, case, |service| {
                service.create(&case.options, case.tag)?;
                service.container()
            })?;
        }
        update_others("--availability active")
    }

    fn judge(&self, orchd: &[Outcome], swarm: &[Outcome]) -> Result<()> {
        let documented = fs::read_to_string(workspace::root().join("docs/compatibility.md"))?;
        let mut failed = Vec::new();
        for ((case, orchd), swarm) in self.cases.iter().zip(orchd).zip(swarm) {
            let is_documented = |row| documented.contains(&format!("| {row} |"));
            let verdict = match orchd.is_worse_than(swarm, case.version) {
                true if case.justification.is_some_and(is_documented) => "justified",
                true => {
                    failed.push(case.name);
                    "WORSE"
                }
                false if swarm.is_worse_than(orchd, case.version) => "better",
                false => "same",
            };
            let (name, orchd) = (case.name, orchd.to_string());
            println!("{REPORT}{name:26} {verdict:9} orchd: {orchd:32} Swarm: {swarm}");
        }
        ensure!(
            failed.is_empty(),
            "orchd does worse than Swarm in {failed:?}; fix that, or justify it in \
             docs/compatibility.md"
        );
        Ok(())
    }
}

fn with_service<T>(
    cluster: &Cluster,
    &Case { name, .. }: &Case,
    work: impl FnOnce(&Service) -> Result<T>,
) -> Result<T> {
    work(&Service { cluster, name }).with_context(|| format!("in the case {name}"))
}

fn in_parallel<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    work: impl Fn(I) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    thread::scope(|scope| {
        let spawn = |item| scope.spawn(|| work(item));
        let threads: Vec<_> = items.into_iter().map(spawn).collect();
        let joined = threads.into_iter().map(|thread| thread.join());
        joined
            .map(|result| result.unwrap_or_else(|panic| resume_unwind(panic)))
            .collect()
    })
}

/// Starts the registry of both clusters on the lab's switch.
fn start_registry() -> Result<Background> {
    let (state, address) = (Path::new(lab::STATE), registry_address());
    let config = json!({
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": state.join("registry")}},
        "http": {"addr": address},
    });
    let file = state.join("registry.yml");
    fs::write(&file, config.to_string())?;
    let serve = r#"exec docker-registry serve "$0" >/dev/null 2>&1"#;
    let registry = host::cmd_in(lab::SWITCH, "sh").args(["-c", serve]);
    let registry = registry.arg(file).background()?;
    wait::until("the registry", TIMEOUT, || {
        let curl = host::cmd_in(lab::SWITCH, "curl").words("--fail --silent --noproxy *");
        curl.arg(format!("http://{address}/v2/")).ok()
    })?;
    Ok(registry)
}
