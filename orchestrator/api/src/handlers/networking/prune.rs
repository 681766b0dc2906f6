//! Removes unused networks, of this host and of the cluster, and adapts prunes of volumes and of
//! the build cache to old engines.

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::Request;
use orch_core::base::time::Timestamp;
use orch_core::control::{Command, is_lent};
use orch_core::objects::Labels;
use orchd_cluster::manager::now;
use orchd_cluster::rpc::control::{Control, Freshness};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::access::caller::Caller;
use crate::context::Api;
use crate::engine::engine_networks::{REACHING, is_engines_own, until_engine_has};
use crate::engine::proxy;
use crate::engine::upstream::{Upstream, UpstreamError};
use crate::error::ApiError;
use crate::handlers::networking::networks::{RETURNING, is_borrowed_here};
use crate::wire::extract::{self, Params};
use crate::wire::filters::Filters;
use crate::wire::version::ClientVersion;

/// The filter for objects that do not have a label.
const NOT_LABELLED: &str = "label!";

/// Which unused objects are removed.
struct Prunable {
    filters: Filters,
    /// Objects that were created later stay.
    until: Option<Timestamp>,
    /// Whether volumes are removed that a user has named.
    with_names: bool,
}

/// `POST /networks/prune`. Tries to remove every network. The engine and the cluster refuse to
/// remove those in use.
pub async fn networks(
    State(api): State<Api>,
    caller: Caller,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    let prunable = Prunable::parse(params.text("filters"), now())?;
    let mut deleted = prune_engine(&api.upstream, &prunable).await?;
    if let Ok(manager) = api.manager() {
        deleted.extend(prune_cluster(&api.upstream, &caller, &manager, &prunable).await);
    }
    Ok(Json(json!({ "NetworksDeleted": deleted })))
}

/// `POST /volumes/prune`. An engine before API 1.42 removes all unused volumes. Clients that know
/// that version mean only those without a name, unless they set `all`. Tracked volumes always stay.
pub async fn volumes(
    State(api): State<Api>,
    client: ClientVersion,
    params: Params,
    request: Request<Body>,
) -> Result<Response, ApiError> {
    const ANONYMOUS_ONLY: u16 = 42;
    let guarded = match api.daemon.volumes() {
        Some(volumes) => volumes.guarded().await?,
        None => Default::default(),
    };
    let is_old_client = client.is_before(ANONYMOUS_ONLY);
    if guarded.is_empty() && (is_old_client || !api.upstream.is_before(ANONYMOUS_ONLY).await?) {
        return proxy::forward(&api.upstream, request).await;
    }
    let filters = Filters::parse(params.text("filters"), &["all", "label", NOT_LABELLED])?;
    let prunable = Prunable {
        with_names: is_old_client || filters.flag("all")?.unwrap_or_default(),
        filters,
        until: None,
    };
    let used = api.upstream.get("/system/df").await?;
    let (mut deleted, mut reclaimed) = (Vec::new(), 0);
    for volume in used["Volumes"].as_array().into_iter().flatten() {
        let name = volume["Name"].as_str().unwrap_or_default();
        if !prunable.includes_volume(volume) || guarded.contains(name) {
            continue;
        }
        let path = format!("/volumes/{}", utf8_percent_encode(name, NON_ALPHANUMERIC));
        match api.upstream.delete(&path).await {
            Ok(()) => {
                deleted.push(name);
                reclaimed += volume["UsageData"]["Size"].as_u64().unwrap_or_default();
            }
            Err(error) => tracing::debug!(volume = name, %error, "it stays"),
        }
    }
    let answer = json!({ "VolumesDeleted": deleted, "SpaceReclaimed": reclaimed });
    Ok(Json(answer).into_response())
}

/// `POST /build/prune`. Engines before API 1.48 have another name for the size of what is to stay,
/// and would remove the whole cache.
pub async fn build_cache(
    State(api): State<Api>,
    params: Params,
    mut request: Request<Body>,
) -> Result<Response, ApiError> {
    const RESERVED_SPACE: u16 = 48;
    let limits = ["reserved-space", "max-used-space", "min-free-space"];
    let given = limits.iter().find(|name| !params.text(name).is_empty());
    if let Some(given) = given
        && api.upstream.is_before(RESERVED_SPACE).await?
    {
        if *given != "reserved-space" {
            return Err(ApiError::bad_request(format!(
                "this host's engine does not support {given}: use reserved-space, or install \
                 Docker Engine 28 or newer"
            )));
        }
        let query = params.with("keep-storage", params.text(given));
        let path = format!("{}?{query}", request.uri().path());
        *request.uri_mut() = path
            .parse()
            .map_err(|error| ApiError::bad_request(format!("invalid query: {error}")))?;
    }
    proxy::forward(&api.upstream, request).await
}

