//! Tracks the streams of execs, so that one that is cut does not look like a success.
//!
//! A hijacked connection cannot report an error in either direction. Clients inspect the exec when
//! its output ends, and read a missing exit code as 0: so that inspection fails after a cut.
//! Processes read a cut as the end of their input: so they are killed first.

mod kill;

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::middleware::Next;
use axum::response::Response;
use futures_util::future::join_all;
use http::Request;
use tokio_util::sync::CancellationToken;

use crate::engine::upstream::Upstream;
use crate::error::ApiError;
use crate::server::connections::UnderWay;

/// Number of cut execs that are remembered. Clients inspect an exec right after its stream.
const REMEMBERED: usize = 4096;
/// Length of an engine's exec id. The id of an exec on another host begins with it.
const ENGINE_ID: usize = 64;
/// How long a stopping orchd waits for the engine to name the processes of open execs.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// The execs whose streams pass through this orchd.
pub struct Execs {
    upstream: Upstream,
    /// Has an empty file for each open stream, which tells the next orchd that it was cut.
    directory: PathBuf,
    shutdown: CancellationToken,
    streams: Mutex<Streams>,
}

#[derive(Default)]
struct Streams {
    open: BTreeMap<String, Weak<OpenExec>>,
    /// Ids with the reason, the newest first.
    cut: VecDeque<(String, String)>,
}

impl Execs {
    /// Counts the streams that the previous orchd left in `directory` as cut.
    pub fn new(upstream: Upstream, directory: PathBuf, shutdown: CancellationToken) -> Arc<Self> {
        let mut streams = Streams::default();
        for marker in fs::read_dir(&directory).into_iter().flatten().flatten() {
            let id = marker.file_name().to_string_lossy().into_owned();
            streams
                .cut
                .push_front((id, "orchd was restarted".to_owned()));
            drop(fs::remove_file(marker.path()));
        }
        Arc::new(Self {
            upstream,
            directory,
            shutdown,
            streams: Mutex::new(streams),
        })
    }

    /// Kills the processes whose input ends only because orchd stops.
    pub async fn abort_inputs(&self) {
        let open: Vec<_> = self
            .streams()
            .open
            .values()
            .filter_map(Weak::upgrade)
            .collect();
        let aborted = join_all(open.iter().map(|exec| exec.abort_input()));
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, aborted)
            .await
            .is_err()
        {
            tracing::warn!("the engine does not answer: execs may act on incomplete input");
        }
    }

    fn streams(&self) -> MutexGuard<'_, Streams> {
        self.streams.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` if the exec has a stream already. The engine refuses a second one.
    fn open(self: &Arc<Self>, id: &str) -> Option<Arc<OpenExec>> {
        let mut streams = self.streams();
        if streams.open.contains_key(id) {
            return None;
        }
        let exec = Arc::new(OpenExec {
            execs: Arc::clone(self),
            id: id.to_owned(),
            is_input_open: AtomicBool::new(false),
        });
        streams.open.insert(id.to_owned(), Arc::downgrade(&exec));
        drop(streams);
        let created = fs::create_dir_all(&self.directory);
        if let Err(error) = created.and_then(|()| fs::write(self.directory.join(id), "")) {
            tracing::debug!(%error, id, "cannot record an open exec");
        }
        Some(exec)
    }

    fn refuse_if_cut(&self, id: &str) -> Result<(), ApiError> {
        match self.streams().cut.iter().find(|(cut, _)| cut == id) {
            Some((_, reason)) => Err(ApiError::unavailable(format!(
                "the stream of this exec was cut: {reason}. Its input and output may be \
                 incomplete, and the process may still run"
            ))),
            None => Ok(()),
        }
    }
}

/// The stream of an exec. It is among the extensions of the request that starts it.
pub struct OpenExec {
    execs: Arc<Execs>,
    id: String,
    is_input_open: AtomicBool,
}

impl OpenExec {
    /// Makes inspections of the exec fail from now on.
    pub fn mark_cut(&self, reason: &str) {
        let cut = &mut self.execs.streams().cut;
        cut.push_front((self.id.clone(), reason.to_owned()));
        cut.truncate(REMEMBERED);
    }

    /// Sets whether the client may still send input.
    pub fn set_input_open(&self, is_open: bool) {
        self.is_input_open.store(is_open, Ordering::Relaxed);
    }

    /// Kills the process, if it runs on this host and has not received all of its input.
    pub async fn abort_input(&self) {
        if self.is_input_open.load(Ordering::Relaxed) {
            kill::readers(&self.execs.upstream, &self.id[..ENGINE_ID]).await;
            self.set_input_open(false);
        }
    }
}

impl Drop for OpenExec {
    fn drop(&mut self) {
        if !self.execs.shutdown.is_cancelled() {
            drop(fs::remove_file(self.execs.directory.join(&self.id)));
        }
        self.execs.streams().open.remove(&self.id);
    }
}

/// Registers the execs that are started, and refuses to inspect those that were cut.
pub async fn track(
    State(execs): State<Arc<Execs>>,
    mut request: Request<Body>,
    next: Next,
) -> Result<Response, ApiError> {
    let path = request.uri().path().strip_prefix("/exec/");
    let is_id = |id: &str| id.len() >= ENGINE_ID && id.bytes().all(|b| b.is_ascii_hexdigit());
    match path.and_then(|rest| rest.split_once('/')) {
        Some((id, "json")) => execs.refuse_if_cut(id)?,
        Some((id, "start")) if is_id(id) => {
            if let Some(under_way) = request.extensions().get::<UnderWay>()
                && let Some(exec) = execs.open(id)
            {
                under_way.keep(Arc::clone(&exec));
                request.extensions_mut().insert(exec);
            }
        }
        Some(_) | None => {}
    }
    Ok(next.run(request).await)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_streams_that_were_open_when_orchd_ended_count_as_cut_after_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let start = || {
            let upstream = Upstream::new(&directory.path().join("no-engine.sock"));
            Execs::new(
                upstream,
                directory.path().join("execs"),
                CancellationToken::new(),
            )
        };
        let before = start();
        drop(before.open("finished"));
        let (stopped, _crashed) = (before.open("stopped"), before.open("crashed"));
        drop(before.open("crashed"));
        before.shutdown.cancel();
        drop(stopped);
        let after = start();
        let is_cut = ["finished", "stopped", "crashed"].map(|id| after.refuse_if_cut(id).is_err());
        assert_eq!(is_cut, [false, true, true]);
    }
}
