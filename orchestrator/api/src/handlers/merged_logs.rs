//! `POST /orch/logs`: the logs of many services and tasks on one connection.
//!
//! The request's body stays open while the response is sent, so that a client can add services and
//! tasks that appear later, and can end followed logs without losing their last lines.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::pin::pin;

use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use http::header::CONTENT_TYPE;
use orch_api_types::orch::{FailedTask, LogEvent, LogLine, LogOrigin, LogRequest, LogSource};
use orch_core::base::ids::NodeId;
use orch_core::control::{ControlError, find_service, find_task};
use orch_core::objects::Service;
use orch_core::objects::task::{SlotId, TaskOwner};
use orch_core::store::State as Store;
use orchd_cluster::rpc::control::Control;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::StreamReader;

use super::workloads::failed_logs;
use super::workloads::logs::selection;
use crate::access::caller::Caller;
use crate::context::Api;
use crate::error::ApiError;
use crate::peers::logs::{self, Selection, Source, TaskLines, Wish};
use crate::wire::extract::Params;

/// Bytes of a line of the request.
const LONGEST_REQUEST: u64 = 4096;
/// Services whose failed tasks are requested from the nodes at a time.
const PARALLEL_SERVICES: usize = 16;

/// With `follow`, `tail`, `since` and `until`.
pub async fn read(
    State(api): State<Api>,
    caller: Caller,
    params: Params,
    body: Body,
) -> Result<Response, ApiError> {
    let (out, events) = mpsc::channel(1);
    let merger = Merger {
        manager: api.manager()?,
        caller,
        selection: selection(&params)?,
        out,
    };
    let (wishes, wished) = mpsc::channel(1);
    let lines = logs::read(&api, ReceiverStream::new(wished))?;
    tokio::spawn(async move {
        tokio::select! {
            () = merger.out.closed() => {}
            merged = merger.merge(body, wishes, lines) => if let Err(error) = merged {
                merger.send(LogEvent::Error(error.to_string())).await;
            }
        }
    });
    let events = ReceiverStream::new(events).map(|event| {
        let line = serde_json::to_string(&event).unwrap_or_default();
        Ok::<_, Infallible>(line + "\n")
    });
    let kind = [(CONTENT_TYPE, "application/x-ndjson")];
    Ok((kind, Body::from_stream(events)).into_response())
}

fn requests(body: Body) -> impl Stream<Item = Result<LogRequest, ApiError>> {
    let body = StreamReader::new(body.into_data_stream().map_err(std::io::Error::other));
    stream::try_unfold(body, |mut body| async move {
        let mut line = Vec::new();
        let mut limited = (&mut body).take(LONGEST_REQUEST);
        if limited.read_until(b'\n', &mut line).await? == 0 {
            return Ok(None);
        }
        let request = serde_json::from_slice(&line).map_err(|error| {
            ApiError::bad_request(format!("invalid line in the request for logs: {error}"))
        })?;
        Ok(Some((request, body)))
    })
}

struct Merger {
    manager: Control,
    caller: Caller,
    selection: Selection,
    out: mpsc::Sender<LogEvent>,
}

impl Merger {
    /// A task can leave the history at any time. So its kept lines come after the logs that have an
    /// end, which the client may have got of it by then.
    async fn merge(
        &self,
        body: Body,
        wishes: mpsc::Sender<Wish>,
        mut lines: impl Stream<Item = Result<TaskLines, ApiError>> + Unpin,
    ) -> Result<(), ApiError> {
        let passing = async {
            while let Some(lines) = lines.try_next().await? {
                self.send(event(&self.manager.state(), lines)).await;
            }
            Ok(())
        };
        let (sources, ()) = tokio::try_join!(self.take_requests(body, wishes), passing)?;
        if !self.selection.follow {
            let sending = |source| async move { self.send_failed(&source).await };
            let sources = stream::iter(sources);
            sources
                .for_each_concurrent(PARALLEL_SERVICES, sending)
                .await;
        }
        Ok(())
    }

    /// Returns the services.
    async fn take_requests(
        &self,
        body: Body,
        wishes: mpsc::Sender<Wish>,
    ) -> Result<BTreeSet<Source>, ApiError> {
        let wished = requests(body).map_ok(|request| self.wish(request));
        let mut wished = pin!(wished.try_buffered(PARALLEL_SERVICES));
        let mut services = BTreeSet::new();
        while let Some(wish) = wished.try_next().await? {
            let Some(wish) = wish else { continue };
            if let Wish::Read(source @ Source::Service { .. }, _) = &wish {
                services.insert(source.clone());
            }
            let is_last = matches!(wish, Wish::Finish);
            if wishes.send(wish).await.is_err() || is_last {
                break;
            }
        }
        Ok(services)
    }

