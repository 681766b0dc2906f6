//! `node add`: surveys hosts through ssh, shows the plan of [`crate::provision`], and follows it.

mod checks;
mod server;
mod steps;
mod target;

use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use jiff::Timestamp;

use crate::args::{ConnectionFlags, NodeAdd};
use crate::client::{Client, with_causes};
use crate::commands::{backup, fail_with};
use crate::provision::{self, Action, Cluster, Deb, Host, Membership, Request, Step};
use crate::{input, output};
use server::Server;
use target::Target;

/// Everything that was found out. `servers` and `hosts` have the same order.
struct Survey {
    target: Target,
    servers: Vec<Server>,
    hosts: Vec<Host>,
    /// A manager, or the host that becomes the first one.
    manager: Client,
    cluster: Cluster,
}

pub async fn run(flags: &ConnectionFlags, args: &NodeAdd) -> Result<()> {
    let request = Request {
        packages: packages(&args.package)?,
        upgrade: args.upgrade,
        as_managers: args.manager,
    };
    let survey = Survey::take(flags, args).await?;
    let Survey {
        servers,
        hosts,
        cluster,
        ..
    } = &survey;
    let refusal = |reasons: Vec<String>| anyhow!("{}\nNothing was changed.", reasons.join("\n"));
    let steps = provision::plan(hosts, cluster, &request).map_err(refusal)?;
    let closed = checks::closed_ports(servers, hosts, cluster, &steps).await?;
    ensure!(closed.is_empty(), refusal(closed));
    survey.show(&steps, &request)?;
    if args.dry_run {
        return Ok(());
    }
    let asks = !args.yes && !steps.is_empty() && io::stdin().is_terminal();
    ensure!(
        !asks || input::agreed("Continue? [y/N] ")?,
        "Nothing was changed."
    );
    survey.follow(&steps, args.yes).await.map_err(|error| {
        anyhow!(
            "{}\nRun the command again to continue from here.",
            with_causes(error.as_ref())
        )
    })
}

/// The typed packages, or else those of orchctl's own version in the usual directories.
fn packages(typed: &[Deb]) -> Result<Vec<Deb>> {
    for Deb { path, .. } in typed {
        File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    }
    if !typed.is_empty() {
        return Ok(typed.to_vec());
    }
    let beside = std::env::current_exe()?.with_file_name("");
    let of_build = beside.with_file_name("package");
    let directories = [PathBuf::new(), "target/package".into(), beside, of_build];
    let names = ["amd64", "arm64"]
        .map(|architecture| format!("orchd_{}_{architecture}.deb", env!("CARGO_PKG_VERSION")));
    let files = directories
        .iter()
        .flat_map(|directory| names.iter().map(|name| directory.join(name)));
    Ok(files
        .filter(|file| file.is_file())
        .filter_map(|file| file.to_str()?.parse().ok())
        .collect())
}

fn has_upgrades(steps: &[Step]) -> bool {
    steps
        .iter()
        .any(|(_, action)| matches!(action, Action::Upgrade { .. }))
}

impl Survey {
    async fn take(flags: &ConnectionFlags, args: &NodeAdd) -> Result<Self> {
        let target = Target::find(flags, args.name.as_deref()).await?;
        let servers = args
            .hosts
            .iter()
            .map(|typed| Server::new(typed))
            .collect::<Result<Vec<_>>>()?;
        let (mut hosts, mut failures) = (Vec::new(), Vec::new());
        // One at a time, because ssh may ask about a host key or for a password.
        for server in &servers {
            output::line(&format!("Checking {}", server.login))?;
            match server.survey().await {
                Ok(host) => hosts.push(host),
                Err(error) => failures.push(with_causes(error.as_ref())),
            }
        }
        fail_with(failures)?;
        let manager = target.client.as_ref().unwrap_or(&servers[0].client).clone();
        let cluster = if target.client.is_some() {
            target::read(&manager).await?
        } else if matches!(hosts[0].membership, Membership::Node(_)) {
            let advice = "without a context, the first host must be a manager or in no cluster";
            target::read(&manager).await.context(advice)?
        } else {
            Cluster::default()
        };
        let mut first = cluster.listeners().first().map(SocketAddr::ip);
        for (server, host) in servers.iter().zip(&mut hosts) {
            if host.membership == Membership::Free {
                host.address = server
                    .address(args.advertise_addr.as_deref(), first)
                    .await?;
                first = first.or(host.address);
            }
        }
        Ok(Self {
            target,
            servers,
            hosts,
            manager,
            cluster,
        })
    }

    fn show(&self, steps: &[Step], request: &Request) -> Result<()> {
        let mut managers =
            Vec::from_iter(self.cluster.managers().map(|node| node.hostname.as_str()));
        managers.sort_unstable();
        let mut lines = vec![match managers[..] {
            [] => "Plan for a new cluster:".to_owned(),
            _ => format!("Plan for the cluster of {}:", managers.join(", ")),
        }];
        lines.extend(
            has_upgrades(steps).then(|| "back up the cluster into this directory".to_owned()),
        );
        lines.extend(
            steps
                .iter()
                .map(|(index, action)| provision::describe(&self.hosts[*index], action)),
        );
        let verb = if self.target.switches {
            "create and use"
        } else {
            "update"
        };
        lines.extend(
            self.target
                .context
                .iter()
                .map(|name| format!("{verb} the context \"{name}\"")),
        );
        lines.push("check the nodes and their network\n".to_owned());
        output::report(&lines.join("\n  "))?;
        for note in self
            .hosts
            .iter()
            .flat_map(|host| provision::notes(host, request))
        {
            output::warn_once(&note);
        }
        Ok(())
    }

    async fn follow(mut self, steps: &[Step], is_agreed: bool) -> Result<()> {
        let manager = &self.manager;
        if has_upgrades(steps) {
            let file = Timestamp::now()
                .strftime("orchd-%Y%m%d-%H%M%S.backup")
                .to_string();
            backup::make(manager, false, Path::new(&file)).await?;
        }
        for (number, (index, action)) in (1..).zip(steps) {
            let host = &self.hosts[*index];
            if matches!(action, Action::Upgrade { is_last: true, .. }) && !is_agreed {
                confirm_last(&host.hostname)?;
            }
            let line = provision::describe(host, action);
            output::report(&format!("[{number}/{}] {line}\n", steps.len()))?;
            let done = steps::perform(manager, &self.servers[*index], action).await;
            done.with_context(|| format!("Step {number} failed on {}", host.hostname))?;
        }
        // An earlier run may have been interrupted while it waited.
        for (server, host) in self.servers.iter().zip(&mut self.hosts) {
            host.membership = Membership::Node(steps::wait_until_up(manager, server, None).await?);
        }
        steps::mark_finished(manager).await?;
        let cluster = target::read(manager).await?;
        self.target.save(&self.servers, &self.hosts, &cluster)?;
        output::line("Checking the nodes and their network")?;
        checks::doctor(&self.servers, &cluster).await?;
        let (nodes, managers) = (cluster.nodes.len(), cluster.managers().count());
        Ok(output::line(&format!(
            "The cluster is ready. Nodes: {nodes}, managers: {managers}."
        ))?)
    }
}

fn confirm_last(name: &str) -> Result<()> {
    let question = format!(
        "{name} is the last node on the old version. Upgrading it can raise the feature level, \
         after which only the backup allows a downgrade.\nUpgrade {name}? [y/N] "
    );
    ensure!(
        input::agreed(&question)?,
        "{name} was not upgraded: answer y, or pass --yes."
    );
    Ok(())
}
