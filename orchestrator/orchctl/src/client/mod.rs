//! The only module that knows HTTP: it speaks Docker's Engine API over orchd's socket, and returns
//! typed answers, raw text or a byte stream. One connection per request.

mod archive;
mod context;
mod endpoint;
mod error;
mod failover;
mod host;
mod package;
mod patience;
mod registry;
mod ssh;
mod stream;
mod suggestion;
pub(crate) mod tls;
mod transport;

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use futures_util::Stream;
use http_body_util::{BodyExt, Full, StreamBody, combinators::BoxBody};
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Frame, Incoming},
    header,
};
use hyper_util::rt::TokioIo;
use orch_api_types::{release::needs_same_release, without_nulls};
use orch_http::exchange;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

pub use archive::Files;
pub use context::{Context, DEFAULT as DEFAULT_CONTEXT, DockerConfig};
pub use endpoint::{Choice, Endpoint};
pub use error::{Error, with_causes};
pub use host::{Host, Remote};
pub use package::Package;
pub use registry::credentials;
pub use ssh::{Prompts, Ssh};
pub use stream::{Connection, LogFrame, LogStream, LogTarget, json_lines};
pub use suggestion::{name, objects};

use crate::output;
use failover::Failover;
use patience::answered;
use transport::{Program, Transport};

const UNRESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// One segment of a path, escaped, so that a user's text can never become another path.
pub fn segment(text: &str) -> String {
    utf8_percent_encode(text, UNRESERVED).to_string()
}

/// The folder of `--config`, which replaces `$DOCKER_CONFIG`.
static CONFIG: OnceLock<PathBuf> = OnceLock::new();

/// Reads and writes docker's configuration in this folder. Only the first call has an effect.
pub fn use_config(folder: &Path) {
    CONFIG.get_or_init(|| folder.to_owned());
}

/// A variable that is set and not empty.
pub fn environment(name: &str) -> Option<String> {
    let typed = CONFIG.get().filter(|_| name == "DOCKER_CONFIG");
    let typed = typed.map(|folder| folder.to_string_lossy().into_owned());
    let set = || std::env::var(name).ok().filter(|value| !value.is_empty());
    typed.or_else(set)
}

/// The body of a request.
type Payload = BoxBody<Bytes, io::Error>;

/// A daemon to talk to.
#[derive(Clone)]
pub struct Client {
    daemons: Arc<Failover>,
}

/// A request that is being built.
pub struct Call<'a> {
    client: &'a Client,
    method: Method,
    target: String,
    /// The media type and the content.
    body: Option<(&'static str, Payload)>,
    upgrades: bool,
    /// Whether it comes from a browser whose origin was checked.
    is_same_origin: bool,
    registry_auth: Option<String>,
}

impl Client {
    /// A client for a daemon; nothing is sent yet.
    pub fn new(endpoint: Endpoint) -> Result<Self, Error> {
        Ok(Self {
            daemons: Arc::new(Failover::new(endpoint)?),
        })
    }

    /// The daemon that this client talks to, for other programs.
    pub async fn endpoint(&self) -> Result<Endpoint, Error> {
        self.daemons.endpoint().await
    }

    /// Fails if the daemon is an orchd of another release. Pings it unless it has responded.
    pub async fn check_release(&self) -> Result<(), Error> {
        if self.daemons.transport().await?.program() == Program::Unknown {
            // Boxed, because `send` calls this function.
            Box::pin(self.get("/_ping").send()).await?;
        }
        self.daemons.transport().await?.check_release()
    }

