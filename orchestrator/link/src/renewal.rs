//! Renews a node's certificate in time, or replaces one that ended while its host was off.

use std::net::SocketAddr;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use orch_core::cluster::dispatch::Assignment;
use orch_core::cluster::trust::{self, Step, Trust};
use orchd_loops::round;
use orchd_trust::pki::credentials::Credentials;
use orchd_trust::pki::{PkiError, RootCertificate, signing};
use orchd_trust::seal::Seal;
use tokio::sync::watch;

use super::client::ManagerClient;
use super::{LocalManager, Manager, RpcError, replacement};

/// A certificate is renewed after this share of its lifetime, as Swarm does it, ...
const EARLIEST: f64 = 0.5;
/// ... or up to this one, at random, so that nodes that joined together do not ask at the same
/// time.
const LATEST: f64 = 0.8;
/// Pause after a failed attempt. With the shortest lifetime that a cluster can have, an hour, this
/// leaves at least ten attempts.
const RETRY: Duration = Duration::from_secs(60);
/// Pause before the next request for a certificate that the managers wait for.
const REQUIRED_RETRY: Duration = Duration::from_secs(1);
/// Pause before the next request for a certificate that replaces an invalid one.
const REPLACE_RETRY: Duration = Duration::from_secs(3);
/// Time that a manager without a valid certificate gives the others to answer, before it signs its
/// own.
const OTHERS: Duration = Duration::from_secs(5);
/// Time for the look-up of a manager's name. The other managers wait to be asked meanwhile.
const LOOK_UP: Duration = Duration::from_secs(1);
/// Interval for checking the clock: it may be set meanwhile, and timers do not follow it.
const LOOK: Duration = Duration::from_secs(10);

/// Why there is no new certificate.
#[derive(Debug, thiserror::Error)]
pub enum RenewalError {
    /// No manager signs one.
    #[error(transparent)]
    Refused(#[from] RpcError),
    /// This manager cannot sign its own yet: it does not know the swarm.
    #[error("this manager is starting")]
    Starting,
    /// The external authority does not sign a manager's own.
    #[error(
        "{0}. The managers' own certificates have expired, so the external CA refuses them. Let \
         the external CA accept requests without a client certificate until the managers have new \
         ones"
    )]
    Outside(PkiError),
    /// The certificate cannot be made or saved.
    #[error(transparent)]
    Unkept(#[from] PkiError),
}

/// When to renew a certificate. `chance` is from 0 to 1.
fn due(lifetime: &Range<SystemTime>, chance: f64) -> SystemTime {
    let life = lifetime
        .end
        .duration_since(lifetime.start)
        .unwrap_or_default();
    lifetime.start + life.mul_f64(EARLIEST + (LATEST - EARLIEST) * chance)
}

/// Waits for `moment`, or until the certificate is not valid: the clock may have been wrong.
async fn until(moment: SystemTime, credentials: &Credentials) {
    while let Ok(left) = moment.duration_since(SystemTime::now())
        && credentials.check_validity(SystemTime::now()).is_ok()
    {
        // A little longer, so that the moment has passed.
        tokio::time::sleep(left.min(LOOK) + Duration::from_millis(1)).await;
    }
}

/// The one owner of a node's credentials.
pub struct Renewer {
    /// Calls to the managers.
    pub client: ManagerClient,
    /// The node's credentials. Other parts of orchd get the latest from here.
    pub credentials: watch::Sender<Arc<Credentials>>,
    /// Folder in which the credentials are saved.
    pub dir: PathBuf,
    /// Seals the credentials there.
    pub seal: Seal,
    /// The node's assignments, which have its role and the authorities to trust.
    pub assignments: watch::Receiver<Option<Assignment>>,
    /// Managers to ask before there is an assignment, as `host:port`.
    pub managers: Vec<String>,
    /// The manager on this host, if there is one.
    pub local: LocalManager,
    /// Why this node has no valid certificate.
    pub fault: watch::Sender<Option<String>>,
}

impl Renewer {
    /// Renews the certificate whenever it is due, and whenever the node gets another role or the
    /// cluster another authority. Only returns with a permanent error.
    pub async fn run(self) -> Result<(), PkiError> {
        loop {
            let lifetime = self.credentials.borrow().lifetime()?;
            let due = due(&lifetime, rand::random());
            while !self.keep_up(due).await? {}
        }
    }

