//! The cluster's ACME account, and the CA's advice on renewals.

use std::time::{Duration, SystemTime};

use instant_acme::{Account, CertificateIdentifier, Error, ExternalAccountKey, NewAccount};
use orch_core::networking::http::renewal::{Progress, Setback};
use orch_core::objects::Content;
use orch_core::objects::http::settings::{AcmeAccount, AcmeSettings};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use crate::client;
use crate::worker::{Failure, Worker};

/// The time until the CA is asked for advice again, if it has not responded.
const ADVICE_RETRY: Duration = Duration::from_secs(3600);

/// Opens the account, after creating it if there is none.
pub async fn open(worker: &Worker) -> Result<Account, Failure> {
    let _permit = match worker.settings()?.account {
        Some(_) => None,
        None => Some(worker.shared.registration.acquire().await),
    };
    let settings = worker.settings()?;
    let acme = settings
        .acme
        .ok_or_else(|| Failure::interrupted("ACME is not set up"))?;
    let Some(stored) = settings.account else {
        if let Some(retired) = settings.retired_account {
            deactivate(&acme, retired).await?;
        }
        return register(worker, acme).await;
    };
    let key = stored.key.0.as_slice().into();
    let account = client::builder(&acme.roots)?
        .from_parts(stored.url, key, acme.directory.clone())
        .await?;
    if stored.email != acme.email {
        match account
            .update_contacts(&[&format!("mailto:{}", acme.email)])
            .await
        {
            Ok(()) => store(worker, acme, &account, stored.key).await?,
            Err(error) => tracing::warn!(%error, "cannot change the email of the ACME account"),
        }
    }
    Ok(account)
}

/// Whoever has an account's key could otherwise order for its validated names. A refusal usually
/// means that it is gone already, and must not prevent a new one.
async fn deactivate(acme: &AcmeSettings, retired: AcmeAccount) -> Result<(), Failure> {
    let key = retired.key.0.as_slice().into();
    let account = client::builder(&acme.roots)?
        .from_parts(retired.url, key, acme.directory.clone())
        .await?;
    let Err(failure) = account.deactivate().await.map_err(Failure::from) else {
        tracing::info!("deactivated the old ACME account");
        return Ok(());
    };
    if failure.lacks_account || matches!(failure.setback, Setback::Rejected { .. }) {
        tracing::warn!(
            error = failure.message,
            "cannot deactivate the old ACME account"
        );
        return Ok(());
    }
    Err(failure)
}

async fn register(worker: &Worker, acme: AcmeSettings) -> Result<Account, Failure> {
    let request = NewAccount {
        contact: &[&format!("mailto:{}", acme.email)],
        terms_of_service_agreed: true,
        only_return_existing: false,
    };
    let binding = acme
        .binding
        .as_ref()
        .map(|binding| ExternalAccountKey::new(binding.id.clone(), &binding.key.0));
    let created =
        client::builder(&acme.roots)?.create(&request, acme.directory.clone(), binding.as_ref());
    let (account, credentials) = created.await.map_err(|error| {
        let failure = Failure::from(error);
        let message = format!("cannot create the ACME account: {}", failure.message);
        // No validation has failed, so corrected settings need not wait for the name's limit.
        match matches!(failure.setback, Setback::Rejected { .. }) {
            true => Failure::interrupted(message),
            false => Failure::new(failure.setback, message),
        }
    })?;
    let key = Content(credentials.private_key().secret_pkcs8_der().to_vec());
    store(worker, acme, &account, key).await?;
    Ok(account)
}

async fn store(
    worker: &Worker,
    acme: AcmeSettings,
    account: &Account,
    key: Content,
) -> Result<(), Failure> {
    let stored = AcmeAccount {
        url: account.id().to_owned(),
        key,
        thumbprint: account.key_thumbprint().to_owned(),
        email: acme.email,
    };
    let changed = worker.change_settings(move |settings| {
        if settings
            .acme
            .as_ref()
            .is_some_and(|current| current.directory == acme.directory)
        {
            (settings.account, settings.retired_account) = (Some(stored), None);
        }
    });
    changed.await
}

/// Forgets an account that the CA does not know, unless another job has replaced it already.
pub async fn forget(worker: &Worker, account: &Account) -> Result<(), Failure> {
    let thumbprint = account.key_thumbprint().to_owned();
    let changed = worker.change_settings(move |settings| {
        settings
            .account
            .take_if(|stored| stored.thumbprint == thumbprint);
    });
    changed.await
}

/// The CA's identifier of the current certificate, if it has issued that.
pub fn identifier(worker: &Worker) -> Option<CertificateIdentifier<'static>> {
    let certificate = worker.certificate().ok()?;
    let issued = certificate
        .issued
        .as_ref()
        .filter(|issued| issued.source == worker.job.source)?;
    let leaf = CertificateDer::from_pem_slice(issued.leaf.pair.chain.as_bytes()).ok()?;
    CertificateIdentifier::try_from(&leaf).ok()
}

/// Asks for renewal information. A failure is no problem: the renewal has a time already.
pub async fn advice(worker: &Worker) -> Progress {
    let _permit = worker.shared.sessions.acquire().await;
    let Some(identifier) = identifier(worker) else {
        return Progress::NoAdvice;
    };
    let Ok(account) = open(worker).await else {
        return Progress::Advised(None, ADVICE_RETRY);
    };
    match account.renewal_info(&identifier).await {
        Ok((info, delay)) => {
            let window = info.suggested_window;
            let [start, end] = [window.start, window.end].map(|time| SystemTime::from(time).into());
            Progress::Advised(Some(start..end), delay)
        }
        Err(Error::Unsupported(_)) => Progress::NoAdvice,
        Err(_) => Progress::Advised(None, ADVICE_RETRY),
    }
}
