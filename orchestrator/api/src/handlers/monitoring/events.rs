//! `/events`: events of this host's engine and, on managers, of the cluster's objects.

use std::collections::BTreeSet;
use std::io;

use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, future, stream};
use http::Request;
use http::header::{ACCEPT, CONTENT_TYPE};
use orch_core::base::time::Timestamp;
use orch_core::objects::token::Scope;
use orchd_cluster::manager::now;
use orchd_cluster::rpc::control::Control;
use orchd_daemon::{Daemon, Membership};
use serde_json::{Value, json};
use tokio::sync::broadcast::error::RecvError;

use crate::access::caller::Caller;
use crate::context::Api;
use crate::context::event_log::{EventLog, Missed, Reader};
use crate::convert::event::{ClusterEvent, between};
use crate::engine::proxy;
use crate::engine::upstream::UpstreamError;
use crate::error::ApiError;
use crate::wire::extract::Params;
use crate::wire::filters::Filters;
use crate::wire::version::ClientVersion;

/// Records the cluster's events whenever this host is a manager.
pub async fn follow(log: EventLog, daemon: Daemon) {
    let mut membership = daemon.follow();
    loop {
        let manager = match &*membership.borrow_and_update() {
            Membership::Member(member) => member.manager.clone(),
            Membership::Inactive
            | Membership::Pending
            | Membership::Locked
            | Membership::Error(_) => None,
        };
        if let Some(manager) = manager {
            record(&log, manager).await;
        }
        if membership.changed().await.is_err() {
            return;
        }
    }
}

/// Records events until this host stops being a manager.
async fn record(log: &EventLog, control: Control) {
    let manager = control.manager().clone();
    drop(control);
    // Changes that the manager reads from its own log at its start are not new, nor are those that
    // it missed before.
    let caught_up = manager.current().await;
    let (Ok(_), Some(mut commits)) = (caught_up, manager.commits()) else {
        return;
    };
    let mut known = manager.state();
    drop(manager);
    loop {
        let next = match commits.recv().await {
            Ok(next) => next,
            // The next state still shows which objects came, changed and went.
            Err(RecvError::Lagged(states)) => {
                tracing::debug!(
                    states,
                    "events are recorded from fewer states than there were"
                );
                continue;
            }
            Err(RecvError::Closed) => return,
        };
        if next.version() > known.version() {
            let events = between(&known, &next, now());
            events.into_iter().for_each(|event| log.add(event));
            known = next;
        }
    }
}

/// What a client wants of the cluster's events.
#[derive(Clone)]
struct Wanted {
    filters: std::sync::Arc<Filters>,
    until: Option<u64>,
    scope: Scope,
}

impl Wanted {
    fn has(&self, event: &ClusterEvent) -> bool {
        let in_time = self.until.is_none_or(|at| event.at.as_nanos() <= at);
        in_time && event.is_in(&self.scope) && event.fits(&self.filters)
    }
}

/// The parameters `since` and `until`.
fn period(params: &Params) -> Result<(Option<u64>, Option<u64>), ApiError> {
    let (since, until) = (params.moment("since")?, params.moment("until")?);
    if let (Some(since), Some(until)) = (since, until)
        && until < since
    {
        let (since, until) = (params.text("since"), params.text("until"));
        let words = format!("`since` time ({since}) cannot be after `until` time ({until})");
        return Err(ApiError::bad_request(words));
    }
    Ok((since, until))
}