    /// Waits for the next step, and takes it. Returns whether there is a new certificate.
    async fn keep_up(&self, due: SystemTime) -> Result<bool, PkiError> {
        let known = Arc::clone(&self.credentials.borrow());
        let (step, retry) = tokio::select! {
            () = until(due, &known) => (Step::Renew, RETRY),
            step = self.required_step() => (step?, REQUIRED_RETRY),
        };
        if step == Step::Trust {
            if let Err(error) = self.trust_assigned_roots().await {
                // Such as a full disk.
                tracing::warn!(%error, "cannot trust the new CA yet; will retry");
                tokio::time::sleep(RETRY).await;
            }
            return Ok(false);
        }
        if let Err(ended) = known.check_validity(SystemTime::now()) {
            return Ok(round(self.replace(&known, &ended)).await);
        }
        let renewed = self.renew().await;
        if let Err(error) = &renewed {
            tracing::warn!(%error, "cannot renew the certificate yet; will retry");
            tokio::time::sleep(retry).await;
        } else if let Some((Step::Renew, _)) = self.next_step()? {
            // The certificate is newer than the assignment: wait for the next one.
            tokio::time::sleep(REQUIRED_RETRY).await;
        }
        Ok(renewed.is_ok())
    }

    /// Waits until the assignment requires a step, and then a random time, so that nodes take
    /// turns.
    async fn required_step(&self) -> Result<Step, PkiError> {
        let mut assignments = self.assignments.clone();
        loop {
            assignments.borrow_and_update();
            if let Some((step, spread)) = self.next_step()? {
                tokio::time::sleep(spread.mul_f64(rand::random())).await;
                return Ok(step);
            }
            if assignments.changed().await.is_err() {
                // There will be no more assignments: the node is stopping.
                std::future::pending().await
            }
        }
    }

    /// The step that the latest assignment requires, and the time over which the nodes spread it.
    fn next_step(&self) -> Result<Option<(Step, Duration)>, PkiError> {
        let credentials = self.credentials.borrow();
        let assignment = self.assignments.borrow();
        let Some(assignment) = assignment.as_ref() else {
            return Ok(None);
        };
        if assignment.role != credentials.identity().role {
            return Ok(Some((Step::Renew, Duration::ZERO)));
        }
        let Some(Trust { roots, spread }) = &assignment.trust else {
            return Ok(None);
        };
        let roots = roots.iter().map(|pem| RootCertificate::from_pem(pem));
        let fingerprints = roots.map(|root| Ok(root?.digest().to_string()));
        let fingerprints: Vec<_> = fingerprints.collect::<Result<_, PkiError>>()?;
        let next = trust::next(credentials.tls_info(), &fingerprints);
        Ok(next.map(|step| (step, *spread)))
    }

    /// Trusts the roots of the latest assignment and no others.
    async fn trust_assigned_roots(&self) -> Result<(), PkiError> {
        // The assignment may have changed meanwhile.
        let Some((Step::Trust, _)) = self.next_step()? else {
            return Ok(());
        };
        let assignment = self.assignments.borrow().clone();
        let roots = assignment
            .and_then(|assignment| assignment.trust)
            .map(|trust| trust.roots);
        let roots = roots.unwrap_or_default();
        let roots = roots.iter().map(|pem| RootCertificate::from_pem(pem));
        let roots = roots.collect::<Result<_, _>>()?;
        let trusting = self.credentials.borrow().trusting(roots)?;
        self.use_from_now_on(trusting)?;
        tracing::info!("this node now trusts a new CA");
        self.report().await;
        Ok(())
    }

    /// Gets a new certificate.
    async fn renew(&self) -> Result<(), RenewalError> {
        let old = Arc::clone(&self.credentials.borrow());
        let renewed = round(self.client.renew(&old)).await?;
        let role = renewed.identity().role;
        let tls_changed = renewed.tls_info() != old.tls_info();
        self.use_from_now_on(renewed)?;
        tracing::info!(?role, "the certificate was renewed");
        if tls_changed {
            self.report().await;
        }
        Ok(())
    }

