//! `/swarm`: the host's membership, and the cluster's settings.

use std::time::SystemTime;

use axum::Json;
use axum::extract::State;
use http::HeaderMap;
use http::header::WARNING;
use ipnet::IpNet;
use orch_core::base::ids::NodeId;
use orch_core::cluster::trust;
use orch_core::control::{Command, NewSecrets};
use orch_core::objects::cluster::{JoinTokens, RootCa, Rotation};
use orch_core::objects::node::Availability;
use orch_core::objects::{Cluster, ClusterSpec};
use orch_core::validate;
use orchd_cluster::rpc::control::Control;
use orchd_daemon::{
    AddressRequest, ForceNewClusterRequest, InitRequest, JoinRequest, Membership, WantedAddresses,
};
use orchd_trust::pki::{self, ca, rotation};
use orchd_trust::seal::UnlockKey;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::cluster::SigningCa;
use crate::convert::{ConvertError, cluster, history, lossless, words};
use crate::error::ApiError;
use crate::wire::extract::{JsonBody, Params};
use crate::wire::version::ClientVersion;

/// What `swarm init` posts.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct InitBody {
    listen_addr: String,
    advertise_addr: String,
    data_path_addr: String,
    data_path_port: u32,
    default_addr_pool: Vec<String>,
    subnet_size: u32,
    availability: String,
    spec: Value,
    force_new_cluster: bool,
    auto_lock_managers: bool,
}

/// What `swarm unlock` posts.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct UnlockBody {
    unlock_key: String,
}

/// What `swarm join` posts.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct JoinBody {
    listen_addr: String,
    advertise_addr: String,
    data_path_addr: String,
    remote_addrs: Vec<String>,
    join_token: String,
    availability: String,
}

/// What `swarm set-address` posts.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct AddressBody {
    listen_addr: String,
    advertise_addr: String,
    data_path_addr: String,
    remote_addrs: Vec<String>,
}

/// `POST /swarm/init`: answers the new node's id as a JSON string. As in Docker, a host that is in
/// no cluster gets a new one, even if the client asks to force it.
pub async fn init(
    State(api): State<Api>,
    caller: Caller,
    client: ClientVersion,
    JsonBody(mut input): JsonBody,
) -> Result<(HeaderMap, Json<Value>), ApiError> {
    history::adjust_init(client, &mut input);
    let body: InitBody = lossless::parse(&input)?;
    lossless::ensure_kept(&input, &body)?;
    let is_outside = matches!(api.daemon.membership(), Membership::Inactive);
    let node = match body.force_new_cluster && !is_outside {
        true => go_on_alone(&api, &caller, body).await?,
        false => api.daemon.init(decode_init(body)?).await?,
    };
    Ok((nat_warning(&api), Json(json!(node.as_str()))))
}

/// The header for a warning, where Docker's response has no field for one (RFC 7234 section 5.5).
fn warning(text: Option<String>) -> HeaderMap {
    let value = text.and_then(|text| format!("299 orchd \"{text}\"").parse().ok());
    HeaderMap::from_iter(value.map(|value| (WARNING, value)))
}

/// Says that this node takes its address for that of a NAT, which no manager has confirmed.
pub(crate) fn nat_warning(api: &Api) -> HeaderMap {
    let Membership::Member(member) = api.daemon.membership() else {
        return HeaderMap::new();
    };
    warning(member.nat)
}

/// Continues the existing swarm with this manager alone, and changes the settings that are given.
async fn go_on_alone(api: &Api, caller: &Caller, body: InitBody) -> Result<NodeId, ApiError> {
    let request = decode_force_new_cluster(&body)?;
    // Refuses invalid settings before anything changes.
    if let Ok(manager) = api.manager()
        && let Some(current) = manager.state().cluster()
    {
        let (spec, _) = settings_over(&current.spec, &body)?;
        validate::cluster_spec(&spec)?;
    }
    let node = api.daemon.force_new_cluster(request).await?;
    let manager = api.manager()?;
    manager.catch_up().await;
    let state = manager.state();
    let current = state.cluster().ok_or_else(ApiError::not_in_swarm)?;
    let (spec, given) = settings_over(&current.spec, &body)?;
    if spec != current.spec || given.is_some() {
        let version = current.meta.version;
        change(
            (caller, &manager),
            current,
            version,
            (spec, given),
            NewKeys::default(),
        )
        .await?;
    }
    Ok(node)
}

/// `POST /swarm/join`.
pub async fn join(State(api): State<Api>, JsonBody(body): JsonBody) -> Result<HeaderMap, ApiError> {
    let request = decode_join(&body)?;
    Ok(warning(api.daemon.join(request).await?))
}