/// `GET /events`.
pub async fn events(
    State(api): State<Api>,
    caller: Caller,
    client: ClientVersion,
    params: Params,
    mut request: Request<Body>,
) -> Result<Response, ApiError> {
    // With this header, newer engines would write their lines in another form than the cluster's.
    request.headers_mut().remove(ACCEPT);
    // Unknown filters have no effect, as in Docker.
    let filters = Filters::parse_any(params.text("filters"))?;
    // The engine does not know this filter and would send all its events.
    let of_tasks = !filters.values("task").is_empty();
    let (since, until) = period(&params)?;
    // The engine's events are about all containers, and quote the commands of execs.
    let is_limited = !caller.may_use_engine();
    let is_manager = api
        .manager()
        .map(|_| true)
        .or_else(|it| (!is_limited).then_some(false).ok_or(it))?;
    let (answer, has_engine) = if is_manager && (is_limited || !may_match_engine(&filters)) {
        (without_engine(until, future::pending()), false)
    } else if is_manager && may_match_cluster(&filters) && !api.upstream.is_up().await {
        let returned = when_engine_returns(api.clone(), client, &params);
        (without_engine(until, returned), false)
    } else {
        (proxy::forward(&api.upstream, request).await?, true)
    };
    if !answer.status().is_success() {
        return Ok(answer);
    }
    let wanted = Wanted {
        filters: filters.into(),
        until,
        scope: caller.scope().clone(),
    };
    // As in Docker, an end without a beginning includes all past events that are remembered.
    let (past, reader) = api.events.since(since.or(until.and(Some(0))));
    let past = past.iter().filter(|event| wanted.has(event));
    let past = past.map(|event| (event.at.as_nanos(), line(&event.render())));
    let of_engine = match since.is_some() || until.is_some() {
        true if has_engine && !of_tasks => past_of_engine(&api, client, &params).await,
        _ => Vec::new(),
    };
    let mut sent: BTreeSet<Bytes> = of_engine.iter().map(|(_, line)| line.clone()).collect();
    let past = by_time(past.collect(), of_engine);

    let (head, body) = answer.into_parts();
    // Both streams end when the engine's does, so that the client notices and asks again.
    let (over, engine_ended) = tokio::sync::oneshot::channel::<()>();
    let engines = lines(body).map(move |lines| match of_tasks {
        true => Bytes::new(),
        false => without(lines, &mut sent),
    });
    let engines = engines.chain(stream::once(async move {
        drop(over);
        Bytes::new()
    }));
    let end = future::select(Box::pin(reached(until)), engine_ended);
    let cluster_events = live(reader, wanted).take_until(end);
    let both = stream::select(engines.map(Ok), cluster_events);
    let all = stream::iter(past).map(|(_, line)| Ok(line)).chain(both);
    let all = all.filter(|line| future::ready(!matches!(line, Ok(line) if line.is_empty())));
    Ok(Response::from_parts(head, Body::from_stream(all)))
}

/// The types of events that only the cluster has. Both it and the engine have `network`.
const CLUSTER_TYPES: [&str; 5] = ["config", "node", "secret", "service", "task"];

fn may_match_engine(filters: &Filters) -> bool {
    filters.values("task").is_empty()
        && filters.any("scope", |scope| scope != "swarm")
        && filters.any("type", |kind| !CLUSTER_TYPES.contains(&kind))
}

fn may_match_cluster(filters: &Filters) -> bool {
    filters.any("scope", |scope| scope == "swarm")
        && filters.any("type", |kind| {
            kind == "network" || CLUSTER_TYPES.contains(&kind)
        })
}

/// Stands in for the engine's answer. It is silent until `later` has events, and ends at `until`.
fn without_engine(
    until: Option<u64>,
    later: impl Future<Output = Result<Body, UpstreamError>> + Send + 'static,
) -> Response {
    let later = stream::once(later).map_ok(Body::into_data_stream);
    let events = later.map_err(axum::Error::new).try_flatten();
    let body = Body::from_stream(events.take_until(reached(until)));
    ([(CONTENT_TYPE, "application/json")], body).into_response()
}

/// Waits for an engine that is down, and returns its events since the client's request.
fn when_engine_returns(
    api: Api,
    client: ClientVersion,
    params: &Params,
) -> impl Future<Output = Result<Body, UpstreamError>> + use<> {
    let query = match params.text("since") {
        "" => params.with("since", &(now().as_nanos() / 1_000_000_000).to_string()),
        since => params.with("since", since),
    };
    async move {
        api.upstream.wait_until_up().await;
        let path = proxy::engine_path(&api.upstream, client.0, "/events").await?;
        api.upstream.stream(&format!("{path}?{query}")).await
    }
}

/// Waits until a time in nanoseconds since 1970; for ever if there is none.
async fn reached(until: Option<u64>) {
    match until {
        Some(until) => tokio::time::sleep(Timestamp::from_nanos(until).since(now())).await,
        None => future::pending().await,
    }
}

fn line(event: &Value) -> Bytes {
    Bytes::from(format!("{event}\n"))
}

/// The cluster's future events. A client that reads too slowly gets a last event that says how many
/// it has missed, and then an error.
fn live(reader: Reader, wanted: Wanted) -> impl Stream<Item = io::Result<Bytes>> + Send {
    let events = stream::unfold(Some(reader), |reader| async move {
        let reader = reader?;
        let next = reader.next().await;
        let others = next.is_ok().then_some(reader);
        Some((next, others))
    });
    events.flat_map(move |event| {
        stream::iter(match event {
            Ok(event) if wanted.has(&event) => vec![Ok(line(&event.render()))],
            Ok(_) => Vec::new(),
            Err(missed) => vec![
                Ok(line(&missed.render(now()))),
                Err(io::Error::other(
                    "the client has read its events too slowly",
                )),
            ],
        })
    })
}

