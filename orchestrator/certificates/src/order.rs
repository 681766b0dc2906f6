//! Takes an ACME order from wherever it stands to its certificate.

use std::path::Path;
use std::time::{Duration, SystemTime};

use instant_acme::{
    Account, AuthorizationStatus, ChallengeStatus, ChallengeType, Error, Identifier, NewOrder,
    Order, OrderStatus, RetryPolicy,
};
use orch_core::networking::http::renewal::{Progress, Setback};
use orch_core::objects::Content;
use orch_core::objects::http::certificate::{self, Issuer, Leaf};
use orchd_trust::pki::web;

use crate::worker::{Failure, Worker};
use crate::{account, client, probe};

const POLLING: RetryPolicy = RetryPolicy::new()
    .backoff(1.5)
    .timeout(Duration::from_secs(120));
/// The hook waits until its record has reached all name servers of the zone.
const HOOK_TIMEOUT: Duration = Duration::from_secs(600);

/// Gets the next certificate.
pub async fn issue(worker: &Worker) -> Result<Leaf, Failure> {
    let account = {
        let _permit = worker.shared.sessions.acquire().await;
        account::open(worker).await?
    };
    let (_turn, found) = match worker.job.issuer == Issuer::Dns {
        true => (Some(worker.shared.dns_challenge.acquire().await), None),
        false => (
            None,
            Some(probe::await_name(worker, account.key_thumbprint()).await?),
        ),
    };
    let _permit = worker.shared.sessions.acquire().await;
    let mut failure = match complete(worker, &account).await {
        Ok(leaf) => return Ok(leaf),
        Err(failure) => failure,
    };
    if failure.lacks_account {
        account::forget(worker, &account).await?;
    }
    if let (Setback::Rejected { awaits_name }, Some(found)) = (&mut failure.setback, found) {
        *awaits_name = !found.reaches_proxy;
        failure.message = format!("{}; {}", found.description, failure.message);
    }
    Err(failure)
}

async fn complete(worker: &Worker, account: &Account) -> Result<Leaf, Failure> {
    let hook = (worker.job.issuer == Issuer::Dns)
        .then(|| dns_hook(worker))
        .transpose()?;
    let (mut order, key) = match worker.certificate()?.order.clone() {
        Some(stored) => (account.order(stored.url).await?, stored.key),
        None => begin(worker, account).await?,
    };
    let result = advance(worker, &mut order, hook, &key).await;
    if order.state().status == OrderStatus::Invalid {
        return Err(Failure::rejected(rejection(&mut order).await));
    }
    let file = [result?.as_bytes(), b"\n", &key.0].concat();
    // The order is kept: with a wrong clock, each new one would count toward the CA's limit.
    web::read(&file, &worker.job.name, SystemTime::now()).map_err(Failure::interrupted)
}

/// Places an order, and commits it with its key.
async fn begin(worker: &Worker, account: &Account) -> Result<(Order, Content), Failure> {
    let names = [Identifier::Dns(worker.job.name.to_string())];
    let mut order = None;
    // A renewal that names its predecessor is exempt from Let's Encrypt's limits.
    if let Some(previous) = account::identifier(worker) {
        let placed = account
            .new_order(&NewOrder::new(&names).replaces(previous))
            .await;
        order = match placed.map_err(Failure::from) {
            Err(failure) if matches!(failure.setback, Setback::RateLimited(_)) => {
                return Err(failure);
            }
            placed => placed.ok(),
        };
    }
    let order = match order {
        Some(order) => order,
        None => account.new_order(&NewOrder::new(&names)).await?,
    };
    let (url, key) = (order.url().to_owned(), web::key()?);
    worker
        .record(Progress::Ordered(certificate::Order {
            url,
            key: key.clone(),
        }))
        .await?;
    Ok((order, key))
}

/// Returns the chain.
async fn advance(
    worker: &Worker,
    order: &mut Order,
    hook: Option<&Path>,
    key: &Content,
) -> Result<String, Failure> {
    if order.state().status == OrderStatus::Pending {
        let mut record = hook.map(|hook| TxtRecord {
            hook,
            name: format!("_acme-challenge.{}.", worker.job.name.base()),
            value: None,
        });
        let validated = validate(order, record.as_mut()).await;
        if let Some(record) = record
            && let Err(failure) = record.run("cleanup").await
        {
            tracing::warn!(
                name = record.name,
                error = failure.message,
                "cannot remove a TXT record"
            );
        }
        validated?;
    }
    if order.state().status == OrderStatus::Ready {
        order
            .finalize_csr(&web::request(&worker.job.name, key)?)
            .await?;
    }
    Ok(order.poll_certificate(&POLLING).await?)
}

/// Has the CA check the order's only name, by the TXT `record` or else by HTTP.
async fn validate(order: &mut Order, record: Option<&mut TxtRecord<'_>>) -> Result<(), Failure> {
    let mut authorizations = order.authorizations();
    if let Some(mut authorization) = authorizations.next().await.transpose()?
        && authorization.status == AuthorizationStatus::Pending
    {
        let kind = if record.is_some() {
            ChallengeType::Dns01
        } else {
            ChallengeType::Http01
        };
        let missing =
            || Failure::rejected("the CA does not offer this challenge: use another issuer");
        let mut challenge = authorization.challenge(kind).ok_or_else(missing)?;
        if let Some(record) = record {
            record.value = Some(challenge.key_authorization().dns_value());
            record.run("present").await?;
        }
        if challenge.status == ChallengeStatus::Pending {
            // A refusal may only mean that the previous leader's request was first.
            if let Err(error) = challenge.set_ready().await
                && !matches!(&error, Error::Api(problem) if client::kind(problem) == "malformed")
            {
                return Err(error.into());
            }
        }
    }
    order.poll_ready(&POLLING).await?;
    Ok(())
}

/// Why an order is invalid. The reason is usually in its challenge.
async fn rejection(order: &mut Order) -> String {
    let mut problem = order.state().error.clone();
    if let Some(Ok(mut authorization)) = order.authorizations().next().await
        && let Ok(state) = authorization.refresh().await
    {
        problem = state
            .challenges
            .iter()
            .find_map(|challenge| challenge.error.clone())
            .or(problem);
    }
    problem
        .as_ref()
        .map_or_else(|| "the CA has ended the order".to_owned(), client::describe)
}

fn dns_hook(worker: &Worker) -> Result<&Path, Failure> {
    worker.shared.dns_hook.as_deref().ok_or_else(|| {
        let node = orchd_node::host::name();
        Failure::interrupted(format!(
            "the leader {node} has no DNS hook: start orchd with --dns-hook on every manager"
        ))
    })
}

/// The record of a DNS challenge. The hook's arguments are those of lego's `exec` provider.
struct TxtRecord<'a> {
    hook: &'a Path,
    name: String,
    /// `None` while there is no challenge.
    value: Option<String>,
}

impl TxtRecord<'_> {
    async fn run(&self, verb: &str) -> Result<(), Failure> {
        let Some(value) = &self.value else {
            return Ok(());
        };
        let arguments = [verb, &self.name, value];
        let result = orchd_node::hook::run(self.hook, &arguments, HOOK_TIMEOUT).await;
        result.map_err(|error| Failure::interrupted(format!("the DNS hook has failed: {error}")))
    }
}