/// `POST /orch/swarm/address`: the address of this member or of the managers has changed.
pub async fn set_address(
    State(api): State<Api>,
    JsonBody(input): JsonBody,
) -> Result<HeaderMap, ApiError> {
    let body: AddressBody = lossless::parse(&input)?;
    lossless::ensure_kept(&input, &body)?;
    let request = AddressRequest {
        addresses: WantedAddresses {
            listen: body.listen_addr,
            advertise: body.advertise_addr,
            data_path: body.data_path_addr,
        },
        remote_addrs: body.remote_addrs,
    };
    api.daemon.set_address(request).await?;
    Ok(nat_warning(&api))
}

/// `POST /swarm/leave`.
pub async fn leave(State(api): State<Api>, params: Params) -> Result<(), ApiError> {
    Ok(api.daemon.leave(params.flag("force")).await?)
}

/// `GET /swarm`: the cluster with its join tokens.
pub async fn inspect(State(api): State<Api>) -> Result<Json<Value>, ApiError> {
    let state = api.manager()?.state();
    let found = state.cluster().ok_or_else(ApiError::not_in_swarm)?;
    Ok(Json(cluster::render_with_tokens(found)))
}

/// `POST /swarm/update`: changes settings, and replaces the unlock key and join tokens on request.
pub async fn update(
    State(api): State<Api>,
    caller: Caller,
    params: Params,
    JsonBody(body): JsonBody,
) -> Result<(), ApiError> {
    let manager = api.manager()?;
    let version = params.version("swarm")?;
    let state = manager.state();
    let current = state.cluster().ok_or_else(ApiError::not_in_swarm)?;
    let (spec, given) = cluster::decode_update(&current.spec, &body)?;
    let keys = NewKeys {
        worker_token: params.truth("rotateWorkerToken")?,
        manager_token: params.truth("rotateManagerToken")?,
        unlock_key: params.truth("rotateManagerUnlockKey")?,
    };
    change((&caller, &manager), current, version, (spec, given), keys).await
}

/// Which keys to replace.
#[derive(Default)]
struct NewKeys {
    worker_token: bool,
    manager_token: bool,
    unlock_key: bool,
}

/// Changes the cluster's settings, and replaces keys.
async fn change(
    (caller, manager): (&Caller, &Control),
    current: &Cluster,
    version: u64,
    (spec, given): (ClusterSpec, Option<SigningCa>),
    keys: NewKeys,
) -> Result<(), ApiError> {
    let rotation = rotation(manager, current, &spec, given).await?;
    let tokens = match keys.worker_token || keys.manager_token {
        true => Some(rotated(current, keys.worker_token, keys.manager_token)?),
        false => None,
    };
    let new_lock = keys.unlock_key || spec.autolock && !current.spec.autolock;
    let secrets = NewSecrets {
        tokens,
        unlock_key: new_lock.then(|| UnlockKey::random().to_string()),
        rotation,
    };
    let command = Command::UpdateCluster {
        version,
        spec: Box::new(spec),
        secrets: Box::new(secrets),
    };
    caller.run(manager, command).await?;
    Ok(())
}

/// `GET /swarm/unlockkey`: empty in a swarm that is not locked.
pub async fn unlock_key(State(api): State<Api>) -> Result<Json<Value>, ApiError> {
    let state = api.manager()?.state();
    let found = state.cluster().ok_or_else(ApiError::not_in_swarm)?;
    let key = found.unlock_key.as_deref().unwrap_or_default();
    Ok(Json(json!({ "UnlockKey": key })))
}

/// `POST /swarm/unlock`.
pub async fn unlock(State(api): State<Api>, JsonBody(body): JsonBody) -> Result<(), ApiError> {
    let posted: UnlockBody = lossless::parse(&body)?;
    lossless::ensure_kept(&body, &posted)?;
    let key = posted.unlock_key.parse::<UnlockKey>();
    let key = key.map_err(|error| ApiError::bad_request(error.to_string()))?;
    Ok(api.daemon.unlock(key).await?)
}

fn rotated(cluster: &Cluster, worker: bool, manager: bool) -> Result<JoinTokens, ApiError> {
    Ok(pki::rotate_tokens(
        &cluster.root_ca,
        &cluster.join_tokens,
        worker,
        manager,
    )?)
}

/// The rotation to another authority, if one is asked for: to the given one, or to a new one.
async fn rotation(
    manager: &Control,
    current: &Cluster,
    spec: &ClusterSpec,
    given: Option<SigningCa>,
) -> Result<Option<Rotation>, ApiError> {
    let now = SystemTime::now();
    let latest = trust::wanted(current);
    let next = match given {
        Some(SigningCa { certificate, key }) => rotation::given(&certificate, key.as_deref(), now)?,
        None if spec.force_rotate != current.spec.force_rotate => ca::new_root(now)?,
        None => latest.clone(),
    };
    let (own, mut wanted) = (manager.credentials(), current.clone());
    wanted.spec = spec.clone();
    if next != *latest {
        return Ok(Some(rotation::prepare(&wanted, next, &own).await?));
    }
    if spec.external_cas != current.spec.external_cas {
        rotation::prove(&wanted, &own).await?;
    }
    Ok(None)
}

