//! The logs of tasks on all nodes, merged into one stream.
//!
//! The manager that a client has asked reads each task's log from its engine, over a call back
//! like an exec. A slow reader fills only its own connections. The lines of one task are in order;
//! those of several are in the order in which they arrive.
//!
//! | Module | Subject |
//! |---|---|
//! | this one | which tasks are read |
//! | `task` | reads one task's log, and continues it after a break |
//! | `lines` | finds the lines in the engine's bytes, and those that were read before |

mod lines;
mod task;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;

use futures_util::{Stream, StreamExt as _};
use orch_core::base::ids::{NodeId, ServiceId, TaskId};
use orch_core::objects::Task;
use orch_core::objects::task::SlotId;
use orch_core::store::State;
use orch_core::tasks::task_state::TaskState;
use orchd_cluster::rpc::control::Control;
use orchd_node::engine::LogText;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use crate::context::Api;
use crate::engine::upstream::Upstream;
use crate::error::ApiError;
pub use lines::nanoseconds;
pub use task::TASK_LOG;
use task::{Outcome, TaskLog};

/// Logs that one reader requests from a node at a time. A followed log counts until it is open.
const PARALLEL_LOGS: usize = 16;

/// Which lines of a log are wanted. Times are in nanoseconds since 1970.
#[derive(Debug, Clone, Copy, Default)]
pub struct Selection {
    /// The only stream that is wanted, if not both are.
    pub only: Option<Output>,
    /// Continues with later lines, and with later tasks.
    pub follow: bool,
    /// The number of last lines; `None` for all.
    pub tail: Option<u32>,
    pub since: u64,
    pub until: Option<u64>,
}

impl Selection {
    /// The same without the lines that earlier tasks have written in the container of this one.
    fn of(self, task: &Task) -> Self {
        let inherited_at = task.status.inherited_at.unwrap_or_default();
        let since = self.since.max(inherited_at.as_nanos());
        Self { since, ..self }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    Stdout,
    Stderr,
}

/// Tasks whose logs are wanted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    Service { id: ServiceId, slot: Option<u64> },
    Task(TaskId),
}

impl Source {
    fn has(&self, task: &Task) -> bool {
        match self {
            Self::Service { id, slot } => {
                let is_in = |slot| task.slot().and_then(SlotId::number) == Some(slot);
                task.service() == Some(id) && slot.is_none_or(is_in)
            }
            Self::Task(id) => task.id == *id,
        }
    }

    fn tasks<'a>(&self, state: &'a State) -> Vec<&'a Arc<Task>> {
        match self {
            Self::Service { id, .. } => {
                let tasks = state.tasks_of(Some(id));
                tasks.filter(|task| self.has(task)).collect()
            }
            Self::Task(id) => state.task(id).into_iter().collect(),
        }
    }
}

/// What a reader asks for.
pub enum Wish {
    Read(Source, Selection),
    /// Follow no longer: read the lines that exist by now, and end.
    Finish,
}

/// Lines of one task's log, in their order.
pub struct TaskLines {
    /// As it was when its log began.
    pub task: Arc<Task>,
    pub node: NodeId,
    pub author: Author,
    pub lines: Vec<LogText>,
}

/// Who has written lines in a task's log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Author {
    Task,
    /// It says that lines are missing.
    Orchd,
}

type Sender = mpsc::Sender<Result<TaskLines, ApiError>>;

/// The logs that are wished for, as they come. An error is the last item, and says what is missing.
pub fn read<W: Stream<Item = Wish> + Send + 'static>(
    api: &Api,
    wishes: W,
) -> Result<impl Stream<Item = Result<TaskLines, ApiError>> + Send + Unpin + use<W>, ApiError> {
    let (member, manager) = api.managing_member()?;
    let (out, lines) = mpsc::channel(1);
    let reader = Reader {
        shared: Arc::new(Shared {
            manager,
            own_node: member.node_id.clone(),
            upstream: api.upstream.clone(),
            finish: CancellationToken::new(),
            out: out.clone(),
        }),
        followed: BTreeMap::new(),
        begun: BTreeSet::new(),
        turns: BTreeMap::new(),
        reading: JoinSet::new(),
    };
    tokio::spawn(async move {
        tokio::select! {
            () = out.closed() => {}
            read = reader.run(wishes) => if let Err(error) = read {
                // If this fails, the reader has gone and needs no reason.
                drop(out.send(Err(error)).await);
            }
        }
    });
    Ok(ReceiverStream::new(lines))
}

