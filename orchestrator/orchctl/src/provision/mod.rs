//! The plan of `node add`. Pure: it follows from the state of the hosts and of the cluster, so
//! after a failure the same command plans what is left.

mod encryption;
mod facts;
mod firewall;
#[cfg(test)]
mod tests;
mod upgrade;

use std::net::IpAddr;

use orch_common::address::is_public;
use orch_units::IpNet;

pub use encryption::{Encryption, encrypting_commands};
pub use facts::{Arrival, Cluster, Deb, Host, Member, Membership, Role, Version};
pub use firewall::{Firewall, MANAGER_PORT};
pub use upgrade::{Pace, can_back_up, quorum_obstacle, unfinished_upgrade};

const OLDEST_KERNEL: Version = Version(6, 1, 0);
/// The major version of the newest Docker Engine in the lab.
const NEWEST_ENGINE: u32 = 28;
/// A new cluster with fewer nodes gets one manager, because two survive no failure either.
const MANAGERS: usize = 3;

/// What the user has asked for.
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// The version of this program.
    pub orchctl: Version,
    /// The packages to choose from.
    pub packages: Vec<Deb>,
    /// Whether an older orchd is replaced.
    pub upgrade: bool,
    /// Whether all hosts become managers.
    pub as_managers: bool,
    /// Whether an existing cluster gets three managers, like a new one.
    pub completes_managers: bool,
    /// The flag of that name.
    pub encrypt_networks: Option<bool>,
    /// The address pools of a new cluster; empty for the default.
    pub pools: Vec<IpNet>,
    /// Whether the hosts' firewalls are opened.
    pub open_firewall: bool,
    /// Whether a person confirms the plan.
    pub is_interactive: bool,
}

/// Something to do on a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Opens the firewall with this command.
    OpenFirewall(String),
    /// Adds this user to the group `docker`, because `docker` and Compose cannot use sudo over ssh.
    AdmitUser(String),
    /// Records where API clients reach a node with a private address.
    RecordAddress(IpAddr),
    /// Installs the missing programs from the distribution.
    Prepare,
    /// Installs orchd on a host outside of the cluster.
    Install(Deb),
    /// Creates the cluster.
    Create {
        /// The first manager's address.
        address: IpAddr,
        /// Whether all networks are encrypted; `None` leaves that to the address.
        encrypts: Option<bool>,
        /// Its address pools; empty for the default.
        pools: Vec<IpNet>,
    },
    /// Joins as a worker, with this address.
    Join(IpAddr),
    /// Makes it a manager. This comes last, so that a failed join does not leave two managers.
    Promote,
    /// Upgrades a node.
    Upgrade(Deb),
}

/// An action, with the index of its host.
pub type Step = (usize, Action);

/// The steps in order, or every reason against them.
pub fn plan(
    hosts: &[Host],
    cluster: &Cluster,
    request: &Request,
) -> Result<Vec<Step>, Vec<String>> {
    let (mut steps, mut refusals) = (Vec::new(), Vec::new());
    let encryption = Encryption::decide(hosts, cluster, request);
    let entry = |index, address| {
        if index == 0 && cluster.nodes.is_empty() {
            Action::Create {
                address,
                encrypts: encryption.of_new_cluster(),
                pools: request.pools.clone(),
            }
        } else {
            Action::Join(address)
        }
    };
    for (index, host) in hosts.iter().enumerate() {
        let actions = match (
            obstacle(host, &hosts[..index], cluster),
            cluster.member(host),
        ) {
            (Some(obstacle), _) => Err(obstacle),
            (None, Some(node)) => upgrade(host, node, request).map(Vec::from_iter),
            (None, None) => addition(host, request, |address| entry(index, address)),
        };
        match actions {
            Ok(actions) => steps.extend(actions.into_iter().map(|action| (index, action))),
            Err(reason) => refusals.push(format!("{}: {reason}", host.login)),
        }
    }
    // Only upgrades are for members. They come first, and among the managers those that are down,
    // whose return helps the quorum.
    steps.sort_by_key(|(index, _)| {
        let node = cluster.member(&hosts[*index]);
        let rank = node.map(|node| (node.role == Role::Worker, node.is_up, node.role));
        (rank.is_none(), rank)
    });
    let members = steps
        .iter()
        .map(|(index, _)| cluster.member(&hosts[*index]));
    let upgraded = Vec::from_iter(members.flatten());
    // A refused host has no step, and would count as one that was not named.
    if refusals.is_empty() {
        refusals.extend(upgrade::obstacle(cluster, &upgraded, request.orchctl));
    }
    if hosts.iter().any(|host| host.membership == Membership::Free) {
        refusals.extend(upgrade::join_obstacle(cluster, &upgraded, request.orchctl));
    }
    refusals.extend(closed_firewalls(hosts, cluster, request));
    refusals.extend(other_pool(cluster, request));
    if let Encryption::Refuse(reason) = encryption {
        refusals.push(reason);
    }
    if !refusals.is_empty() {
        return Err(refusals);
    }
    steps.extend(promotions(hosts, cluster, request));
    for (index, host) in hosts.iter().enumerate() {
        steps.extend(
            access(host, cluster, request)
                .into_iter()
                .map(|action| (index, action)),
        );
    }
    steps.sort_by_key(|(_, action)| !matches!(action, Action::OpenFirewall(_)));
    Ok(steps)
}

