//! The streams that a page reads, as lines of JSON: the view, and the logs of a service.
//!
//! A line is made when the browser has taken the one before. So a slow browser gets fewer and
//! larger differences, and nothing waits for it or piles up.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use anstream::adapter::strip_str;
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use futures_util::{Stream, StreamExt as _, stream};
use http::header::CONTENT_TYPE;
use orch_core::control::{find_service, task_name};
use orch_core::store::State as Store;
use orchd_cluster::manager::now;
use orchd_node::engine::LogText;
use serde::Serialize;
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::audience::Audience;
use super::feed::{Feed, Feeds};
use super::view::View;
use crate::access::caller::Caller;
use crate::context::Api;
use crate::error::ApiError;
use crate::peers::logs::{self, Author, Selection, Source, TaskLines, Wish};
use crate::wire::extract::{Params, Path};

/// Pages that may be open at the same time, and logs.
const STREAMS: usize = 32;
/// After this silence, an empty line shows the browser that the stream is alive.
const HEARTBEAT: Duration = Duration::from_secs(5);
/// Past lines of each task's log that are shown.
const TAIL: u32 = 200;
/// Past lines of each task's log that are searched or downloaded.
const LONG_TAIL: u32 = 100_000;

#[derive(Clone)]
struct Streams {
    api: Api,
    feeds: Feeds,
    views: Arc<Semaphore>,
    logs: Arc<Semaphore>,
}

pub fn router(api: Api) -> Router {
    let streams = Streams {
        api,
        feeds: Feeds::default(),
        views: Arc::new(Semaphore::new(STREAMS)),
        logs: Arc::new(Semaphore::new(STREAMS)),
    };
    let router = Router::new().route("/view", get(view));
    router.route("/logs/{id}", get(logs)).with_state(streams)
}

/// The right to read a stream.
struct Ticket {
    _place: OwnedSemaphorePermit,
    time_left: Duration,
}

impl Ticket {
    fn take(caller: &Caller, of: &Arc<Semaphore>, kind: &str) -> Result<Self, ApiError> {
        let time_left = caller
            .identity()
            .expires_at
            .map_or(Duration::MAX, |end| end.since(now()));
        let _place = Arc::clone(of).try_acquire_owned().map_err(|_| {
            ApiError::unavailable(format!(
                "This manager already has {STREAMS} open {kind}. Close one, or use another \
                 manager."
            ))
        })?;
        Ok(Self { _place, time_left })
    }

    /// The answer with these lines, until the login ends.
    fn answer(self, lines: impl Stream<Item = String> + Send + 'static) -> Response {
        let lines = Box::pin(lines.take_until(tokio::time::sleep(self.time_left)));
        let lines = stream::unfold((lines, self), async |(mut lines, ticket)| {
            let line = tokio::time::timeout(HEARTBEAT, lines.next()).await;
            let line = line.unwrap_or_else(|_| Some("{}\n".to_owned()))?;
            Some((Ok::<_, Infallible>(line), (lines, ticket)))
        });
        (
            [(CONTENT_TYPE, "application/x-ndjson")],
            Body::from_stream(lines),
        )
            .into_response()
    }
}

async fn view(State(streams): State<Streams>, caller: Caller) -> Result<Response, ApiError> {
    let Streams {
        api, feeds, views, ..
    } = streams;
    let ticket = Ticket::take(&caller, &views, "pages")?;
    let feed = feeds.join(api.manager()?, api.recorded.clone(), Audience::of(&caller));
    Ok(ticket.answer(changes(feed)))
}

/// The whole view first, then its differences and the traffic.
fn changes(feed: Arc<Feed>) -> impl Stream<Item = String> + Send {
    // The feed's own receivers have seen no value, so these copies begin with the current ones.
    let start = (
        feed.view.clone(),
        feed.traffic.clone(),
        None::<Arc<View>>,
        feed,
    );
    stream::unfold(start, async |(mut views, mut traffic, mut sent, feed)| {
        let line = loop {
            tokio::select! {
                changed = views.changed() => {
                    changed.ok()?;
                    let view = Arc::clone(&views.borrow_and_update());
                    let line = difference(sent.replace(Arc::clone(&view)).as_deref(), &view);
                    if let Some(line) = line {
                        break line;
                    }
                }
                Ok(()) = traffic.changed(), if sent.is_some() => {
                    break format!("{{\"set\":{{\"traffic\":{}}}}}\n", *traffic.borrow_and_update());
                }
            }
        };
        Some((line, (views, traffic, sent, feed)))
    })
}