    /// A read from the Engine API. Paths name no version of it, which means the daemon's newest.
    pub fn get(&self, path: &str) -> Call<'_> {
        self.call(Method::GET, path.to_owned())
    }

    /// A write to the Engine API.
    pub fn post(&self, path: &str) -> Call<'_> {
        self.call(Method::POST, path.to_owned())
    }

    /// A read of only the headers.
    fn head(&self, path: &str) -> Call<'_> {
        self.call(Method::HEAD, path.to_owned())
    }

    /// An upload to the Engine API.
    pub fn put(&self, path: &str) -> Call<'_> {
        self.call(Method::PUT, path.to_owned())
    }

    /// A removal through the Engine API.
    pub fn delete(&self, path: &str) -> Call<'_> {
        self.call(Method::DELETE, path.to_owned())
    }

    /// A read from orchd's own paths.
    pub fn get_orch(&self, path: &str) -> Call<'_> {
        self.call(Method::GET, format!("/orch{path}"))
    }

    /// A write to orchd's own paths.
    pub fn post_orch(&self, path: &str) -> Call<'_> {
        self.call(Method::POST, format!("/orch{path}"))
    }

    fn call(&self, method: Method, target: String) -> Call<'_> {
        Call {
            client: self,
            method,
            target,
            body: None,
            upgrades: false,
            is_same_origin: false,
            registry_auth: None,
        }
    }
}