/// A repeated command may name the pools that its first run has given the cluster.
fn other_pool(cluster: &Cluster, request: &Request) -> Option<String> {
    let mut named = request.pools.iter();
    let pool = named.find(|pool| !cluster.nodes.is_empty() && !cluster.pools.contains(pool))?;
    Some(format!(
        "the cluster exists, and {pool} is not one of its pools: omit --default-addr-pool"
    ))
}

/// The firewalls that `--open-firewall` could open only until the next boot.
fn closed_firewalls(hosts: &[Host], cluster: &Cluster, request: &Request) -> Vec<String> {
    let refuse = |host: &Host| {
        let firewall = host.firewall.as_ref()?;
        let advice = firewall.advice(cluster.data_path_port);
        (request.open_firewall && !firewall.keeps_rules())
            .then(|| format!("{} {advice}", host.hostname))
    };
    hosts.iter().filter_map(refuse).collect()
}

/// What lets other nodes and clients reach a host.
fn access(host: &Host, cluster: &Cluster, request: &Request) -> Vec<Action> {
    let mut actions = Vec::new();
    if request.open_firewall
        && let Some(firewall) = &host.firewall
    {
        actions.push(Action::OpenFirewall(
            firewall.all_rules(cluster.data_path_port),
        ));
    }
    let member = cluster.member(host);
    if request.upgrade && member.is_some() {
        return actions;
    }
    actions.extend(host.ungrouped_user.clone().map(Action::AdmitUser));
    let recorded = member.and_then(|node| node.public_address);
    if !host.address.is_some_and(is_public) && recorded.is_none() {
        actions.extend(host.public_address.map(Action::RecordAddress));
    }
    actions
}

/// The hosts whose promotion would give a growing cluster the three managers that the plan does
/// not give it.
pub fn spare_managers<'a>(
    hosts: &'a [Host],
    cluster: &Cluster,
    request: &Request,
) -> Vec<&'a Host> {
    let is_growing = hosts.iter().any(|host| cluster.member(host).is_none());
    let complete = Request {
        completes_managers: true,
        ..request.clone()
    };
    let possible = promotions(hosts, cluster, &complete);
    if !is_growing
        || possible == promotions(hosts, cluster, request)
        || cluster.managers().count() + possible.len() < MANAGERS
    {
        return Vec::new();
    }
    possible.iter().map(|(index, _)| &hosts[*index]).collect()
}

/// Why a host must be left alone.
fn obstacle(host: &Host, earlier: &[Host], cluster: &Cluster) -> Option<String> {
    let name = &host.hostname;
    if !host.is_root {
        return Some("the user is not root, and has no sudo without a password".to_owned());
    }
    if let Some(other) = earlier.iter().find(|other| other.hostname == *name) {
        return Some(format!(
            "{} has the hostname {name} too: name each host once, or rename one with \
             `hostnamectl set-hostname`",
            other.login
        ));
    }
    Some(match &host.membership {
        Membership::Node(_) if cluster.member(host).is_some() => return None,
        Membership::Node(_) if cluster.nodes.is_empty() => {
            "it is a node of another cluster than the new one that the first host would create: \
             to add hosts to its cluster, name one of its managers first"
                .to_owned()
        }
        Membership::Node(_) => "it is a node of another cluster, or was removed from this one: \
             select its cluster's context, or run `orchctl swarm leave` on it"
            .to_owned(),
        Membership::Locked => "it is a locked manager: run `orchctl swarm unlock` on it".to_owned(),
        Membership::Unknown(reason) => format!(
            "/var/lib/orchd belongs to a node whose cluster cannot be determined ({reason}): \
             repair its orchd first"
        ),
        Membership::Swarm => "it is in a Docker Swarm: see `orchctl swarm adopt --help`".to_owned(),
        Membership::Free if host.unsupported.is_some() => host.unsupported?.to_owned(),
        Membership::Free if host.kernel < OLDEST_KERNEL => format!(
            "Linux {} is older than {OLDEST_KERNEL}: boot a newer kernel, on Ubuntu 22.04 \
             linux-generic-hwe-22.04",
            host.kernel
        ),
        Membership::Free if cluster.nodes.iter().any(|node| node.hostname == *name) => format!(
            "the cluster already has a node {name}: rename this host or, if it replaces that \
             node, run `orchctl node rm {name}`"
        ),
        Membership::Free => return address_obstacle(host, earlier, cluster),
    })
}

