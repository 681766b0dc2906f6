//! Which versions `node add` accepts, and how it upgrades the nodes of a cluster.

use orch_api_types::release::Mismatch;

use super::facts::{Cluster, Deb, Member, Role, Version};

/// The oldest orchd that keeps its session with a leader of this release.
const OLDEST_PEER: Version = Version(0, 6, 0);

/// How the nodes of a cluster are upgraded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pace {
    /// Each node waits for the one before it.
    OneByOne,
    /// All at once, because a new leader would count the others as down, and replace their tasks.
    Together,
}

impl Pace {
    /// A node that is down has no session to lose.
    pub fn of(cluster: &Cluster) -> Self {
        let is_too_old = |node: &Member| node.is_up && node.version < OLDEST_PEER;
        if cluster.nodes.iter().any(is_too_old) {
            Self::Together
        } else {
            Self::OneByOne
        }
    }
}

/// Why these nodes cannot be upgraded to the release of `orchctl`, in this order.
pub(super) fn obstacle(
    cluster: &Cluster,
    upgraded: &[&Member],
    orchctl: Version,
) -> Option<String> {
    if upgraded.is_empty() {
        return None;
    }
    if Pace::of(cluster) == Pace::Together {
        let left = left_behind(cluster.nodes.iter(), upgraded, orchctl);
        let names = Vec::from_iter(left.map(|node| node.hostname.as_str()));
        return (!names.is_empty()).then(|| {
            format!(
                "a cluster with an orchd older than {OLDEST_PEER} upgrades all nodes together: \
                 also name {}",
                names.join(", ")
            )
        });
    }
    let mut cluster = cluster.clone();
    for next in upgraded {
        if let Some(reason) = quorum_obstacle(&cluster, &next.id) {
            return Some(reason);
        }
        for node in &mut cluster.nodes {
            node.is_up |= node.id == next.id;
        }
    }
    None
}

/// Why the node with this ID must not be restarted now. One or two managers never survive a
/// restart, so they only have to be complete.
pub fn quorum_obstacle(cluster: &Cluster, id: &str) -> Option<String> {
    let down = cluster.managers().find(|node| !node.is_up)?;
    let node = cluster.nodes.iter().find(|node| node.id == id)?;
    let others = cluster
        .managers()
        .filter(|other| other.is_up && other.id != id);
    let has_quorum = others.count() > cluster.managers().count() / 2;
    let is_lost_already = node.role != Role::Worker && !node.is_up;
    (!has_quorum && !is_lost_already).then(|| {
        format!(
            "manager {} is unreachable or locked, so the cluster would have no quorum while {} \
             restarts: start, unlock or remove it first",
            down.hostname, node.hostname
        )
    })
}

/// Why no host can join the cluster after these upgrades.
pub(super) fn join_obstacle(
    cluster: &Cluster,
    upgraded: &[&Member],
    orchctl: Version,
) -> Option<String> {
    let manager = left_behind(cluster.managers(), upgraded, orchctl).next()?;
    let mismatch = Mismatch::between(orchctl.release(), manager.version.release())?;
    Some(format!("manager {}: {mismatch}", manager.hostname))
}

/// What is left to do if a node that is up has another release than that of `orchctl`.
pub fn unfinished_upgrade(cluster: &Cluster, orchctl: Version) -> Option<String> {
    let left = left_behind(cluster.nodes.iter(), &[], orchctl);
    let names = Vec::from_iter(left.map(|node| node.hostname.as_str())).join(", ");
    (!names.is_empty()).then(|| {
        format!(
            "The upgrade is not finished, so the cluster may refuse deployments. Run \"orchctl \
             node add --upgrade\" for these nodes next: {names}"
        )
    })
}

/// Those of the nodes that are up, and keep another release than that of `orchctl`.
fn left_behind<'a>(
    nodes: impl Iterator<Item = &'a Member>,
    upgraded: &[&Member],
    orchctl: Version,
) -> impl Iterator<Item = &'a Member> {
    nodes.filter(move |node| {
        node.is_up
            && node.version.release() != orchctl.release()
            && upgraded.iter().all(|other| other.id != node.id)
    })
}

/// Refuses a package that would replace a newer orchd, or whose release is not that of `orchctl`.
pub(super) fn check_package(
    package: &Deb,
    present: Version,
    orchctl: Version,
) -> Result<(), String> {
    let offered = package.version;
    if present > offered {
        return Err(format!(
            "it has orchd {present}, and the package only {offered}: downgrades are not \
             supported, so use orchctl {present} and its package"
        ));
    }
    if offered.release() != orchctl.release() {
        return Err(format!(
            "the package has orchd {offered}, but this is orchctl {orchctl}: use both from the \
             same release"
        ));
    }
    Ok(())
}

/// Refuses a new host that would keep an orchd of another release than that of `orchctl`.
pub(super) fn check_installed(installed: Version, orchctl: Version) -> Result<(), String> {
    if installed.release() == orchctl.release() {
        return Ok(());
    }
    let advice = if installed < orchctl {
        "pass --upgrade"
    } else {
        "upgrade orchctl, and then the cluster"
    };
    Err(format!(
        "it has orchd {installed}, but this is orchctl {orchctl}: {advice}"
    ))
}

/// Whether a backup would still be one that the old version can restore.
pub fn can_back_up(cluster: &Cluster, package: &Deb) -> bool {
    let is_upgraded = |node: &Member| node.is_up && node.version >= package.version;
    !cluster.managers().any(is_upgraded)
}
