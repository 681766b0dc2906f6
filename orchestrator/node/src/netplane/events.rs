//! Flow events for several listeners, while there are any.
//!
//! The kernel's ring has one reader, and events slow down each new connection a little. So the
//! owner starts one reader with the first listener and ends it after the last.

use std::time::Duration;

use orch_dataplane::{DataPlane, Error, FlowEvent, FlowEvents};
use tokio::sync::{broadcast, mpsc};
use tokio_util::task::AbortOnDropHandle;

use super::Command;

/// Events that are kept for a slow listener. It then loses the oldest ones, and gets an error.
const BACKLOG: usize = 1024;
/// Time between two checks whether there are listeners.
const LOOK: Duration = Duration::from_secs(1);

/// The running reader.
pub(super) struct EventReader {
    events: broadcast::Sender<FlowEvent>,
    _reader: AbortOnDropHandle<()>,
}

impl EventReader {
    /// Switches the programs' events on and starts the reader. Without listeners, the reader asks
    /// the owner to end it through `commands`.
    pub fn start(plane: &mut DataPlane, commands: mpsc::Sender<Command>) -> Result<Self, Error> {
        let ring = plane.flow_events()?;
        plane.switch_events(true)?;
        let (events, _) = broadcast::channel(BACKLOG);
        let reader = tokio::spawn(read(ring, events.clone(), commands));
        Ok(Self {
            events,
            _reader: AbortOnDropHandle::new(reader),
        })
    }

    /// The events from now on.
    pub fn listen(&self) -> broadcast::Receiver<FlowEvent> {
        self.events.subscribe()
    }

    /// Whether there are listeners.
    pub fn has_listeners(&self) -> bool {
        self.events.receiver_count() > 0
    }
}

async fn read(
    mut ring: FlowEvents,
    events: broadcast::Sender<FlowEvent>,
    commands: mpsc::Sender<Command>,
) {
    let mut look = tokio::time::interval(LOOK);
    loop {
        tokio::select! {
            event = ring.next() => match event {
                // This fails without listeners. The owner then ends the reader.
                Ok(event) => drop(events.send(event)),
                Err(error) => {
                    tracing::warn!(%error, "cannot read flow events any more");
                    return;
                }
            },
            _ = look.tick() => {
                let no_listeners = events.receiver_count() == 0;
                if no_listeners && commands.send(Command::NoListeners).await.is_err() {
                    return;
                }
            }
        }
    }
}
