//! Deletes old snapshots after backups, and checks each repository once a day.
//!
//! That needs the repository's exclusive lock, which any backup denies, and can take hours. It is
//! therefore no part of the operation, and holds up no move. If orchd restarts, the next backup
//! asks again. Only the prune takes long, so that is done about once a day. Restores go first:
//! retention waits for those that it could disturb, and is interrupted by them.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result};
use orch_core::base::ids::ClusterId;
use orch_core::cluster::dispatch::Assignment;
use orch_core::objects::Repository;
use orch_core::objects::operation::VolumeReport;
use orch_core::objects::repository::Location;
use orch_core::volumes::snapshots::{Catalog, Retention};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::restic::{Failure, LOCK_TIMEOUT, Restic, UnusedData};
use crate::volumes::Volumes;

const FIRST_RETRY: Duration = Duration::from_secs(3);
const MAX_RETRY: Duration = Duration::from_secs(50);
/// How long a request waits for the lock. It is reported as failed after [`LOCK_TIMEOUT`].
const MAX_WAIT: Duration = Duration::from_secs(24 * 3600);
/// Less than a day, so that each daily backup prunes.
const PRUNE_INTERVAL: Duration = Duration::from_secs(20 * 3600);
/// The report is given up if there is no leader, because the next backup makes another one.
const REPORT_ATTEMPTS: usize = 5;
const REPORT_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The snapshots that one writer has in one repository.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Target {
    pub repository: Repository,
    pub writer: ClusterId,
}

#[derive(Clone)]
struct Request {
    target: Target,
    retention: Retention,
    made_at: Instant,
    /// When to report that the lock is still not free; `None` once that is done.
    overdue_at: Option<Instant>,
}

/// The volumes whose old snapshots are yet to be deleted.
#[derive(Default)]
pub(crate) struct Queue {
    by_volume: Mutex<BTreeMap<String, Request>>,
    added: Notify,
    /// When this process last pruned each repository.
    pruned_at: Mutex<BTreeMap<Location, Instant>>,
    /// When it last found each one intact.
    checked_at: tokio::sync::Mutex<BTreeMap<Location, Instant>>,
}

impl Queue {
    /// Replaces a volume's request.
    pub(crate) fn request(&self, volume: &str, target: &Target, retention: Retention) {
        let (mut requests, now) = (self.requests(), Instant::now());
        let earlier = requests.remove(volume);
        let request = Request {
            target: target.clone(),
            retention,
            made_at: now,
            overdue_at: earlier.map_or(Some(now + LOCK_TIMEOUT), |earlier| earlier.overdue_at),
        };
        requests.insert(volume.to_owned(), request);
        self.added.notify_one();
    }

    /// Drops a volume's request for this repository.
    pub(crate) fn withdraw(&self, volume: &str, target: &Target) {
        (self.requests()).retain(|name, request| name != volume || request.target != *target);
    }

    fn requests(&self) -> MutexGuard<'_, BTreeMap<String, Request>> {
        let requests = self.by_volume.lock();
        requests.unwrap_or_else(PoisonError::into_inner)
    }

    fn pruned_at(&self) -> MutexGuard<'_, BTreeMap<Location, Instant>> {
        (self.pruned_at.lock()).unwrap_or_else(PoisonError::into_inner)
    }

    fn unused_data(&self, location: &Location, now: Instant) -> UnusedData {
        match self.pruned_at().get(location) {
            Some(last) if now < *last + PRUNE_INTERVAL => UnusedData::Leave,
            Some(_) | None => UnusedData::Prune,
        }
    }

    fn targets(&self) -> Vec<Target> {
        let mut targets = Vec::new();
        for request in self.requests().values() {
            if !targets.contains(&request.target) {
                targets.push(request.target.clone());
            }
        }
        targets
    }

    fn waiting(&self, target: &Target) -> BTreeMap<String, Retention> {
        let requests = self.requests();
        let own = requests.iter().filter(|(_, own)| own.target == *target);
        own.map(|(volume, request)| (volume.clone(), request.retention.clone()))
            .collect()
    }

    /// Ends a request, unless a later backup has renewed it.
    fn finish(&self, volume: &str, began: Instant) {
        (self.requests()).retain(|name, request| name != volume || request.made_at > began);
    }

    /// Keeps a request for another attempt. Returns whether it is time to report its wait.
    fn postpone(&self, volume: &str, now: Instant) -> bool {
        let mut requests = self.requests();
        let Some(request) = requests.get_mut(volume) else {
            return false;
        };
        let is_overdue = request.overdue_at.take_if(|time| *time <= now).is_some();
        if now > request.made_at + MAX_WAIT {
            requests.remove(volume);
        }
        is_overdue
    }
}