    /// `None` for an object that is gone. Fails unless the caller may read the object's log.
    async fn wish(&self, request: LogRequest) -> Result<Option<Wish>, ApiError> {
        let state = self.manager.state();
        let (source, is_whole) = match request {
            LogRequest::Finish => return Ok(Some(Wish::Finish)),
            LogRequest::Service(LogSource { id, slot, whole }) => {
                let service = match find_service(&state, &id) {
                    Err(error @ ControlError::NotFound { .. }) => {
                        let warning = format!("The logs of {id} are missing: {error}");
                        self.send(LogEvent::Warning(warning)).await;
                        return Ok(None);
                    }
                    service => service?,
                };
                let what = format!("service {id}");
                self.caller.check_sees(&what, &service.spec.labels)?;
                let id = service.id.clone();
                (Source::Service { id, slot }, whole)
            }
            LogRequest::Task(LogSource { id, whole, .. }) => {
                let task = match find_task(&state, &id) {
                    // It has left the history since the client listed it.
                    Err(ControlError::NotFound { .. }) => return Ok(None),
                    task => task?,
                };
                if !self.caller.sees_task(&state, &task) {
                    return Err(self.caller.outside(&format!("task {id}")));
                }
                (Source::Task(task.id.clone()), whole)
            }
        };
        let mut selection = self.selection;
        if selection.follow {
            self.send_failed(&source).await;
        }
        if is_whole {
            (selection.since, selection.tail) = (0, None);
        }
        Ok(Some(Wish::Read(source, selection)))
    }

    /// Sends what the nodes have kept of a service's failed tasks. A bare `tail` asks only for
    /// recent lines.
    async fn send_failed(&self, source: &Source) {
        let Selection {
            tail, since, until, ..
        } = self.selection;
        let is_recent = tail == Some(0) || (tail.is_some() && since == 0 && until.is_none());
        let (Source::Service { id, slot }, false) = (source, is_recent) else {
            return;
        };
        let state = self.manager.state();
        let Some(service) = state.service(id) else {
            return;
        };
        let found = failed_logs::gather(&self.manager, id, since, until).await;
        for mut task in found.tasks {
            if slot.is_none_or(|slot| slot == task.slot) {
                let surplus = tail.map(|tail| task.lines.len().saturating_sub(tail as usize));
                task.lines.drain(..surplus.unwrap_or(0));
                let origin = failed_origin(&state, service, &task);
                self.send(LogEvent::Failed { origin, task }).await;
            }
        }
        for warning in found.warnings {
            let name = &service.spec.name;
            let warning = format!("The logs of {name} may be incomplete: {warning}");
            self.send(LogEvent::Warning(warning)).await;
        }
    }

    async fn send(&self, event: LogEvent) {
        // If this fails, the client has gone, and the merging ends.
        drop(self.out.send(event).await);
    }
}

fn event(
    state: &Store,
    TaskLines {
        task, node, lines, ..
    }: TaskLines,
) -> LogEvent {
    let (service_id, service) = match &task.owner {
        TaskOwner::Service { id, name, .. } => (id.to_string(), name.clone()),
        TaskOwner::Attachment { .. } => Default::default(),
    };
    let origin = LogOrigin {
        task_id: task.id.to_string(),
        service_id,
        service,
        slot: task.slot().and_then(SlotId::number).unwrap_or_default(),
        node_id: node.to_string(),
        host: host(state, node.as_str()),
        terminal: task.spec.container.tty,
    };
    let lines = lines.into_iter().map(|line| LogLine {
        time: line.time,
        stderr: line.stderr,
        details: line.details,
        data: BASE64_STANDARD.encode(line.text),
    });
    let lines = lines.collect();
    LogEvent::Lines { origin, lines }
}

fn failed_origin(state: &Store, service: &Service, task: &FailedTask) -> LogOrigin {
    LogOrigin {
        task_id: task.id.clone(),
        service_id: service.id.to_string(),
        service: service.spec.name.clone(),
        slot: task.slot,
        node_id: task.node_id.clone(),
        host: host(state, &task.node_id),
        terminal: service.spec.task.container.tty,
    }
}

fn host(state: &Store, node: &str) -> String {
    let known = NodeId::parse(node).ok().and_then(|id| state.node(&id));
    let description = known.and_then(|known| known.description.as_ref());
    description.map_or(node, |it| &it.hostname).to_owned()
}
