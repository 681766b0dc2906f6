//! `/orch/receivers`. No response, error or audit record has a receiver's URL.

use axum::extract::State;
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use http::StatusCode;
use orch_api_types::orch;
use orch_core::control::{Command, ReceiverCommand, check_receiver_name, find_receiver};
use orch_core::monitoring::notify::{Alert, Message};
use orch_core::monitoring::problems::{Kind, Problem};
use orch_core::objects::receiver::{Delivery, Format, SecretUrl};
use orch_core::objects::{Meta, Receiver};
use orchd_cluster::manager::now;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::convert::scalar::rfc3339;
use crate::error::ApiError;
use crate::notify::{self, endpoint::Endpoint};
use crate::wire::extract::{JsonBody, Path};

pub fn routes() -> Router<Api> {
    Router::new()
        .route("/orch/receivers", get(list).post(add))
        .route("/orch/receivers/{name}", delete(remove))
        .route("/orch/receivers/{name}/test", post(test))
}

async fn list(State(api): State<Api>) -> Result<Json<Vec<orch::Receiver>>, ApiError> {
    let state = api.manager()?.state();
    let receivers = state.receivers().map(|receiver| {
        let (endpoint, delivery) = (
            Endpoint::parse(&receiver.url, receiver.format),
            &receiver.delivery,
        );
        orch::Receiver {
            name: receiver.name.clone(),
            format: receiver.format.as_str().to_owned(),
            host: endpoint.as_ref().map_or("", Endpoint::host).to_owned(),
            problems: delivery
                .incidents
                .iter()
                .filter(|incident| incident.is_announced)
                .count(),
            last_message_at: delivery.sent_at.last().copied().map(rfc3339),
            error: delivery.error.clone().unwrap_or_default(),
        }
    });
    Ok(Json(receivers.collect()))
}

async fn add(
    State(api): State<Api>,
    caller: Caller,
    JsonBody(body): JsonBody,
) -> Result<StatusCode, ApiError> {
    // serde's own error would quote a value.
    let invalid = "invalid receiver: expected the strings Name, URL and optionally Format";
    let spec: orch::ReceiverSpec =
        serde_json::from_value(body).map_err(|_| ApiError::bad_request(invalid))?;
    // The name goes into the audit log.
    check_receiver_name(&spec.name)?;
    let format = spec.format.as_deref().map_or(Ok(Format::Json), str::parse);
    let receiver = Receiver {
        name: spec.name,
        meta: Meta::default(),
        url: SecretUrl(spec.url),
        format: format.map_err(ApiError::bad_request)?,
        delivery: Delivery::default(),
    };
    Endpoint::parse(&receiver.url, receiver.format).map_err(ApiError::bad_request)?;
    let command = ReceiverCommand::Add(Box::new(receiver));
    caller
        .run(&api.manager()?, Command::Receiver(command))
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path,
) -> Result<StatusCode, ApiError> {
    caller
        .run(
            &api.manager()?,
            Command::Receiver(ReceiverCommand::Remove(name)),
        )
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Sends a message from this manager, and responds with the result.
async fn test(State(api): State<Api>, Path(name): Path) -> Result<StatusCode, ApiError> {
    let state = api.manager()?.state();
    let receiver = find_receiver(&state, &name)?;
    let alert = Alert {
        problem: Problem::new(Kind::Test, &name, ""),
        since: now(),
        seen_at: now(),
    };
    let message = Message {
        started: vec![alert],
        ..Message::default()
    };
    notify::send(&state, receiver, &message)
        .await
        .map_err(|failure| {
            let (node, error) = (orchd_node::host::name(), failure.error);
            let words =
                format!("cannot notify {name} from {node}: {error}. Check its URL and format");
            ApiError::new(StatusCode::BAD_GATEWAY, words)
        })?;
    Ok(StatusCode::NO_CONTENT)
}