impl Volumes {
    /// Never ends.
    pub(crate) async fn apply_retention(&self) {
        let mut delay = FIRST_RETRY;
        loop {
            let assignment = self.assignment();
            // Without its record, nothing says which of a volume's snapshots are needed.
            (self.retention.requests()).retain(|name, _| assignment.volumes.contains_key(name));
            for target in self.retention.targets() {
                self.serve_requests(&target).await;
            }
            let added = self.retention.added.notified();
            if self.retention.targets().is_empty() {
                added.await;
                delay = FIRST_RETRY;
            } else if timeout(delay, added).await.is_err() {
                delay = MAX_RETRY.min(delay * 2);
            } else {
                delay = FIRST_RETRY;
            }
        }
    }

    async fn serve_requests(&self, target: &Target) {
        // A backup makes its request just before the leader records it.
        let asked = self.retention.waiting(target);
        let recorded = self.until(|next| {
            asked
                .values()
                .all(|retention| !next.operations.contains_key(&retention.operation))
        });
        timeout(FIRST_RETRY, recorded).await.ok();
        let _job = self.jobs.backups.acquire().await;
        let (began, mut due) = (Instant::now(), self.retention.waiting(target));
        let location = target.repository.location();
        let unused = self.retention.unused_data(&location, began);
        let pruned = (unused == UnusedData::Prune).then_some(location);
        let may_delete = |assignment: &Assignment, name: &str, retention: &Retention| {
            let record = assignment.volumes.get(name);
            record.is_some_and(|record| retention.is_due(record))
                && !assignment.retention_disturbs_restore(&self.node, name, pruned)
        };
        // The next checkpoint does not interrupt it, or a short schedule would never let it end.
        due.retain(|name, retention| {
            let assignment = self.assignment();
            let mut record = assignment.volumes.get(name).into_iter();
            may_delete(&assignment, name, retention)
                && record.all(|it| it.backups.checkpoint.is_none())
        });
        if due.is_empty() {
            return;
        }
        let mut permitted = due.clone();
        permitted.retain(|name, _| self.has_lease(name));
        let deleting = self.delete_expired(target, &permitted, unused);
        let interrupted = self.until(|next| {
            permitted
                .iter()
                .any(|(name, retention)| !may_delete(next, name, retention))
        });
        let error = tokio::select! {
            biased;
            () = interrupted => return,
            result = self.under_lease(permitted.keys().collect(), deleting) => result.err(),
        };
        let failure = error.as_ref().and_then(|error| error.downcast_ref());
        let is_locked = matches!(failure, Some(Failure::Locked(_)));
        let error = error.map(|error| format!("{error:#}"));
        let mut reports = Vec::new();
        for name in due.into_keys() {
            if !is_locked {
                self.retention.finish(&name, began);
            } else if !self.retention.postpone(&name, Instant::now()) {
                continue;
            }
            if let Some(error) = &error {
                tracing::warn!(volume = name, error, "cannot remove old snapshots");
            }
            let error = error.clone();
            reports.push(VolumeReport::Retention { name, error });
        }
        for _ in 0..REPORT_ATTEMPTS {
            if reports.is_empty() || self.client.report_storage(&reports).await.is_ok() {
                return;
            }
            sleep(REPORT_RETRY_DELAY).await;
        }
    }