/// What the logs of one reader have in common.
struct Shared {
    manager: Control,
    own_node: NodeId,
    upstream: Upstream,
    /// Cancelled by [`Wish::Finish`].
    finish: CancellationToken,
    out: Sender,
}

struct Reader {
    shared: Arc<Shared>,
    /// The sources that may get further tasks, with the selection for these.
    followed: BTreeMap<Source, Selection>,
    begun: BTreeSet<TaskId>,
    turns: BTreeMap<NodeId, Arc<Semaphore>>,
    reading: JoinSet<Outcome>,
}

impl Reader {
    async fn run(mut self, wishes: impl Stream<Item = Wish>) -> Result<(), ApiError> {
        let (mut wishes, mut is_open) = (pin!(wishes), true);
        let mut states = self.shared.manager.manager().watch();
        let mut seen = states.borrow_and_update().clone();
        let mut incomplete = Vec::new();
        while is_open || !self.followed.is_empty() || !self.reading.is_empty() {
            let wish = tokio::select! {
                wish = wishes.next(), if is_open => {
                    is_open = matches!(wish, Some(Wish::Read(..)));
                    wish
                }
                changed = states.changed() => {
                    let stopped = "the logs end here: this manager has stopped or was demoted";
                    changed.map_err(|_| ApiError::unavailable(stopped))?;
                    None
                }
                Some(outcome) = self.reading.join_next() => {
                    if let Outcome::Incomplete(task) = outcome.map_err(std::io::Error::other)? {
                        incomplete.push(task.to_string());
                    }
                    None
                }
            };
            let state = states.borrow_and_update().clone();
            self.begin_new_tasks(&seen, &state);
            match wish {
                Some(Wish::Read(source, selection)) => self.add(source, selection, &state),
                Some(Wish::Finish) => {
                    self.followed.clear();
                    self.shared.finish.cancel();
                }
                None => {}
            }
            self.followed.retain(|source, _| match source {
                Source::Service { .. } => true,
                Source::Task(id) => {
                    let is_live = |task: &Arc<Task>| !task.status.state.is_terminal();
                    !self.begun.contains(id) && state.task(id).is_some_and(is_live)
                }
            });
            seen = state;
        }
        if incomplete.is_empty() {
            return Ok(());
        }
        Err(ApiError::unavailable(format!(
            "the end of these tasks' logs is missing: {}; read them again",
            incomplete.join(", ")
        )))
    }

    fn add(&mut self, source: Source, selection: Selection, state: &State) {
        for task in source.tasks(state) {
            // A service's log also has the lines of a container whose first tasks are gone.
            let is_whole = matches!(source, Source::Service { .. })
                && task::sharing(state, task)
                    .all(|other| other.status.inherited_at > task.status.inherited_at);
            self.begin(
                task,
                if is_whole {
                    selection
                } else {
                    selection.of(task)
                },
            );
        }
        if selection.follow {
            // A task that starts later has only new lines.
            let tail = None;
            self.followed
                .insert(source, Selection { tail, ..selection });
        }
    }

    fn begin_new_tasks(&mut self, seen: &State, state: &State) {
        for change in state.changed_tasks(seen) {
            if let Some(task) = change.new {
                let found = self.followed.iter().find(|(source, _)| source.has(task));
                if let Some((_, &selection)) = found {
                    self.begin(task, selection.of(task));
                }
            } else if let Some(removed) = change.old {
                self.begun.remove(&removed.id);
            }
        }
    }

    /// Reads a task's log, unless that has begun already, or the task has no container yet.
    fn begin(&mut self, task: &Arc<Task>, selection: Selection) {
        let (Some(node), Some(container)) = (&task.node, &task.status.container) else {
            return;
        };
        if task.status.state < TaskState::Starting || !self.begun.insert(task.id.clone()) {
            return;
        }
        let turns = self.turns.entry(node.clone());
        let turns = turns.or_insert_with(|| Arc::new(Semaphore::new(PARALLEL_LOGS)));
        let log = TaskLog {
            shared: Arc::clone(&self.shared),
            turns: Arc::clone(turns),
            task: Arc::clone(task),
            node: node.clone(),
            container: container.id.clone(),
            selection,
            position: lines::Position::default(),
            broken_at: None,
            has_noticed: false,
        };
        self.reading.spawn(log.read());
    }
}
