//! Keeps the view current while at least one page is open. All pages share it, and nothing runs
//! without one.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use orchd_cluster::rpc::control::Control;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::view::{self, View};
use super::{events, traffic};
use crate::handlers::event_log::EventLog;

/// Shortest pause between two views.
const PAUSE: Duration = Duration::from_millis(250);
/// In a large cluster, the pause is this many times as long as making a view takes.
const PAUSE_FACTOR: u32 = 4;
/// Events that are shown.
const EVENTS: usize = 100;

/// The current view and traffic. The channels close when this host stops being a manager.
pub struct Feed {
    pub view: watch::Receiver<Arc<View>>,
    /// JSON; empty at first.
    pub traffic: watch::Receiver<String>,
    _task: AbortOnDropHandle<()>,
}

/// The feed, while there is one. Clones share it.
#[derive(Clone, Default)]
pub struct Feeds(Arc<Mutex<Weak<Feed>>>);

impl Feeds {
    /// The running feed, or a new one. It ends when its last user drops it.
    pub fn join(&self, manager: Control, events: EventLog) -> Arc<Feed> {
        let mut current = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let running = current
            .upgrade()
            .filter(|feed| feed.view.has_changed().is_ok());
        running.unwrap_or_else(|| {
            let (views, view) = watch::channel(Arc::default());
            let (figures, traffic) = watch::channel(String::new());
            let task = tokio::spawn(async move {
                tokio::select! {
                    _ = follow(&manager, &events, views) => {}
                    () = traffic::follow(manager.clone(), figures) => {}
                }
            });
            let _task = AbortOnDropHandle::new(task);
            let feed = Arc::new(Feed {
                view,
                traffic,
                _task,
            });
            *current = Arc::downgrade(&feed);
            feed
        })
    }
}

/// Makes a view after each change. Returns when the manager has stopped.
async fn follow(manager: &Control, log: &EventLog, views: watch::Sender<Arc<View>>) -> Option<()> {
    let (mut states, mut leadership) = (manager.manager().watch(), manager.manager().leadership());
    let mut logged = log.changes();
    // Until then, the state is one of the past.
    manager.manager().resumed().await.ok()?;
    loop {
        let began = Instant::now();
        let state = states.borrow_and_update().clone();
        let leader = leadership.borrow_and_update().leader;
        logged.mark_unchanged();
        let making = move || view::of(&state, leader, &orchd_node::host::name());
        let mut view = tokio::task::spawn_blocking(making).await.ok()?;
        let events = log.latest(EVENTS, events::show).into_iter();
        view.extend(events.map(|(number, event)| (format!("event/{number}"), event.to_string())));
        views.send_replace(Arc::new(view));
        tokio::time::sleep(PAUSE.max(began.elapsed() * PAUSE_FACTOR)).await;
        let changed = tokio::select! {
            changed = states.changed() => changed,
            changed = leadership.changed() => changed,
            changed = logged.changed() => changed,
        };
        changed.ok()?;
    }
}
