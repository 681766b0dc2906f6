//! `/orch/net/flows` and `/orch/net/services`: connections through this host, and sums for each
//! service.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::Json;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::response::Response;
use futures_util::{Stream, StreamExt, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use orch_api_types::orch;
use orch_core::networking::network::Vni;
use orch_dataplane::{
    FlowDecision, FlowEntry, FlowEvent, FlowExit, FlowOrigin, FlowState, FlowTables,
};
use orchd_node::netplane::NetPlane;
use serde_json::json;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::oneshot;

use crate::context::Api;
use crate::error::ApiError;
use crate::server::turns::{TableTurn, Turns};
use crate::wire::extract::Params;

/// Time in which a reader keeps others from a copy of the table. A pager stops reading for as long
/// as its user looks at a page.
const READING: Duration = Duration::from_secs(30);

/// `GET /orch/net/flows?service=NAME&follow=1`: a JSON line for each current connection on this
/// host; then, with `follow`, one for each that is opened, refused or dropped.
pub async fn flows(
    State(api): State<Api>,
    turns: Turns,
    params: Params,
) -> Result<Response, ApiError> {
    let plane = api.plane()?;
    let service = Some(params.text("service")).filter(|name| !name.is_empty());
    let service = service.map(str::to_owned);
    let turn = turns.table().await?;
    // Subscribes before it reads the tables, so that no event is missed in between.
    let events = match params.flag("follow") {
        true => Some(plane.flow_events().await?),
        false => None,
    };
    let of = service.clone();
    let now = read(&plane, move |entries| {
        let all = conversations(&entries);
        let wanted = all.filter(|(forward, _)| of.is_none() || forward.service == of);
        let lines =
            wanted.map(|(forward, back)| line(&orch::FlowLine::Flow(show_flow(forward, back))));
        lines.collect::<Vec<_>>()
    });
    let now = sent(now.await?, turn);
    let later = stream::iter(events.map(|events| follow(events, service))).flatten();
    let lines = now.chain(later).map(Ok::<_, Infallible>);
    let mut response = Response::new(Body::from_stream(lines));
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, json);
    Ok(response)
}

/// `GET /orch/net/services`: the traffic of each service on this host, and when it was read.
pub async fn services(
    State(api): State<Api>,
    turns: Turns,
) -> Result<Json<orch::Counters>, ApiError> {
    let plane = api.plane()?;
    let _turn = turns.table().await?;
    let counters = plane.look(|plane| plane.service_counters()).await?;
    let time = SystemTime::now();
    let live = read(&plane, |entries| {
        let mut live = BTreeMap::<String, u64>::new();
        for entry in entries {
            if is_led(&entry) && entry.state != FlowState::Closing {
                *live.entry(entry.service.unwrap_or_default()).or_default() += 1;
            }
        }
        live
    });
    let live = live.await?;
    let services = counters
        .into_iter()
        .map(|(name, counted)| orch::ServiceCounters {
            service: name.clone(),
            live: live.get(&name).copied().unwrap_or_default(),
            flows: counted.flows,
            packets: counted.packets,
            bytes: counted.bytes,
            refused: counted.refused,
        });
    let services: Vec<_> = services.collect();
    Ok(Json(orch::Counters {
        time: nanos(time),
        services,
    }))
}

/// Reads the connection tables, and returns what `digest` makes of them. Both may take a second, so
/// neither the data plane's owner nor a thread that answers clients does it.
pub(super) async fn read<T: Send + 'static>(
    plane: &NetPlane,
    digest: impl FnOnce(Vec<FlowEntry>) -> T + Send + 'static,
) -> Result<T, ApiError> {
    let tables: FlowTables = plane.look(|plane| plane.flow_tables()).await?;
    let broken = |why: String| {
        let message = format!("the connection tables could not be read: {why}");
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    };
    let read = tokio::task::spawn_blocking(move || tables.entries().map(digest));
    let read = read.await.map_err(|error| broken(error.to_string()))?;
    read.map_err(|error| broken(error.to_string()))
}

/// The lines of a copy of the table. Its turn ends with the last one, or when a reader has taken
/// too long.
fn sent(lines: Vec<Bytes>, TableTurn { own, all }: TableTurn) -> impl Stream<Item = Bytes> {
    let (reading, is_read) = oneshot::channel::<Infallible>();
    tokio::spawn(async move {
        // Nothing is ever sent on this channel: it closes with the stream.
        drop(tokio::time::timeout(READING, is_read).await);
        drop(all);
    });
    let left = (lines.into_iter(), reading, own);
    stream::unfold(left, |(mut lines, reading, own)| async move {
        let line = lines.next()?;
        Some((line, (lines, reading, own)))
    })
}

/// Whether this host chose the backend of this connection.
pub(super) fn is_led(entry: &FlowEntry) -> bool {
    matches!(entry.origin, FlowOrigin::Vip | FlowOrigin::Published)
}

