//! `node add`: surveys hosts through ssh, shows the plan of [`crate::provision`], and follows it.

mod addresses;
mod checks;
mod release;
mod server;
mod steps;
mod target;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use futures_util::future::join_all;
use jiff::Timestamp;

use crate::args::{ConnectionFlags, NodeAdd};
use crate::client::{Client, with_causes};
use crate::commands::{backup, fail_with};
use crate::provision::{
    self, Action, Cluster, Deb, Encryption, Host, Membership, Pace, Request, Role, Step, Version,
};
use crate::{input, output};
use release::Release;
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
    let mut request = Request {
        orchctl: Version::parse(env!("CARGO_PKG_VERSION")).unwrap_or_default(),
        packages: packages(&args.package)?,
        upgrade: args.upgrade,
        as_managers: args.manager,
        completes_managers: false,
        encrypt_networks: args.encrypt_networks,
        pools: args.default_addr_pool.clone(),
        open_firewall: args.open_firewall,
        is_interactive: !args.yes && io::stdin().is_terminal(),
    };
    let survey = Survey::take(flags, args).await?;
    let Survey { hosts, cluster, .. } = &survey;
    // Typed packages may have another version, which a download must not be mixed with.
    let release = Release::find().filter(|_| args.package.is_empty());
    let mut downloads = release.as_ref().map_or_else(Vec::new, |release| {
        missing_packages(release, hosts, &request)
    });
    request.packages.extend_from_slice(&downloads);
    let refusal = |reasons: Vec<String>| anyhow!("{}\nNothing was changed.", reasons.join("\n"));
    let mut steps = provision::plan(hosts, cluster, &request).map_err(refusal)?;
    let spare = provision::spare_managers(hosts, cluster, &request);
    if request.is_interactive && !args.dry_run && !spare.is_empty() {
        let names = Vec::from_iter(spare.iter().map(|host| host.hostname.as_str())).join(" and ");
        request.completes_managers = input::agreed(&format!(
            "Only three managers survive the loss of one. Promote {names}? [y/N] "
        ))?;
        steps = provision::plan(hosts, cluster, &request).map_err(refusal)?;
    }
    let closed = survey.closed_ports(&steps, &request).await?;
    ensure!(closed.is_empty(), refusal(closed));
    downloads.retain(|package| installs(&steps, package));
    survey.show(&steps, &request, &downloads)?;
    if args.dry_run {
        if !spare.is_empty() {
            output::warn_once("only three managers survive the loss of one: pass --manager");
        }
        return Ok(());
    }
    let asks = request.is_interactive && !steps.is_empty();
    ensure!(
        !asks || input::agreed("Continue? [y/N] ")?,
        "Nothing was changed."
    );
    if let Some(release) = release {
        release.download(&downloads).await.map_err(|error| {
            let advice = "Try again, name a mirror in ORCH_RELEASE_URL, or pass --package FILE.";
            refusal(vec![with_causes(error.as_ref()), advice.to_owned()])
        })?;
    }
    survey.follow(&steps, &request).await.map_err(|error| {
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
    let names = ["amd64", "arm64"].map(release::package_name);
    let files = directories
        .iter()
        .flat_map(|directory| names.iter().map(|name| directory.join(name)));
    Ok(files
        .filter(|file| file.is_file())
        .filter_map(|file| file.to_str()?.parse().ok())
        .collect())
}

/// The release's package for each architecture of the hosts that has no local one.
fn missing_packages(release: &Release, hosts: &[Host], request: &Request) -> Vec<Deb> {
    let mut architectures =
        BTreeSet::from_iter(hosts.iter().filter_map(|host| host.architecture.as_deref()));
    for local in &request.packages {
        architectures.remove(local.architecture.as_str());
    }
    architectures
        .into_iter()
        .filter_map(|architecture| release.package(architecture))
        .collect()
}

fn installs(steps: &[Step], wanted: &Deb) -> bool {
    steps.iter().any(|(_, action)| {
        matches!(action, Action::Install(package) | Action::Upgrade(package)
            if package == wanted)
    })
}

fn is_upgrade((_, action): &Step) -> bool {
    matches!(action, Action::Upgrade(_))
}

impl Survey {
    async fn take(flags: &ConnectionFlags, args: &NodeAdd) -> Result<Self> {
        let target = Target::find(flags, args.name.as_deref()).await?;
        let mut servers = args
            .hosts
            .iter()
            .map(|typed| Server::new(typed))
            .collect::<Result<Vec<_>>>()?;
        let (mut hosts, mut failures) = (Vec::new(), Vec::new());
        // One at a time, because ssh may ask about a host key or for a password.
        for server in &mut servers {
            output::line(&format!("Checking {}", server.login))?;
            match server.survey().await {
                Ok(host) => hosts.push(host),
                Err(error) => failures.push(with_causes(error.as_ref())),
            }
        }
        if args.upgrade && !failures.is_empty() {
            failures.push(
                "If a node is down, leave it out, and upgrade it when it is back.".to_owned(),
            );
        }
        fail_with(failures)?;
        let mut manager = target.client.as_ref().unwrap_or(&servers[0].client).clone();
        let mut cluster = if target.client.is_some() {
            target::read_with_networks(&manager).await?
        } else if matches!(hosts[0].membership, Membership::Node(_)) {
            let advice = "without a context, the first host must be a manager or in no cluster";
            target::read_with_networks(&manager).await.context(advice)?
        } else {
            Cluster::default()
        };
        if let Some(server) = target::upgraded_manager(&manager, &servers, &hosts, &cluster).await {
            manager = server.client.clone();
            cluster = target::read_with_networks(&manager).await?;
        }
        addresses::choose(
            &servers,
            &mut hosts,
            &cluster,
            args.advertise_addr.as_deref(),
        )
        .await?;
        for (server, host) in servers.iter().zip(&mut hosts) {
            if host.is_root
                && let Some(address) = host.address
            {
                host.firewall = server.firewall(address).await?;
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

    async fn closed_ports(&self, steps: &[Step], request: &Request) -> Result<Vec<String>> {
        let mut closed =
            checks::closed_ports(&self.servers, &self.hosts, &self.cluster, steps).await?;
        if !closed.is_empty() {
            closed.extend(self.firewall_advice(request));
        }
        Ok(closed)
    }

    fn firewall_advice(&self, request: &Request) -> Vec<String> {
        if request.open_firewall {
            return vec!["Check the firewalls of the provider and of unlisted nodes.".to_owned()];
        }
        let advise = |host: &Host| {
            let advice = host.firewall.as_ref()?.advice(self.cluster.data_path_port);
            Some(format!("{} {advice}", host.hostname))
        };
        self.hosts.iter().filter_map(advise).collect()
    }

    fn show(&self, steps: &[Step], request: &Request, downloads: &[Deb]) -> Result<()> {
        let mut managers =
            Vec::from_iter(self.cluster.managers().map(|node| node.hostname.as_str()));
        managers.sort_unstable();
        let mut lines = vec![match managers[..] {
            [] => "Plan for a new cluster:".to_owned(),
            _ => format!("Plan for the cluster of {}:", managers.join(", ")),
        }];
        for package in downloads {
            let name = release::package_name(&package.architecture);
            lines.push(format!("download and verify {name}"));
        }
        if self.backs_up(steps) {
            lines.push("back up the cluster into this directory".to_owned());
        } else if steps.iter().any(is_upgrade) {
            output::warn_once(
                "a manager already has the new version, so no backup is taken: keep the one from \
                 before the upgrade",
            );
        }
        if Pace::of(&self.cluster) == Pace::Together && steps.iter().any(is_upgrade) {
            lines.push("upgrade all nodes together, because some are too old to wait:".to_owned());
        }
        lines.extend(
            steps
                .iter()
                .map(|(index, action)| provision::describe(&self.hosts[*index], action)),
        );
        let encryption = Encryption::decide(&self.hosts, &self.cluster, request);
        if encryption == Encryption::Decline {
            lines.push("accept unencrypted networks".to_owned());
        }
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
            .flat_map(|host| provision::notes(host, &self.cluster, request))
        {
            output::warn_once(&note);
        }
        Ok(())
    }

    fn backs_up(&self, steps: &[Step]) -> bool {
        steps.iter().any(|(_, action)| {
            matches!(action, Action::Upgrade(package)
                if provision::can_back_up(&self.cluster, package))
        })
    }

    async fn follow(mut self, steps: &[Step], request: &Request) -> Result<()> {
        if self.backs_up(steps) {
            let file = Timestamp::now()
                .strftime("orchd-%Y%m%d-%H%M%S.backup")
                .to_string();
            backup::make(&self.manager, false, Path::new(&file)).await?;
        }
        let pace = Pace::of(&self.cluster);
        let encryption = Encryption::decide(&self.hosts, &self.cluster, request);
        let mut number = 0;
        for group in steps.chunk_by(|a, b| pace == Pace::Together && is_upgrade(a) && is_upgrade(b))
        {
            // The leader asks for this before it takes a node.
            if encryption == Encryption::Decline && matches!(group, [(_, Action::Join(_))]) {
                steps::accept_plain_text(&self.manager).await?;
            }
            let performed = (number + 1..)
                .zip(group)
                .map(|(number, step)| self.perform(step, number, steps.len()));
            // A failure on one host must not interrupt apt on the others.
            let failures = join_all(performed)
                .await
                .into_iter()
                .filter_map(Result::err);
            fail_with(failures.map(|error| with_causes(error.as_ref())).collect())?;
            number += group.len();
            // An older manager stops following the log as soon as an upgraded one leads.
            for (index, _) in group.iter().filter(|step| is_upgrade(step)) {
                let node = self.cluster.member(&self.hosts[*index]);
                if node.is_some_and(|node| node.role != Role::Worker) {
                    self.manager = self.servers[*index].client.clone();
                }
            }
            // The firewalls come first, and their ports could not be checked until now.
            let opens = |(_, action): &Step| matches!(action, Action::OpenFirewall(_));
            if number == steps.partition_point(opens) {
                fail_with(self.closed_ports(&steps[number..], request).await?)?;
            }
        }
        self.finish(request).await
    }

    async fn perform(&self, step: &Step, number: usize, count: usize) -> Result<()> {
        let (index, action) = step;
        let (host, server) = (&self.hosts[*index], &self.servers[*index]);
        let line = provision::describe(host, action);
        output::report(&format!("[{number}/{count}] {line}\n"))?;
        let performed = async {
            if is_upgrade(step) && Pace::of(&self.cluster) == Pace::OneByOne {
                steps::await_quorum(&self.manager, server).await?;
            }
            steps::perform(&self.manager, server, action).await
        };
        let failed = || format!("Step {number} failed on {}", host.hostname);
        performed.await.with_context(failed)
    }

    async fn finish(mut self, request: &Request) -> Result<()> {
        let manager = &self.manager;
        let encryption = Encryption::decide(&self.hosts, &self.cluster, request);
        // An earlier run may have been interrupted while it waited.
        for (server, host) in self.servers.iter().zip(&mut self.hosts) {
            host.membership = Membership::Node(steps::wait_until_up(manager, server, None).await?);
        }
        if encryption == Encryption::Decline {
            steps::accept_plain_text(manager).await?;
        }
        steps::mark_finished(manager).await?;
        let cluster = target::read_with_networks(manager).await?;
        self.target
            .save(&self.servers, &self.hosts, &cluster)
            .await?;
        output::line("Checking the nodes and their network")?;
        let mut found = checks::doctor(&self.servers, &self.hosts, manager, &cluster).await;
        if found.has_broken_tunnel {
            found.failures.extend(self.firewall_advice(request));
        }
        fail_with(found.failures)?;
        for advice in provision::next_steps(&self.cluster, &cluster) {
            output::diagnostic(&advice);
        }
        if let Some(rest) = provision::unfinished_upgrade(&cluster, request.orchctl) {
            return Ok(output::line(&rest)?);
        }
        if request.upgrade {
            crate::commands::http::refresh_proxy(manager).await?;
        }
        let (nodes, managers) = (cluster.nodes.len(), cluster.managers().count());
        Ok(output::line(&format!(
            "The cluster is ready. Nodes: {nodes}, managers: {managers}."
        ))?)
    }
}