fn address_obstacle(host: &Host, earlier: &[Host], cluster: &Cluster) -> Option<String> {
    let address = host.address?;
    let mut subnets = cluster.subnets.iter();
    if let Some((range, network)) = subnets.find(|(range, _)| range.contains(&address)) {
        return Some(format!(
            "network {network} uses {range}, which hides its address {address} from the nodes: \
             create that network again with another subnet"
        ));
    }
    if let Some(other) = earlier.iter().find(|other| other.address == host.address) {
        return Some(format!(
            "{} has the address {address} too: nodes without an address of their own need a VPN",
            other.login
        ));
    }
    // Only a typed address can be foreign.
    let is_known = host.own_addresses.contains(&address) || host.nat_address() == Some(address);
    (!is_known).then(|| {
        format!("{address} is neither its own address nor the public one that SSH has dialed")
    })
}

fn addition(
    host: &Host,
    request: &Request,
    entry: impl Fn(IpAddr) -> Action,
) -> Result<Vec<Action>, String> {
    let mut actions = Vec::new();
    if !host.missing.is_empty() {
        architecture(host)?;
        actions.push(Action::Prepare);
    }
    match host.installed {
        Some(installed) if !request.upgrade => {
            upgrade::check_installed(installed, request.orchctl)?
        }
        installed => {
            let package = package(host, request)?;
            upgrade::check_package(&package, installed.unwrap_or_default(), request.orchctl)?;
            if installed < Some(package.version) {
                actions.push(Action::Install(package));
            }
        }
    }
    let address = host.address.ok_or(
        "it has no address for the cluster: name an interface that has one with --advertise-addr",
    )?;
    actions.push(entry(address));
    Ok(actions)
}

fn upgrade(host: &Host, node: &Member, request: &Request) -> Result<Option<Action>, String> {
    if !request.upgrade {
        return Ok(None);
    }
    let package = package(host, request)?;
    let newest = node.version.max(host.installed.unwrap_or_default());
    upgrade::check_package(&package, newest, request.orchctl)?;
    let is_done = node.version == package.version && host.installed == Some(package.version);
    Ok((!is_done).then_some(Action::Upgrade(package)))
}

fn architecture(host: &Host) -> Result<&str, &'static str> {
    host.architecture.as_deref().ok_or(
        "it lacks apt or systemd: install orchd's tarball, Docker Engine, rsync and restic by hand",
    )
}

fn package(host: &Host, request: &Request) -> Result<Deb, String> {
    let needed = architecture(host)?;
    let fitting = request
        .packages
        .iter()
        .find(|package| package.architecture == needed);
    fitting.cloned().ok_or_else(|| {
        let found = match request.packages.first() {
            Some(other) => format!("{} is for {}", other.path.display(), other.architecture),
            None => "no package was found".to_owned(),
        };
        format!(
            "its architecture is {needed}, but {found}: pass --package with the file from \
             `cargo xtask package --arch {needed}`, or omit --package and set ORCH_RELEASE_URL to \
             the HTTPS directory of a release's downloads"
        )
    })
}