impl Call<'_> {
    /// Adds a query parameter.
    pub fn query(mut self, key: &str, value: &str) -> Self {
        let separator = if self.target.contains('?') { '&' } else { '?' };
        self.target.push(separator);
        self.target.push_str(&format!("{key}={}", segment(value)));
        self
    }

    /// Lets the swarm pull an image with these credentials.
    pub fn registry_auth(mut self, credentials: Option<String>) -> Self {
        self.registry_auth = credentials;
        self
    }

    /// Sets the JSON body.
    pub fn body(mut self, value: &impl Serialize) -> Result<Self, Error> {
        let encoded = serde_json::to_vec(value).map_err(Error::Encode)?;
        let body = Full::from(encoded).map_err(|never| match never {});
        self.body = Some(("application/json", body.boxed()));
        Ok(self)
    }

    /// Sets a tar archive as the body, which is sent as its pieces come. An error among them
    /// aborts the request.
    pub fn archive(
        mut self,
        pieces: impl Stream<Item = io::Result<Bytes>> + Send + Sync + 'static,
    ) -> Self {
        let frames = futures_util::TryStreamExt::map_ok(pieces, Frame::data);
        self.body = Some(("application/x-tar", StreamBody::new(frames).boxed()));
        self
    }

    /// Sets a body with one JSON value on each line, which is sent as they come.
    pub fn lines(
        mut self,
        values: impl Stream<Item = impl Serialize> + Send + Sync + 'static,
    ) -> Self {
        let frames = futures_util::StreamExt::map(values, |value| {
            Ok(Frame::data((serde_json::to_string(&value)? + "\n").into()))
        });
        self.body = Some(("application/x-ndjson", StreamBody::new(frames).boxed()));
        self
    }

    /// Sends, and decodes the answer.
    pub async fn json<T: DeserializeOwned>(self) -> Result<T, Error> {
        let what = format!("{} {}", self.method, self.target);
        let text = self.text().await?;
        decode(&text).map_err(|source| Error::Decode { what, source })
    }

    /// Sends, and returns the answer as it came.
    pub async fn text(self) -> Result<String, Error> {
        let what = format!("{} {}", self.method, self.target);
        let (transport, response) = self.successful().await?;
        let body = collect(&transport, response.into_body()).await?;
        String::from_utf8(body.into()).map_err(|_| Error::NotText { what })
    }

    /// Sends, and ignores the answer unless it is an error.
    pub async fn done(self) -> Result<(), Error> {
        self.text().await.map(|_| ())
    }

    /// Sends, and returns the body of a successful answer as a stream.
    pub async fn stream(self) -> Result<Incoming, Error> {
        self.response().await.map(Response::into_body)
    }

    /// Sends, and takes the connection over for the input and the output of a process.
    pub async fn upgrade(mut self) -> Result<Connection, Error> {
        self.upgrades = true;
        let upgraded = hyper::upgrade::on(self.response().await?).await;
        upgraded.map(TokioIo::new).map_err(Error::Http)
    }

    /// Sends a request of the web UI, and returns the response whatever its status is.
    pub async fn relay_same_origin(mut self) -> Result<Response<Incoming>, Error> {
        self.is_same_origin = true;
        Ok(self.send().await?.1)
    }

    /// Sends, and returns a successful answer with its headers.
    async fn response(self) -> Result<Response<Incoming>, Error> {
        Ok(self.successful().await?.1)
    }

    async fn successful(self) -> Result<(Transport, Response<Incoming>), Error> {
        let (client, target) = (self.client, self.target.clone());
        let (transport, response) = self.send().await?;
        let status = response.status();
        if let Some(text) = response.headers().get(header::WARNING).and_then(warning) {
            output::warn_once(text);
        }
        if status.is_success() || status == StatusCode::SWITCHING_PROTOCOLS {
            return Ok((transport, response));
        }
        let body = collect(&transport, response.into_body()).await?;
        let is_ambiguous = String::from_utf8_lossy(&body).contains(" is ambiguous (");
        let is_unknown = String::from_utf8_lossy(&body).contains("page not found");
        let hint = match status == StatusCode::NOT_FOUND || is_ambiguous {
            true if is_unknown && target.starts_with("/orch/") => {
                " (the daemon is not orchd, or has another version: see `orchctl version`)"
                    .to_owned()
            }
            // Boxed, because `hint` sends a request by this function too.
            true => Box::pin(suggestion::hint(client, &target)).await,
            false => String::new(),
        };
        Err(daemon_error(status, &body, hint))
    }

    /// Tries once more after the loss of a manager, unless that could repeat a write.
    async fn send(mut self) -> Result<(Transport, Response<Incoming>), Error> {
        let daemons = &self.client.daemons;
        let is_repeatable = self.method.is_safe() && self.body.is_none();
        let path = self.target.split('?').next().unwrap_or_default();
        // The web UI's scripts come from the daemon itself.
        let is_bound = !self.is_same_origin && needs_same_release(self.method.as_str(), path);
        let mut is_first = true;
        loop {
            if is_bound && !is_repeatable {
                self.client.check_release().await?;
            }
            let transport = daemons.transport().await?;
            output::debug(&format!(
                "{} {} to {}",
                self.method,
                self.target,
                transport.shown()
            ));
            let mut is_sent = false;
            let answer = async {
                let connection = transport.open(Prompts::Allowed).await?;
                let request = self.take_request()?;
                is_sent = true;
                exchange(connection, request)
                    .await
                    .map_err(|source| transport.broken(source))
            };
            let error = match Box::pin(answered(&transport, answer)).await {
                Ok(response) => {
                    transport.note_program(response.headers());
                    // A read is judged by its own response, which saves a request.
                    if is_bound && is_repeatable {
                        transport.check_release()?;
                    }
                    return Ok((transport, response));
                }
                Err(error) => error,
            };
            if matches!(error, Error::Request(_)) || !daemons.give_up(&transport).await {
                return Err(error);
            }
            if is_sent && !is_repeatable {
                return Err(Error::Unconfirmed(Box::new(error)));
            }
            if !std::mem::take(&mut is_first) {
                return Err(error);
            }
        }
    }

    fn take_request(&mut self) -> Result<Request<Payload>, Error> {
        let mut request = request(self.method.clone(), &self.target);
        if let Some(credentials) = &self.registry_auth {
            request = request.header("X-Registry-Auth", credentials);
        }
        if self.is_same_origin {
            request = request.header("Sec-Fetch-Site", "same-origin");
        }
        if self.upgrades {
            request = request.header(header::CONNECTION, "Upgrade");
            request = request.header(header::UPGRADE, "tcp");
        }
        let request = match self.body.take() {
            Some((kind, body)) => request.header(header::CONTENT_TYPE, kind).body(body),
            None => request.body(Payload::default()),
        };
        request.map_err(Error::Request)
    }
}