/// Removes the engine's unused networks, but not those that stand for networks of the cluster.
async fn prune_engine(
    engine: &Upstream,
    prunable: &Prunable,
) -> Result<Vec<String>, UpstreamError> {
    /// `{"type": ["custom"]}`: excludes networks that every engine creates by itself.
    const OWN: &str = "/networks?filters=%7B%22type%22%3A%5B%22custom%22%5D%7D";
    let listed = engine.get(OWN).await?;
    let mut deleted = Vec::new();
    for network in listed.as_array().into_iter().flatten() {
        let Some((id, name)) = network["Id"].as_str().zip(network["Name"].as_str()) else {
            continue;
        };
        let created = network["Created"].as_str().unwrap_or_default();
        // A network without a readable time counts as new.
        let created = created.parse::<jiff::Timestamp>().ok().and_then(timestamp);
        let labels = Labels::deserialize(&network["Labels"]).unwrap_or_default();
        if !is_engines_own(network) || !prunable.includes(&labels, created.unwrap_or_else(now)) {
            continue;
        }
        match engine.delete(&format!("/networks/{id}")).await {
            Ok(()) => deleted.push(name.to_owned()),
            Err(error) => tracing::debug!(network = name, %error, "it stays"),
        }
    }
    Ok(deleted)
}

/// Removes the cluster's unused networks, except the one for published ports, which users can only
/// remove by its name. Containers that were removed just before may be on one for another moment.
async fn prune_cluster(
    engine: &Upstream,
    caller: &Caller,
    manager: &Control,
    prunable: &Prunable,
) -> Vec<String> {
    if manager.catch_up().await != Freshness::Current {
        return Vec::new();
    }
    let mut states = manager.manager().watch();
    let state = manager.manager().state();
    let networks = state.networks().filter(|network| {
        !network.spec.ingress && prunable.includes(&network.spec.labels, network.meta.created_at)
    });
    let networks: Vec<_> = networks.collect();
    let mut lent = Vec::new();
    for network in &networks {
        let is_lent = is_lent(&state, &network.id);
        if is_lent && !is_borrowed_here(engine, &state, network).await {
            lent.push(&network.id);
        }
    }
    let returned = states.wait_for(|now| !lent.iter().any(|id| is_lent(now, id)));
    if tokio::time::timeout(RETURNING, returned).await.is_err() {
        tracing::debug!("containers elsewhere are on networks that no service uses");
    }
    let mut deleted = Vec::new();
    for network in networks {
        let name = &network.spec.name;
        let remove = Command::RemoveNetwork(network.id.clone());
        match caller.run(manager, remove).await {
            Ok(_) => {
                until_engine_has(engine, network, false, REACHING).await;
                deleted.push(name.clone());
            }
            Err(error) => tracing::debug!(network = name, %error, "it stays"),
        }
    }
    deleted
}

impl Prunable {
    fn parse(filters: &str, now: Timestamp) -> Result<Self, ApiError> {
        let filters = Filters::parse(filters, &["until", "label", NOT_LABELLED])?;
        let until = match filters.values("until") {
            [] => None,
            [text] => Some(moment(text, now).ok_or_else(|| {
                let expected =
                    "expected a timestamp such as 2026-01-31T12:00:00, or a duration such as 24h";
                ApiError::bad_request(format!("invalid filter 'until={text}': {expected}"))
            })?),
            [..] => {
                let reason = "more than one until filter specified";
                return Err(ApiError::bad_request(reason));
            }
        };
        Ok(Self {
            filters,
            until,
            with_names: false,
        })
    }