impl Missed {
    fn render(self, at: Timestamp) -> Value {
        let Self(count) = self;
        json!({
            "Type": "daemon",
            "Action": "missed",
            "Actor": { "ID": "orchd", "Attributes": {
                "name": "orchd",
                "missed": count.to_string(),
                "message": "this client read too slowly; list the objects again",
            } },
            "scope": "swarm",
            "time": at.as_nanos() / 1_000_000_000,
            "timeNano": at.as_nanos(),
        })
    }
}

/// An event's time in nanoseconds since 1970, and its line.
type Dated = (u64, Bytes);

/// The engine's events that are past now. A stream of events does not show where the past ends.
async fn past_of_engine(api: &Api, client: ClientVersion, params: &Params) -> Vec<Dated> {
    let asked = async {
        let now = now().as_nanos();
        let until = params.moment("until")?.map_or(now, |until| until.min(now));
        let until = format!("{}.{:09}", until / 1_000_000_000, until % 1_000_000_000);
        let path = proxy::engine_path(&api.upstream, client.0, "/events").await?;
        let path = format!("{path}?{}", params.with("until", &until));
        let answer = api.upstream.stream(&path).await?;
        Ok::<_, ApiError>(lines(answer).collect::<Vec<_>>().await)
    };
    match asked.await {
        Ok(lines) => lines.iter().flat_map(split).map(dated).collect(),
        Err(error) => {
            // They are also in the stream, only not in order.
            tracing::debug!(?error, "cannot read the engine's past events separately");
            Vec::new()
        }
    }
}

fn dated(line: Bytes) -> Dated {
    let event: Value = serde_json::from_slice(&line).unwrap_or_default();
    (event["timeNano"].as_u64().unwrap_or_default(), line)
}

/// Merges events, each of which come in the order of their times. Removals of the cluster's objects
/// have the time at which a manager noticed them.
fn by_time(cluster_events: Vec<Dated>, engines: Vec<Dated>) -> Vec<Dated> {
    let mut all = cluster_events;
    all.extend(engines);
    all.sort_by_key(|(at, _)| *at);
    all
}

/// Splits whole lines.
fn split(lines: &Bytes) -> Vec<Bytes> {
    let lines = lines.split_inclusive(|byte| *byte == b'\n');
    lines.map(Bytes::copy_from_slice).collect()
}

/// Leaves out the lines that were sent before.
fn without(lines: Bytes, sent: &mut BTreeSet<Bytes>) -> Bytes {
    if sent.is_empty() {
        return lines;
    }
    let new = split(&lines).into_iter().filter(|line| !sent.remove(line));
    new.collect::<Vec<_>>().concat().into()
}

/// Splits a body at line ends, so that other lines can be sent in between.
fn lines(body: Body) -> impl Stream<Item = Bytes> + Send + 'static {
    let state = (body.into_data_stream(), Vec::new());
    stream::unfold(state, |(mut pieces, mut read)| async move {
        loop {
            if let Some(end) = read.iter().rposition(|byte| *byte == b'\n') {
                let rest = read.split_off(end + 1);
                return Some((Bytes::from(read), (pieces, rest)));
            }
            match pieces.next().await {
                Some(Ok(piece)) => read.extend(piece),
                Some(Err(_)) | None if read.is_empty() => return None,
                Some(Err(_)) | None => return Some((Bytes::from(read), (pieces, Vec::new()))),
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    #[tokio::test]
    async fn event_lines_are_never_split() {
        let pieces = ["{\"a\":", "1}\n{\"b\":2}\n{", "}\n", "rest"];
        let pieces = stream::iter(pieces.map(|piece| Ok::<_, Infallible>(Bytes::from(piece))));
        let read: Vec<Bytes> = lines(Body::from_stream(pieces)).collect().await;
        assert_eq!(read, ["{\"a\":1}\n{\"b\":2}\n", "{}\n", "rest"]);
    }

    #[test]
    fn events_of_cluster_and_engine_are_sorted_by_time() {
        let of = |times: [u64; 2]| {
            let event = |at| dated(line(&json!({ "timeNano": at })));
            times.map(event).to_vec()
        };
        let times = by_time(of([2, 5]), of([1, 3]));
        let times: Vec<u64> = times.iter().map(|(at, _)| *at).collect();
        assert_eq!(times, [1, 2, 3, 5]);
    }

    #[test]
    fn event_line_that_was_already_sent_is_left_out_of_the_stream_once() {
        let mut sent = BTreeSet::from(["a\n", "b\n"].map(Bytes::from));
        assert_eq!(without(Bytes::from("a\nc\n"), &mut sent), "c\n");
        assert_eq!(without(Bytes::from("b\nd\n"), &mut sent), "d\n");
        assert_eq!(without(Bytes::from("a\nb\n"), &mut sent), "a\nb\n");
    }
}