/// A request with the headers that all have.
fn request(method: Method, target: &str) -> hyper::http::request::Builder {
    let request = Request::builder()
        .method(method)
        .uri(target)
        .header(header::HOST, "orchd")
        .header(
            header::USER_AGENT,
            concat!("orchctl/", env!("CARGO_PKG_VERSION")),
        );
    custom_headers(&environment("DOCKER_CUSTOM_HEADERS").unwrap_or_default())
        .fold(request, |request, (name, value)| {
            request.header(name, value)
        })
}

/// The `NAME=VALUE` pairs of docker's variable, by which users send a token.
fn custom_headers(list: &str) -> impl Iterator<Item = (&str, &str)> {
    let pairs = list
        .split(',')
        .filter_map(|pair| pair.trim().trim_matches('"').split_once('='));
    pairs.map(|(name, value)| (name.trim(), value.trim()))
}

/// The whole body of an answer that is no stream.
async fn collect(transport: &Transport, body: Incoming) -> Result<Bytes, Error> {
    let collected = async { body.collect().await.map_err(Error::Http) };
    Ok(answered(transport, collected).await?.to_bytes())
}

/// The text of a warning: `CODE AGENT "TEXT"` (RFC 7234 section 5.5).
fn warning(value: &header::HeaderValue) -> Option<&str> {
    let (_, text) = value.to_str().ok()?.split_once('"')?;
    Some(text.trim_end_matches('"'))
}

/// Decodes an answer.
pub fn decode<T: DeserializeOwned>(text: &str) -> Result<T, serde_json::Error> {
    from_value(serde_json::from_str(text)?)
}

/// Decodes a part of an answer. `null` counts as absent, so that the models only need `default`.
pub fn from_value<T: DeserializeOwned>(value: Value) -> Result<T, serde_json::Error> {
    serde_json::from_value(without_nulls(value))
}

/// Docker's error shape is `{"message": ...}`; anything else is shown as it came.
fn daemon_error(status: StatusCode, body: &[u8], hint: String) -> Error {
    #[derive(serde::Deserialize)]
    struct Message {
        message: String,
    }
    let message = match serde_json::from_slice::<Message>(body) {
        Ok(Message { message }) if !message.is_empty() => message,
        _ => match String::from_utf8_lossy(body).trim() {
            "" => status.to_string(),
            text => text.to_owned(),
        },
    };
    Error::Daemon {
        status,
        // The daemon uses Docker's messages. But `docker swarm` may still mean another Swarm, if
        // the user is moving to orchd.
        message: message.replace("\"docker swarm ", "\"orchctl swarm "),
        hint,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn config_folder_given_by_flag_replaces_docker_config() {
        use_config(Path::new("/typed"));
        use_config(Path::new("/later"));
        assert_eq!(environment("DOCKER_CONFIG").as_deref(), Some("/typed"));
        assert_eq!(environment("DOCKER_CONFIGS"), None);
    }

    #[test]
    fn request_paths_and_queries_are_escaped() {
        let client = Client::new(Endpoint::default()).unwrap();
        let call = client
            .get(&format!("/services/{}", segment("a/../b?c")))
            .query("filters", r#"{"a":1}"#)
            .query("status", "true");
        assert_eq!(
            call.target,
            "/services/a%2F..%2Fb%3Fc?filters=%7B%22a%22%3A1%7D&status=true"
        );
    }

    #[test]
    fn errors_have_the_daemons_own_message() {
        let words =
            |body: &[u8]| daemon_error(StatusCode::NOT_FOUND, body, String::new()).to_string();
        assert_eq!(
            words(br#"{"message":"service x not found"}"#),
            "Error response from daemon: service x not found"
        );
        assert_eq!(
            words(b"page not found\n"),
            "Error response from daemon: page not found"
        );
        assert_eq!(words(b""), "Error response from daemon: 404 Not Found");
    }
}
