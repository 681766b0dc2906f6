//! Encrypted networks: the switch of a network in use, and the warnings about a new one.

use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use http::{Request, StatusCode};
use orch_api_types::orch;
use orch_core::base::ids::NetworkId;
use orch_core::control::{
    Command, Switch, TUNNEL_TEST_TIMEOUT, absent_hosts, encryption_warnings, find_network,
    untested_hosts,
};
use orchd_cluster::rpc::control::{Control, Freshness};

use crate::access::caller::Caller;
use crate::context::Api;
use crate::engine::engine_networks::{engine_network_path, is_engines_own};
use crate::error::ApiError;
use crate::wire::extract::{self, Path};

/// Time for all hosts to switch a network.
const SWITCHING: Duration = Duration::from_secs(10);
/// Pause between two questions to the leader whether they have.
const PAUSE: Duration = Duration::from_millis(100);

/// Warnings about a network that was just created. For an encrypted one, this waits until the hosts
/// have tested their tunnels.
pub async fn warnings(manager: &Control, id: &str) -> Vec<String> {
    // A follower may not have the network yet. Without the wait, the first host with a key would
    // get all tasks.
    manager.catch_up().await;
    let state = manager.state();
    let Ok(network) = find_network(&state, id) else {
        return Vec::new();
    };
    match &network.spec.encrypted {
        None => Vec::new(),
        Some(option) if option.is_on() => {
            until_tested(manager).await;
            let state = manager.state();
            [untested_hosts(&state), encryption_warnings(&state)].concat()
        }
        Some(_) => Vec::from_iter(network.spec.plain_warning()),
    }
}

async fn until_tested(manager: &Control) {
    let mut states = manager.manager().watch();
    let tested = states.wait_for(|state| untested_hosts(state).is_empty());
    // The caller names the hosts that take longer.
    _ = tokio::time::timeout(TUNNEL_TEST_TIMEOUT, tested).await;
}

/// `POST /orch/networks/{id}/encryption`: switches a network, and answers when all hosts have.
pub async fn switch(
    State(api): State<Api>,
    caller: Caller,
    Path(id): Path,
    request: Request<Body>,
) -> Result<Json<orch::EncryptionSwitched>, ApiError> {
    let manager = api.manager()?;
    let (parts, body) = request.into_parts();
    let body = extract::parse(&parts.headers, &extract::read(body).await?)?;
    let Some(is_wanted) = body["Encrypted"].as_bool() else {
        return Err(ApiError::bad_request("Encrypted must be true or false"));
    };
    let found = find_network(&manager.state(), &id);
    if found.is_err()
        && let Ok(local) = api.upstream.get(&engine_network_path(&id)).await
        && is_engines_own(&local)
    {
        return Err(ApiError::bad_request(format!(
            "network {id} is local to this node: only overlay networks can be encrypted"
        )));
    }
    let id = found?.id.clone();
    // In a task of its own, so that a client that disconnects leaves no network prepared.
    let switching = tokio::spawn(async move {
        if is_wanted {
            return encrypt(&caller, &manager, id).await.map(|()| Vec::new());
        }
        take(&caller, &manager, id, Switch::Off).await?;
        behind(&manager).await
    });
    let failed = |error| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}"));
    let warnings = switching.await.map_err(failed)??;
    Ok(Json(orch::EncryptionSwitched { warnings }))
}

/// Lets the hosts test their tunnels first. The leader refuses the switch if one does not work.
/// Fails unless every host has switched in the end, because one that has not sends plain text.
async fn encrypt(caller: &Caller, manager: &Control, id: NetworkId) -> Result<(), ApiError> {
    take(caller, manager, id.clone(), Switch::Prepare).await?;
    let switching = async {
        // A node counts as ready for a while after its orchd has stopped.
        everywhere(manager, &id).await?;
        until_tested(manager).await;
        take(caller, manager, id.clone(), Switch::On).await
    };
    if let Err(error) = switching.await {
        take(caller, manager, id, Switch::Cancel).await?;
        return Err(error);
    }
    everywhere(manager, &id).await
}

/// Fails unless all hosts follow the last change. The error says whether the network is encrypted,
/// which it also is if a user repeats a switch that has not reached every host.
async fn everywhere(manager: &Control, id: &NetworkId) -> Result<(), ApiError> {
    let late = behind(manager).await?.join("; ");
    if late.is_empty() {
        return Ok(());
    }
    let state = manager.state();
    let outcome = match state.network(id).is_some_and(|it| it.spec.is_encrypted()) {
        true => "is encrypted, but not everywhere yet",
        false => "was not switched",
    };
    let words = format!("the network {outcome}: {late}");
    Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, words))
}

async fn take(
    caller: &Caller,
    manager: &Control,
    id: NetworkId,
    step: Switch,
) -> Result<(), ApiError> {
    caller
        .run(manager, Command::SwitchEncryption { id, step })
        .await?;
    Ok(())
}

/// Waits until the hosts have followed the last change. Returns sentences about those that have
/// not.
async fn behind(manager: &Control) -> Result<Vec<String>, ApiError> {
    let deadline = tokio::time::Instant::now() + SWITCHING;
    // A manager that does not lead may not have that change yet.
    while manager.catch_up().await != Freshness::Current {
        if tokio::time::Instant::now() > deadline {
            return Ok(vec!["this manager cannot reach the leader".to_owned()]);
        }
        tokio::time::sleep(PAUSE).await;
    }
    let (version, mut late) = (manager.state().version(), None);
    while late.is_none() && !manager.is_in_force(version).await? {
        tokio::time::sleep(PAUSE).await;
        let words = "orchd is not responding on a node: see \"orchctl node ls\"";
        late = (tokio::time::Instant::now() > deadline).then(|| words.to_owned());
    }
    Ok(absent_hosts(&manager.state())
        .into_iter()
        .chain(late)
        .collect())
}