/// The first direction of each connection, with the opposite one if there is an entry for it.
fn conversations(entries: &[FlowEntry]) -> impl Iterator<Item = (&FlowEntry, Option<&FlowEntry>)> {
    type Key = (Option<Vni>, u8, SocketAddr, SocketAddr);
    let key =
        |entry: &FlowEntry| -> Key { (entry.vni, entry.protocol, entry.source, entry.destination) };
    let by_key: BTreeMap<Key, &FlowEntry> = entries.iter().map(|e| (key(e), e)).collect();
    let forward = entries.iter().filter(|e| e.origin != FlowOrigin::Reply);
    forward.map(move |entry| {
        let back = (
            entry.new_vni,
            entry.protocol,
            entry.new_destination,
            entry.new_source,
        );
        (entry, by_key.get(&back).copied())
    })
}

fn show_flow(forward: &FlowEntry, back: Option<&FlowEntry>) -> orch::Flow {
    let exit = match forward.exit {
        FlowExit::Task => "task".to_owned(),
        FlowExit::Node(node) => format!("tunnel to {node}"),
        FlowExit::Host => "host".to_owned(),
        FlowExit::Uplink(device) => format!("uplink {device}"),
    };
    let state = match forward.state {
        FlowState::Opening => "opening",
        FlowState::Established => "established",
        FlowState::Closing => "closing",
    };
    let origin = match forward.origin {
        FlowOrigin::Reply => "reply",
        FlowOrigin::Vip => "vip",
        FlowOrigin::Published => "published",
        FlowOrigin::Direct => "direct",
        FlowOrigin::Ingress => "ingress",
    };
    orch::Flow {
        network: forward.vni.map(|vni| vni.0),
        protocol: orch_dataplane::protocol_name(forward.protocol),
        source: forward.source.to_string(),
        destination: forward.destination.to_string(),
        backend: Some(forward.new_destination.to_string()),
        verdict: state.to_owned(),
        origin: origin.to_owned(),
        exit,
        service: forward.service.clone(),
        packets: forward.packets,
        bytes: forward.bytes,
        answer_packets: back.map_or(0, |back| back.packets),
        answer_bytes: back.map_or(0, |back| back.bytes),
        age: forward.age.as_secs(),
        idle: forward.idle.as_secs(),
    }
}

/// The events for one service or for all, as lines. Ends when the data plane stops.
fn follow(events: Receiver<FlowEvent>, service: Option<String>) -> impl Stream<Item = Bytes> {
    stream::unfold((events, service), |(mut events, service)| async move {
        loop {
            match events.recv().await {
                Ok(event) if service.is_none() || event.service == service => {
                    let event = orch::FlowLine::Event(show_event(&event));
                    return Some((line(&event), (events, service)));
                }
                Ok(_) => {}
                Err(RecvError::Lagged(count)) => {
                    let lost = orch::FlowLine::Lost { events: count };
                    return Some((line(&lost), (events, service)));
                }
                Err(RecvError::Closed) => return None,
            }
        }
    })
}

fn show_event(event: &FlowEvent) -> orch::FlowEvent {
    let verdict = match event.decision {
        FlowDecision::Opened => "opened".to_owned(),
        FlowDecision::Refused => "refused".to_owned(),
        FlowDecision::Dropped(reason) => format!("dropped: {}", reason.name()),
    };
    orch::FlowEvent {
        time: nanos(event.time),
        network: event.vni.map(|vni| vni.0),
        protocol: orch_dataplane::protocol_name(event.protocol),
        source: event.source.to_string(),
        destination: event.destination.to_string(),
        backend: event.backend.map(|backend| backend.to_string()),
        verdict,
        service: event.service.clone(),
        packets: 1,
        bytes: event.len.into(),
    }
}

/// Nanoseconds since 1970.
fn nanos(time: SystemTime) -> u64 {
    let since: Duration = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}

fn line(value: &orch::FlowLine) -> Bytes {
    Bytes::from(format!("{}\n", json!(value)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(origin: FlowOrigin, ends: [&str; 4], packets: u64) -> FlowEntry {
        let [source, destination, new_source, new_destination] =
            ends.map(|text| text.parse().unwrap());
        FlowEntry {
            vni: Some(Vni(4096)),
            protocol: 6,
            source,
            destination,
            new_source,
            new_destination,
            new_vni: Some(Vni(4096)),
            origin,
            state: FlowState::Established,
            exit: FlowExit::Task,
            service: Some("web".into()),
            age: Duration::from_secs(10),
            idle: Duration::from_secs(1),
            packets,
            bytes: packets * 100,
            direct_return: false,
        }
    }

    #[test]
    fn both_directions_of_a_connection_are_shown_as_one_flow() {
        let (client, vip, backend) = ("10.0.0.7:4000", "10.0.0.2:80", "10.0.0.8:80");
        let entries = [
            entry(FlowOrigin::Reply, [backend, client, vip, client], 5),
            entry(FlowOrigin::Vip, [client, vip, client, backend], 7),
        ];
        let shown: Vec<_> = conversations(&entries)
            .map(|(forward, back)| json!(show_flow(forward, back)))
            .collect();
        assert_eq!(shown.len(), 1);
        for (field, value) in [
            ("source", json!(client)),
            ("destination", json!(vip)),
            ("backend", json!(backend)),
            ("verdict", json!("established")),
            ("packets", json!(7)),
            ("answer_bytes", json!(500)),
        ] {
            assert_eq!(shown[0][field], value, "{field}");
        }
    }
}