/// The line that leads from one view to the next; `None` if they are equal. Keys consist of ids,
/// which need no escaping.
fn difference(sent: Option<&View>, view: &View) -> Option<String> {
    let differs =
        |(key, part): &(&String, &String)| sent.is_none_or(|sent| sent.get(*key) != Some(part));
    let set = view
        .iter()
        .filter(differs)
        .map(|(key, part)| format!("\"{key}\":{part}"));
    let set = set.collect::<Vec<_>>().join(",");
    let Some(sent) = sent else {
        return Some(format!("{{\"reset\":true,\"set\":{{{set}}}}}\n"));
    };
    let gone: Vec<&String> = sent.keys().filter(|key| !view.contains_key(*key)).collect();
    let differs = !set.is_empty() || !gone.is_empty();
    differs.then(|| format!("{{\"set\":{{{set}}},\"remove\":{}}}\n", json!(gone)))
}

/// With `search=TEXT`, only the lines that have it. With `download=true`, the stream ends after the
/// past lines.
async fn logs(
    State(Streams { api, logs, .. }): State<Streams>,
    Path(service): Path,
    params: Params,
    caller: Caller,
) -> Result<Response, ApiError> {
    let ticket = Ticket::take(&caller, &logs, "logs")?;
    let manager = api.manager()?;
    let (search, is_download) = (
        params.text("search").to_lowercase(),
        params.truth("download")?,
    );
    let is_long = is_download || !search.is_empty();
    let selection = Selection {
        follow: !is_download,
        tail: Some(if is_long { LONG_TAIL } else { TAIL }),
        ..Selection::default()
    };
    let id = find_service(&manager.state(), &service)?.id.clone();
    let wish = Wish::Read(Source::Service { id, slot: None }, selection);
    let lines = logs::read(&api, stream::iter([wish]))?.map(move |lines| match lines {
        Ok(lines) => log_lines(&manager.state(), &lines, &search),
        Err(error) => format!("{}\n", json!({ "error": error.to_string() })),
    });
    let lines = lines.filter(|lines| ready(!lines.is_empty()));
    let end = is_download.then(|| "{\"end\":true}\n".to_owned());
    Ok(ticket.answer(lines.chain(stream::iter(end))))
}

/// A line of a log, or a part of a long one.
#[derive(Serialize)]
struct Entry<'a> {
    task: &'a str,
    host: &'a str,
    time: &'a str,
    stderr: bool,
    text: &'a str,
    /// Whether the task's next entry is the rest of this line.
    continues: bool,
}

/// The lines that have the lowercase text `search`, and the notices about lines that are missing.
fn log_lines(state: &Store, lines: &TaskLines, search: &str) -> String {
    let task = task_name(state, &lines.task);
    let node = state.node(&lines.node);
    let host = node.map_or(lines.node.as_str(), |node| node.name());
    let entry = |line: &LogText| {
        let text = String::from_utf8_lossy(&line.text);
        let entry = Entry {
            task: &task,
            host,
            time: &line.time,
            stderr: line.stderr,
            text: text.trim_end_matches(['\r', '\n']),
            continues: search.is_empty() && !text.ends_with('\n'),
        };
        let is_wanted = lines.author == Author::Orchd || shows(entry.text, search);
        is_wanted.then(|| format!("{}\n", json!(entry)))
    };
    lines.lines.iter().filter_map(entry).collect()
}

/// Whether a line has the lowercase text `search` as the page shows it, without color codes.
fn shows(line: &str, search: &str) -> bool {
    search.is_empty() || strip_str(line).to_string().to_lowercase().contains(search)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn search_finds_text_across_color_codes() {
        let line = "\x1b[31mERROR\x1b[0m: disk full";
        assert!(shows(line, "error: disk"));
        assert!(!shows(line, "31m"));
    }

    #[test]
    fn browser_gets_the_whole_view_first_and_then_only_differences() {
        let view = |parts: &[(&str, &str)]| -> View {
            parts
                .iter()
                .map(|(key, part)| ((*key).into(), (*part).into()))
                .collect()
        };
        let line = |sent, view| serde_json::from_str::<Value>(&difference(sent, view)?).ok();
        let first = view(&[("a", "1"), ("b", "2"), ("c", "3")]);
        let second = view(&[("a", "1"), ("b", "4")]);
        let whole = json!({"reset": true, "set": {"a": 1, "b": 2, "c": 3}});
        assert_eq!(line(None, &first), Some(whole));
        let changed = json!({"set": {"b": 4}, "remove": ["c"]});
        assert_eq!(line(Some(&first), &second), Some(changed));
        assert_eq!(difference(Some(&second), &second), None);
    }
}