    /// Gets a certificate that replaces an invalid one. Returns whether there is one.
    async fn replace(&self, old: &Credentials, ended: &PkiError) -> bool {
        let replaced = async {
            let credentials = self.replacement(old).await?;
            let now = SystemTime::now();
            credentials.check_validity(now)?;
            // By a clock that is behind, a good certificate is not valid yet: it stays on the disk.
            if now < old.lifetime()?.start {
                self.credentials.send_replace(Arc::new(credentials));
                return Ok(());
            }
            self.use_from_now_on(credentials)
                .map_err(RenewalError::from)
        };
        let fault = replaced.await.err().map(|error| {
            format!(
                "{ended}. This node has not received a new certificate yet, and keeps trying: \
                 {error}"
            )
        });
        let failed = fault.is_some();
        let is_new = self.fault.send_if_modified(|known| {
            let is_new = *known != fault;
            known.clone_from(&fault);
            is_new
        });
        match fault {
            Some(reason) if is_new => tracing::warn!(reason, "no valid certificate"),
            Some(_) => {}
            None => tracing::info!("replaced a certificate that was no longer valid"),
        }
        if failed {
            tokio::time::sleep(REPLACE_RETRY).await;
        }
        !failed
    }

    /// A manager has the authority's key. But the others know whether it was removed or demoted
    /// meanwhile, so it signs its own certificate only if none of them decides.
    async fn replacement(&self, old: &Credentials) -> Result<Credentials, RenewalError> {
        if let Ok(saved) = Credentials::load(&self.dir, &self.seal)
            && saved.check_validity(SystemTime::now()).is_ok()
        {
            return Ok(saved);
        }
        let managers = self.known_managers().await;
        let local = self.local.borrow().clone();
        let asked = replacement::request(old, &managers);
        let Some(manager) = local else {
            return Ok(asked.await?);
        };
        match tokio::time::timeout(OTHERS, asked).await {
            Ok(Ok(credentials)) => Ok(credentials),
            Ok(Err(refused)) if replacement::is_final(&refused) => Err(refused.into()),
            Ok(Err(_)) | Err(_) => sign_own(old, &*manager).await,
        }
    }

    async fn known_managers(&self) -> Vec<SocketAddr> {
        let assignment = self.assignments.borrow().clone();
        let latest = assignment
            .iter()
            .flat_map(|assignment| assignment.managers.values().copied());
        let mut known: Vec<SocketAddr> = latest.collect();
        let found = join_all(self.managers.iter().map(|manager| look_up(manager)));
        known.extend(found.await.into_iter().flatten());
        known
    }

    fn use_from_now_on(&self, credentials: Credentials) -> Result<(), PkiError> {
        // Not on another thread: that would continue after the node has left, and write files that
        // were removed.
        credentials.save(&self.dir, &self.seal)?;
        self.credentials.send_replace(Arc::new(credentials));
        Ok(())
    }

    /// Reports which authorities this node trusts, until a manager has taken the report. A new
    /// authority does not take over before.
    async fn report(&self) {
        let latest = self.credentials.borrow().tls_info().clone();
        while let Err(error) = self.client.report_tls(&latest).await {
            tracing::debug!(%error, "the managers do not know yet whom this node trusts");
            tokio::time::sleep(REQUIRED_RETRY).await;
        }
    }
}

/// The addresses of a manager, given as `host:port`. None if its name is not found now.
async fn look_up(manager: &str) -> Vec<SocketAddr> {
    match tokio::time::timeout(LOOK_UP, tokio::net::lookup_host(manager)).await {
        Ok(Ok(found)) => found.collect(),
        Ok(Err(_)) | Err(_) => Vec::new(),
    }
}

/// Signs a manager's certificate with the key of the swarm's authority.
async fn sign_own(old: &Credentials, manager: &dyn Manager) -> Result<Credentials, RenewalError> {
    let state = manager.state();
    let cluster = state.cluster().ok_or(RenewalError::Starting)?;
    let issued = signing::sign(cluster, &old.request()?, old.identity(), None).await;
    let issued = issued.map_err(|error| {
        if matches!(error, PkiError::External(_)) {
            RenewalError::Outside(error)
        } else {
            error.into()
        }
    })?;
    Ok(old.with(issued)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_renewed_after_50_to_80_percent_of_its_lifetime() {
        let start = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000);
        let lifetime = start..start + Duration::from_secs(1000);
        let after = |chance| {
            due(&lifetime, chance)
                .duration_since(start)
                .unwrap()
                .as_secs()
        };
        assert_eq!((after(0.0), after(0.5), after(1.0)), (500, 650, 800));
        // If the clock was wrong at signing, the lifetime still does not get negative.
        assert_eq!(due(&(start..start - RETRY), 0.7), start);
    }
}