    /// A damaged repository is checked after each backup, and nothing is deleted from it.
    async fn check_daily(&self, restic: &Restic, location: Location) -> Result<()> {
        let (mut checked_at, now) = (self.retention.checked_at.lock().await, Instant::now());
        if checked_at
            .get(&location)
            .is_some_and(|at| now < *at + PRUNE_INTERVAL)
        {
            return Ok(());
        }
        // Another node may have written or pruned during the first attempt.
        if restic.check().await.is_err() {
            let advice = "the repository fails its check, so backups may not be restorable: run \
                          \"restic check\", and follow its advice";
            restic.check().await.context(advice)?;
        }
        checked_at.insert(location, now);
        Ok(())
    }

    async fn delete_expired(
        &self,
        target: &Target,
        due: &BTreeMap<String, Retention>,
        unused: UnusedData,
    ) -> Result<()> {
        let restic = Restic::new(&self.options, target.repository.clone()).await?;
        self.check_daily(&restic, target.repository.location())
            .await?;
        let catalog = Catalog::new(&restic.snapshots(&[]).await?, Vec::new());
        let (assignment, mut doomed) = (self.assignment(), Vec::new());
        for (name, retention) in due {
            if let Some(record) = assignment.volumes.get(name) {
                doomed.extend(retention.expired(&catalog, &target.writer, record));
            }
        }
        let expired = catalog.with_receipts(&doomed);
        let (location, now) = (target.repository.location(), Instant::now());
        restic.forget(&expired, unused, Duration::ZERO).await?;
        if unused == UnusedData::Prune && !expired.is_empty() {
            self.retention.pruned_at().insert(location, now);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use orch_core::base::ids::CopyId;
    use orch_core::volumes::snapshots::Rules;

    use super::*;

    #[test]
    fn each_repository_is_pruned_once_a_day() {
        let [pruned, other] = ["/a", "/b"].map(|path| {
            let secret = format!("RESTIC_REPOSITORY={path}\nRESTIC_PASSWORD=p");
            Repository::parse(secret.as_bytes()).unwrap().location()
        });
        let (queue, now) = (Queue::default(), Instant::now());
        queue.pruned_at().insert(pruned, now);
        let after = |hours: u64| now + Duration::from_secs(hours * 3600);
        assert_eq!(queue.unused_data(&pruned, after(12)), UnusedData::Leave);
        assert_eq!(queue.unused_data(&pruned, after(23)), UnusedData::Prune);
        assert_eq!(queue.unused_data(&other, now), UnusedData::Prune);
    }

    #[test]
    fn request_outlasts_a_lock_and_its_wait_is_reported_once() {
        let target = Target {
            repository: Repository::parse(b"RESTIC_REPOSITORY=/r\nRESTIC_PASSWORD=p").unwrap(),
            writer: ClusterId::from_random(1),
        };
        let (queue, rules) = (Queue::default(), Rules::from([("last".to_owned(), 1)]));
        let with = |rules: &Rules| Retention {
            checkpoint_rules: None,
            operation: CopyId::from_random(1),
            rules: rules.clone(),
            latest: "0123abcd".to_owned(),
            now: Default::default(),
        };
        let before = Instant::now() - Duration::from_millis(1);
        for name in ["big", "small", "unruled"] {
            queue.request(name, &target, with(&rules));
        }
        queue.withdraw("unruled", &target);
        let (now, waiting) = (Instant::now(), || {
            Vec::from_iter(queue.waiting(&target).into_keys())
        });
        assert!(!queue.postpone("small", now));
        queue.request("small", &target, with(&rules));
        assert!(queue.postpone("small", now + LOCK_TIMEOUT));
        assert!(!queue.postpone("small", now + LOCK_TIMEOUT));
        queue.finish("big", before);
        assert_eq!(waiting(), ["big", "small"]);
        queue.finish("big", now);
        queue.postpone("small", now + MAX_WAIT * 2);
        assert!(waiting().is_empty());
    }
}