fn promotions(hosts: &[Host], cluster: &Cluster, request: &Request) -> Vec<Step> {
    let is_new = cluster.nodes.is_empty();
    let joining = hosts.iter().filter(|host| cluster.member(host).is_none());
    let size = cluster.nodes.len() + joining.count();
    let count = if request.as_managers {
        hosts.len()
    } else if (is_new || cluster.is_unfinished || request.completes_managers) && size >= MANAGERS {
        MANAGERS.saturating_sub(cluster.managers().count().max(1))
    } else {
        0
    };
    let is_worker = |index: &usize| {
        cluster
            .member(&hosts[*index])
            .is_none_or(|node| node.role == Role::Worker)
    };
    let workers = (usize::from(is_new)..hosts.len()).filter(is_worker);
    workers
        .take(count)
        .map(|index| (index, Action::Promote))
        .collect()
}

/// A line of the plan, and of the progress.
pub fn describe(host: &Host, action: &Action) -> String {
    let nat = if host.address == host.nat_address() {
        ", behind NAT"
    } else {
        ""
    };
    let what = match action {
        Action::Prepare => format!("install {} with apt", host.missing.join(", ")),
        Action::Install(package) => format!("install {}", package.path.display()),
        Action::OpenFirewall(command) => format!("open the firewall: {command}"),
        Action::AdmitUser(user) => format!("add {user} to the group docker"),
        Action::RecordAddress(address) => format!("record {address} as its address for the API"),
        Action::Create {
            address, encrypts, ..
        } => {
            let more = if *encrypts == Some(true) {
                ", with encrypted networks (UDP 2377)"
            } else {
                ""
            };
            format!("create the cluster at {address}{nat}{more}")
        }
        Action::Join(address) => format!("join as {address}{nat}"),
        Action::Promote => "promote to manager".to_owned(),
        Action::Upgrade(package) => format!("upgrade to {}", package.version),
    };
    format!("{}: {what}", host.hostname)
}

/// What the user should know about a host before agreeing.
pub fn notes(host: &Host, cluster: &Cluster, request: &Request) -> Vec<String> {
    let (name, mut notes) = (&host.hostname, Vec::new());
    if let (Some(installed), Ok(package)) = (host.installed, package(host, request)) {
        let runs_it = cluster
            .member(host)
            .is_none_or(|node| node.version == installed);
        if installed < package.version && !request.upgrade {
            notes.push(format!(
                "{name} keeps orchd {installed}: only --upgrade replaces it"
            ));
        } else if installed == package.version && runs_it && request.upgrade {
            notes.push(format!(
                "{name} already has orchd {installed}, so {} is not installed",
                package.path.display()
            ));
        }
    }
    if host.membership == Membership::Free && !host.projects.is_empty() {
        notes.push(format!(
            "Docker Compose runs {} on {name}. That continues outside the cluster, but loses any \
             port that a service or the HTTP proxy publishes",
            host.projects.join(", ")
        ));
    }
    let engine = host.engine.filter(|_| host.membership == Membership::Free);
    notes.extend(engine.and_then(|engine| engine_note(&host.login, engine)));
    notes
}

/// A note for an engine that is newer than the tested ones, such as that of Ubuntu 24.04.
pub fn engine_note(login: &str, engine: Version) -> Option<String> {
    (engine.0 > NEWEST_ENGINE).then(|| {
        format!(
            "{login}: orchd is untested with Docker Engine {engine}. The guide's page \"Host and \
             network requirements\" lists the known issues. To avoid them, install Engine \
             {NEWEST_ENGINE} there"
        )
    })
}

/// What is left to the user after an existing cluster has grown.
pub fn next_steps(before: &Cluster, after: &Cluster) -> Vec<String> {
    let mut advice = Vec::new();
    if before.nodes.is_empty() || before.is_unfinished {
        return advice;
    }
    if after.managers().count() > before.managers().count() {
        advice.push(
            "If you have tokens, such as one for CI, their contexts have only the earlier \
             managers. To add the new ones, run `orchctl token context NAME FILE`, and give the \
             file to its client."
                .to_owned(),
        );
    }
    if after.nodes.len() <= before.nodes.len() {
        return advice;
    }
    advice.push(
        "Running tasks stay where they are. To spread them, run `orchctl service rebalance --all`."
            .to_owned(),
    );
    let missing = MANAGERS.saturating_sub(after.managers().count());
    let workers = after
        .nodes
        .iter()
        .filter(|node| node.role == Role::Worker && node.is_up);
    let mut names = Vec::from_iter(workers.map(|node| node.hostname.as_str()));
    names.sort_unstable();
    if (1..=names.len()).contains(&missing) {
        advice.push(format!(
            "Warning: only three managers survive the loss of one: run this command for {} with \
             --manager.",
            names[..missing].join(" and ")
        ));
    }
    advice
}