    /// Whether to remove a volume, given as `/system/df` shows it.
    fn includes_volume(&self, volume: &Value) -> bool {
        /// Number of hexadecimal digits in the names that engines give to volumes.
        const DIGITS: usize = 64;
        let name = volume["Name"].as_str().unwrap_or_default();
        let is_anonymous = name.len() == DIGITS && name.bytes().all(|b| b.is_ascii_hexdigit());
        let labels = Labels::deserialize(&volume["Labels"]).unwrap_or_default();
        volume["UsageData"]["RefCount"] == 0
            && (is_anonymous || self.with_names)
            && self.includes(&labels, Timestamp::from_nanos(0))
    }

    fn includes(&self, labels: &Labels, created: Timestamp) -> bool {
        let spared = !self.filters.values(NOT_LABELLED).is_empty()
            && self.filters.labels(NOT_LABELLED, labels);
        !spared
            && self.filters.labels("label", labels)
            && self.until.is_none_or(|until| created <= until)
    }
}

/// A time as Docker's clients write it: seconds since 1970, a date with or without a zone, or how
/// long before `now` it was.
fn moment(text: &str, now: Timestamp) -> Option<Timestamp> {
    if let Some(nanos) = extract::moment(text) {
        return Some(Timestamp::from_nanos(nanos));
    }
    // Released versions also accept ISO 8601 durations such as `PT1H` here.
    let iso = || text.parse::<jiff::SignedDuration>().ok()?.try_into().ok();
    if let Some(ago) = orch_units::parse_duration(text).or_else(iso) {
        return Some(now.before(ago));
    }
    let at = text.parse::<jiff::Timestamp>().or_else(|_| {
        let local = text.parse::<jiff::civil::DateTime>()?;
        Ok::<_, jiff::Error>(
            local
                .to_zoned_datetime(jiff::tz::TimeZone::system())?
                .timestamp(),
        )
    });
    timestamp(at.ok()?)
}

/// The same moment, if it is not before 1970.
fn timestamp(at: jiff::Timestamp) -> Option<Timestamp> {
    let nanos = u64::try_from(at.as_nanosecond());
    nanos.ok().map(Timestamp::from_nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prune_keeps_named_volumes_unless_all_are_requested() {
        let prunable = |with_names| Prunable {
            filters: Filters::parse(r#"{"label":["a"]}"#, &["label"]).unwrap(),
            until: None,
            with_names,
        };
        let volume = |name: &str, users: i32, label: &str| json!({ "Name": name, "Labels": { label: "" }, "UsageData": { "RefCount": users } });
        let nameless = "0123456789abcdef".repeat(4);
        for (volume, goes, goes_with_all) in [
            (volume(&nameless, 0, "a"), true, true),
            (volume(&nameless, 1, "a"), false, false),
            (volume(&nameless, 0, "b"), false, false),
            (volume("data", 0, "a"), false, true),
            (volume("data", -1, "a"), false, false),
        ] {
            assert_eq!(prunable(false).includes_volume(&volume), goes, "{volume}");
            assert_eq!(
                prunable(true).includes_volume(&volume),
                goes_with_all,
                "{volume}"
            );
        }
    }

    #[test]
    fn prune_filters_select_objects_as_in_docker() {
        const HOUR: u64 = 3600 * 1_000_000_000;
        let labels = Labels::from([("a".to_owned(), "1".to_owned())]);
        let (created, now) = (
            Timestamp::from_nanos(2 * HOUR),
            Timestamp::from_nanos(3 * HOUR),
        );
        let cases = [
            ("", true),
            (r#"{"label":["a"]}"#, true),
            (r#"{"label":["b"]}"#, false),
            (r#"{"label!":["a=1"]}"#, false),
            (r#"{"label!":["a=2"]}"#, true),
            (r#"{"until":["59m"]}"#, true),
            (r#"{"until":["1h30m"]}"#, false),
            (r#"{"until":["2100-01-01T00:00:00"]}"#, true),
            (r#"{"until":["1970-01-01T00:00:01Z"]}"#, false),
            (r#"{"until":["1.5"]}"#, false),
        ];
        for (filters, included) in cases {
            let prunable = Prunable::parse(filters, now).unwrap();
            assert_eq!(prunable.includes(&labels, created), included, "{filters}");
        }
        for refused in [
            r#"{"until":["soon"]}"#,
            r#"{"until":["1h","2h"]}"#,
            r#"{"name":["a"]}"#,
        ] {
            assert!(Prunable::parse(refused, now).is_err(), "{refused}");
        }
    }
}