fn decode_init(body: InitBody) -> Result<InitRequest, ApiError> {
    let (mut spec, given) = cluster::decode_update(&ClusterSpec::default(), &posted_spec(&body))?;
    spec.autolock |= body.auto_lock_managers;
    Ok(InitRequest {
        default_addr_pool: pools(&body)?,
        subnet_size: body.subnet_size,
        availability: availability(&body.availability)?,
        spec,
        addresses: WantedAddresses {
            listen: given_listen_addr(body.listen_addr)?,
            advertise: body.advertise_addr,
            data_path: body.data_path_addr,
        },
        data_path_port: body.data_path_port,
        root_ca: given.map(authority).transpose()?,
    })
}

/// The authority that a new swarm is to have.
fn authority(given: SigningCa) -> Result<RootCa, ApiError> {
    let SigningCa { certificate, key } = given;
    let Some(key) = key else {
        let words = "a new swarm needs it to sign the first certificate; switch to an external CA \
             afterwards with swarm ca";
        return Err(ConvertError::invalid("CAConfig.SigningCAKey", words).into());
    };
    Ok(rotation::given(
        &certificate,
        Some(&key),
        SystemTime::now(),
    )?)
}

fn posted_spec(body: &InitBody) -> Value {
    match body.spec.is_null() {
        true => json!({}),
        false => body.spec.clone(),
    }
}

fn pools(body: &InitBody) -> Result<Vec<IpNet>, ConvertError> {
    let pools = body.default_addr_pool.iter();
    pools.map(|text| parse_pool(text)).collect()
}

/// The current settings, changed by those that are given. Clients also send settings that the user
/// did not give, so empty values remove nothing.
fn settings_over(
    current: &ClusterSpec,
    body: &InitBody,
) -> Result<(ClusterSpec, Option<SigningCa>), ConvertError> {
    let (mut spec, given) = cluster::decode_update(current, &posted_spec(body))?;
    spec.autolock |= current.autolock || body.auto_lock_managers;
    spec.log_driver = spec.log_driver.or_else(|| current.log_driver.clone());
    if spec.external_cas.is_empty() {
        spec.external_cas.clone_from(&current.external_cas);
    }
    Ok((spec, given))
}

/// This manager's own settings stay. A request that would change them is refused.
fn decode_force_new_cluster(body: &InitBody) -> Result<ForceNewClusterRequest, ConvertError> {
    const STAYS: &str = "it cannot be changed with ForceNewCluster";
    /// What the docker CLI posts if the user gives no size.
    const USUAL_SUBNET_SIZE: u32 = 24;
    let availability_given = !matches!(body.availability.as_str(), "" | "active");
    let given = [
        ("DataPathAddr", !body.data_path_addr.is_empty(), ""),
        ("DataPathPort", body.data_path_port != 0, ""),
        (
            "Availability",
            availability_given,
            "; use node update afterwards",
        ),
    ];
    if let Some((field, _, instead)) = given.into_iter().find(|(_, given, _)| *given) {
        return Err(ConvertError::invalid(field, format!("{STAYS}{instead}")));
    }
    let address_pools = pools(body)?;
    let is_given = match body.subnet_size {
        0 => false,
        USUAL_SUBNET_SIZE => !address_pools.is_empty(),
        _ => true,
    };
    let size = is_given.then(|| u8::try_from(body.subnet_size));
    let size = size.transpose();
    Ok(ForceNewClusterRequest {
        advertise: body.advertise_addr.clone(),
        address_pools,
        subnet_size: size.map_err(|_| ConvertError::invalid("SubnetSize", "it is too large"))?,
    })
}

fn decode_join(input: &Value) -> Result<JoinRequest, ConvertError> {
    let body: JoinBody = lossless::parse(input)?;
    lossless::ensure_kept(input, &body)?;
    Ok(JoinRequest {
        availability: availability(&body.availability)?,
        addresses: WantedAddresses {
            listen: given_listen_addr(body.listen_addr)?,
            advertise: body.advertise_addr,
            data_path: body.data_path_addr,
        },
        remote_addrs: body.remote_addrs,
        token: body.join_token,
    })
}

/// All clients send a listen address. A request without one was not meant to create or join a
/// swarm.
fn given_listen_addr(text: String) -> Result<String, ConvertError> {
    match text.is_empty() {
        true => Err(ConvertError::invalid(
            "ListenAddr",
            "an address is required, such as 0.0.0.0:2377",
        )),
        false => Ok(text),
    }
}

fn availability(word: &str) -> Result<Availability, ConvertError> {
    Ok(words::parse("Availability", words::AVAILABILITIES, word)?.unwrap_or(Availability::Active))
}

fn parse_pool(text: &str) -> Result<IpNet, ConvertError> {
    text.parse().map_err(|_| {
        let reason = format!("\"{text}\" is not ADDRESS/PREFIX such as 10.0.0.0/8");
        ConvertError::Invalid {
            field: "DefaultAddrPool",
            reason,
        }
    })
}

#[cfg(test)]
mod tests;
