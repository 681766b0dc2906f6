//! Lists snapshots. `restic snapshots` leaves out what it cannot read, warns, and exits with 0.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};

use super::output::{Exit, Stop, parse_snapshots};
use super::process::Timeouts;
use super::{Listed, MAX_IDS, Restic};

/// Runs of one listing that may be stopped because restic keeps retrying a snapshot.
const MAX_STOPS: usize = 4;
/// Unreadable snapshots that an error names.
const MAX_NAMED: usize = 5;

/// The result of [`Restic::readable_snapshots`].
#[derive(Debug, Clone, Default)]
pub struct Listing {
    /// The readable snapshots with the wanted tags, oldest first.
    pub snapshots: Vec<Listed>,
    /// The IDs of all snapshots that cannot be read, whose tags are therefore unknown.
    pub unreadable: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum IfUnreadable {
    Fail,
    Continue,
}

impl Restic {
    /// The snapshots that have any of these tags; all of them if there are no tags. Fails if any
    /// snapshot of the repository cannot be read.
    pub async fn snapshots(&self, tags: &[&str]) -> Result<Vec<Listed>> {
        Ok(self.list(tags, IfUnreadable::Fail).await?.snapshots)
    }

    /// Like [`Self::snapshots`], but names the unreadable ones instead of failing.
    pub async fn readable_snapshots(&self, tags: &[&str]) -> Result<Listing> {
        self.list(tags, IfUnreadable::Continue).await
    }

    /// Whether the repository has a snapshot whose ID begins with `id`. Fails if it has one that
    /// cannot be read.
    pub async fn has_snapshot(&self, id: &str) -> Result<bool> {
        Ok(!id.is_empty() && self.find(id, Timeouts::QUERY).await?.is_some())
    }

    /// The whole ID of a snapshot that is listed, and readable without the cache.
    pub(super) async fn find(&self, id: &str, timeouts: Timeouts) -> Result<Option<String>> {
        // restic looks only an abbreviated ID up in the list.
        let prefix = format!("{id:.32}");
        let arguments = ["snapshots", "--json", "--no-cache", &prefix];
        let exit = self.read(&arguments, timeouts).await?;
        let mut ids = printed(&exit)?.into_iter().map(|snapshot| snapshot.id);
        if let Some(found) = ids.find(|found| found.starts_with(id)) {
            return Ok(Some(found));
        }
        let listed = self.snapshot_ids(timeouts).await?;
        ensure!(
            !listed.iter().any(|listed| listed.starts_with(id)),
            "snapshot {id:.8} cannot be read: {}",
            exit.errors.cause()
        );
        Ok(None)
    }

    /// The names of the snapshots' files. This command does fail if the server does.
    pub(super) async fn snapshot_ids(&self, timeouts: Timeouts) -> Result<BTreeSet<String>> {
        let exit = self.read(&["list", "snapshots"], timeouts).await?;
        let output = exit.success()?;
        let is_id = |line: &&str| line.len() == 64 && line.bytes().all(|c| c.is_ascii_hexdigit());
        Ok(output.lines().filter(is_id).map(str::to_owned).collect())
    }

    async fn list(&self, tags: &[&str], if_unreadable: IfUnreadable) -> Result<Listing> {
        // restic reads every snapshot in any case, and a filter would hide which ones are missing.
        let exit = self.read(&["snapshots", "--json"], Timeouts::QUERY).await?;
        let mut listing = Listing {
            snapshots: printed(&exit)?,
            unreadable: Vec::new(),
        };
        if !exit.errors.is_empty() {
            self.complete(&mut listing, exit, if_unreadable).await?;
        }
        let is_wanted = |tag: &String| tags.contains(&tag.as_str());
        let snapshots = &mut listing.snapshots;
        snapshots.retain(|snapshot| tags.is_empty() || snapshot.tags.iter().any(is_wanted));
        snapshots.sort_by_key(|snapshot| snapshot.time);
        Ok(listing)
    }

    /// Accounts for every snapshot file after a run with warnings: it is read, deleted meanwhile,
    /// or unreadable.
    async fn complete(
        &self,
        listing: &mut Listing,
        mut exit: Exit,
        if_unreadable: IfUnreadable,
    ) -> Result<()> {
        let mut missing = self.snapshot_ids(Timeouts::QUERY).await?;
        for snapshot in &listing.snapshots {
            missing.remove(&snapshot.id);
        }
        let (mut asked_uncached, mut stops) = (BTreeSet::new(), 0);
        loop {
            let is_stopped = exit.stop.is_some();
            let is_unreadable = |id: &String| match is_stopped {
                true => exit.errors.mentions(&format!("<snapshot/{id:.8}")),
                false => asked_uncached.contains(id),
            };
            listing
                .unreadable
                .extend(missing.extract_if(.., is_unreadable));
            stops += usize::from(is_stopped);
            if if_unreadable == IfUnreadable::Fail && !listing.unreadable.is_empty() {
                bail!(describe(&listing.unreadable, &exit.errors.cause()));
            } else if missing.is_empty() {
                return Ok(());
            } else if stops >= MAX_STOPS {
                exit.check()?;
            }
            let asked = BTreeSet::from_iter(missing.iter().take(MAX_IDS).cloned());
            let mut arguments = vec!["snapshots", "--json"];
            // The damage may be in the cache, which restic 0.14 does not repair.
            arguments.extend((!is_stopped).then_some("--no-cache"));
            arguments.extend(asked.iter().map(String::as_str));
            exit = self.read(&arguments, Timeouts::QUERY).await?;
            for snapshot in printed(&exit)? {
                missing.remove(&snapshot.id);
                listing.snapshots.push(snapshot);
            }
            if !missing.is_disjoint(&asked) {
                let present = self.snapshot_ids(Timeouts::QUERY).await?;
                missing.retain(|id| present.contains(id));
            }
            asked_uncached = if is_stopped { BTreeSet::new() } else { asked };
        }
    }
}

/// The snapshots that restic has printed. Fails unless only single snapshots are at fault.
fn printed(exit: &Exit) -> Result<Vec<Listed>> {
    if exit.stop == Some(Stop::Retrying) && exit.errors.is_retrying_a_snapshot() {
        return Ok(Vec::new());
    }
    exit.check()?;
    ensure!(
        !exit.errors.mentions("could not load snapshots:"),
        "restic has failed: {}",
        exit.errors.cause()
    );
    parse_snapshots(&exit.output)
}

fn describe(unreadable: &[String], cause: &str) -> String {
    let named = unreadable.iter().take(MAX_NAMED);
    let mut ids = Vec::from_iter(named.map(|id| format!("{id:.8}"))).join(", ");
    if unreadable.len() > MAX_NAMED {
        ids = format!("{ids} and {} more", unreadable.len() - MAX_NAMED);
    }
    let plural = if unreadable.len() == 1 { "" } else { "s" };
    format!(
        "snapshot{plural} {ids} cannot be read ({cause}): check the repository's server and its \
         permissions, or restore another snapshot with --snapshot. If a file is damaged for good, \
         move it out of the repository's directory \"snapshots\""
    )
}
