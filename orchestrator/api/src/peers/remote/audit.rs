//! Logs each use of a container from another host, on both hosts. Input and output are not logged.

use std::time::Instant;

use axum::body::Body;
use http::{HeaderName, Request, StatusCode};
use serde_json::Value;

use super::action::{Action, Asked};
use crate::error::ApiError;
use crate::server::connections::UnderWay;
use crate::wire::extract;

/// The header in which a manager names its client to the task's host. The value is escaped as in a
/// URL.
pub const CLIENT: HeaderName = HeaderName::from_static("orchd-client");
/// Largest body of a request about an exec. Linux takes no more arguments and variables.
const EXEC_LIMIT: usize = 2 << 20;
/// Characters of a command or a query that are logged.
const LOGGED: usize = 1000;

/// A use, whose end is logged when this is dropped.
struct Use {
    parties: Parties,
    action: &'static str,
    /// The same number on the same host connects the two lines of a use.
    number: u32,
    began: Instant,
}

/// The client and the container of a use.
pub struct Parties {
    pub client: String,
    pub task: String,
    pub host: String,
}

/// Reads the body of a request about an exec, and puts it back. Returns null for other requests.
pub async fn peek(asked: &Asked, request: &mut Request<Body>) -> Result<Value, ApiError> {
    if !matches!(asked.action, Action::CreateExec | Action::StartExec) {
        return Ok(Value::Null);
    }
    let body = extract::read_within(EXEC_LIMIT, std::mem::take(request.body_mut())).await?;
    // Engines accept some bodies that are no JSON, whose command would be missing in the log.
    let read = match body.is_empty() {
        true => Value::Null,
        false => serde_json::from_slice(&body).map_err(|error| {
            let words = format!("the request is not valid JSON: {error}");
            ApiError::new(StatusCode::BAD_REQUEST, words)
        })?,
    };
    *request.body_mut() = body.into();
    Ok(read)
}

/// A field of a request's JSON. Engines accept its name in any case, and take the last one.
pub fn field<'a>(body: &'a Value, name: &str) -> Option<&'a Value> {
    let mut fields = body.as_object()?.iter().rev();
    let found = fields.find(|(known, _)| known.eq_ignore_ascii_case(name));
    found.map(|(_, value)| value)
}

/// Logs the beginning of a use now, and its end when the request ends. `body` is from [`peek`].
pub fn log(asked: &Asked, request: &Request<Body>, body: &Value, parties: Parties) {
    let Some(action) = asked.action.logged() else {
        return;
    };
    let cut = |text: &str| text.chars().take(LOGGED).collect::<String>();
    let command = field(body, "Cmd").map(|words| cut(&words.to_string()));
    let query = request.uri().query().map(cut);
    let Parties { client, task, host } = &parties;
    let number = rand::random();
    tracing::info!(
        number,
        client,
        action,
        task,
        host,
        command,
        query,
        "remote access begins"
    );
    let used = Use {
        parties,
        action,
        number,
        began: Instant::now(),
    };
    if let Some(under_way) = request.extensions().get::<UnderWay>() {
        under_way.keep(used);
    }
}

impl Drop for Use {
    fn drop(&mut self) {
        let Parties { client, task, host } = &self.parties;
        let (number, action) = (self.number, self.action);
        let seconds = self.began.elapsed().as_secs();
        tracing::info!(
            number,
            client,
            action,
            task,
            host,
            seconds,
            "remote access ends"
        );
    }
}
