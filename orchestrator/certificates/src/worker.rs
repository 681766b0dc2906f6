//! What a job can use, and how it fails.

use std::path::PathBuf;
use std::sync::Arc;

use orch_core::base::refusal::ControlError;
use orch_core::networking::http::renewal::{self, Job, Progress, Setback};
use orch_core::objects::{Certificate, HttpSettings};
use orchd_cluster::manager::{ManagerHandle, WriteError};
use orchd_trust::pki::PkiError;
use tokio::sync::Semaphore;

/// What all jobs share.
pub struct Shared {
    pub manager: ManagerHandle,
    pub dns_hook: Option<PathBuf>,
    /// Limits the jobs that talk to the CA, which limits the rate of requests.
    pub sessions: Semaphore,
    /// Limits the requests for users' names. Each DNS query takes a thread.
    pub probes: Semaphore,
    /// One permit, so that only one job creates the account.
    pub registration: Semaphore,
    /// One permit: a name and its wildcard have the same TXT record.
    pub dns_challenge: Semaphore,
}

impl Shared {
    pub fn new(manager: ManagerHandle, dns_hook: Option<PathBuf>) -> Self {
        Self {
            manager,
            dns_hook,
            sessions: Semaphore::new(4),
            probes: Semaphore::new(16),
            registration: Semaphore::new(1),
            dns_challenge: Semaphore::new(1),
        }
    }
}

/// A job in progress.
pub struct Worker {
    pub shared: Arc<Shared>,
    pub job: Job,
}

impl Worker {
    pub fn certificate(&self) -> Result<Arc<Certificate>, Failure> {
        let found = self
            .shared
            .manager
            .state()
            .certificate(&self.job.name)
            .cloned();
        found.ok_or_else(|| Failure::interrupted("the certificate was removed"))
    }

    pub fn settings(&self) -> Result<HttpSettings, Failure> {
        let found = self.shared.manager.state().http().cloned();
        found.ok_or_else(|| Failure::interrupted("HTTP is not set up"))
    }

    /// Commits the job's progress. The job may be aborted as soon as that makes it obsolete.
    pub async fn record(&self, progress: Progress) -> Result<(), Failure> {
        let job = self.job.clone();
        if let Progress::Failed(_, error) = &progress {
            tracing::warn!(name = %job.name, error, "cannot get a certificate");
        } else if let Progress::Issued(leaf) = &progress {
            tracing::info!(name = %job.name, expires = leaf.not_after.to_utc_text(), "got a certificate");
        }
        Ok(self
            .shared
            .manager
            .write(move |tx| renewal::record(tx, &job, progress))
            .await?)
    }

    /// Commits a change of the settings.
    pub async fn change_settings<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut HttpSettings) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        let written = self.shared.manager.write(move |tx| {
            let mut settings = tx.http().cloned().ok_or(ControlError::OutOfSequence)?;
            let result = change(&mut settings);
            if tx.http() != Some(&settings) {
                tx.put(settings);
            }
            Ok(result)
        });
        Ok(written.await?)
    }
}

/// Why a job has failed.
#[derive(Debug)]
pub struct Failure {
    pub setback: Setback,
    pub message: String,
    /// Whether the CA does not know the account.
    pub lacks_account: bool,
}

impl Failure {
    pub fn new(setback: Setback, message: impl Into<String>) -> Self {
        Self {
            setback,
            message: message.into(),
            lacks_account: false,
        }
    }

    pub fn interrupted(message: impl Into<String>) -> Self {
        Self::new(Setback::Interrupted, message)
    }

    pub fn rejected(message: impl Into<String>) -> Self {
        Self::new(Setback::Rejected { awaits_name: false }, message)
    }
}

impl From<WriteError> for Failure {
    fn from(error: WriteError) -> Self {
        Self::interrupted(error.to_string())
    }
}

impl From<PkiError> for Failure {
    fn from(error: PkiError) -> Self {
        Self::interrupted(error.to_string())
    }
}
