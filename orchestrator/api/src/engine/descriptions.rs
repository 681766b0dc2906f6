//! The engine's part of `/info` and `/version`. Clients ask for these before requests about the
//! cluster, so a node answers with the engine's last description while the engine is down.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use orchd_daemon::Membership;
use serde_json::{Value, json};

use crate::engine::proxy;
use crate::engine::upstream::{DESCRIPTION_LIMIT, Upstream, UpstreamError};
use crate::wire::version::ApiVersion;

/// Time that the engine has to describe itself, if there is an earlier answer to fall back on.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(5);

/// The last answer for each path.
#[derive(Default)]
pub struct Descriptions(Mutex<BTreeMap<&'static str, Value>>);

impl Descriptions {
    fn last(&self) -> MutexGuard<'_, BTreeMap<&'static str, Value>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The engine's answer for `path`. In an outage, its last one or an empty object, with the error.
pub async fn get(
    upstream: &Upstream,
    descriptions: &Descriptions,
    membership: &Membership,
    version: Option<ApiVersion>,
    path: &'static str,
) -> Result<(Value, Option<UpstreamError>), UpstreamError> {
    let describe = async {
        let path = proxy::engine_path(upstream, version, path).await?;
        upstream.get_within(&path, DESCRIPTION_LIMIT).await
    };
    if matches!(membership, Membership::Inactive) {
        return Ok((describe.await?, None));
    }
    let limit = match descriptions.last().contains_key(path) {
        true => REFRESH_TIMEOUT,
        false => DESCRIPTION_LIMIT,
    };
    match upstream.optional(limit, describe).await.flatten() {
        Ok(description) => {
            descriptions.last().insert(path, description.clone());
            Ok((description, None))
        }
        Err(error) if error.is_outage() => {
            let last = descriptions.last().entry(path).or_insert(json!({})).clone();
            Ok((last, Some(error)))
        }
        Err(error) => Err(error),
    }
}
