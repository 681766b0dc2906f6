//! What a node has reported about itself, so that it reports only changes.

use tokio::sync::watch;

use super::connection::Connected;

/// The last report that the managers have. Each session begins with a description of the whole
/// node, which may be older than that report: after it, everything counts as changed.
pub struct Reported<T> {
    last: Option<T>,
    connection: watch::Receiver<Option<Connected>>,
}

impl<T: PartialEq> Reported<T> {
    pub(super) fn new(connection: watch::Receiver<Option<Connected>>) -> Self {
        Self {
            last: None,
            connection,
        }
    }

    /// Whether the managers may not know this yet.
    pub fn lacks(&mut self, current: &T) -> bool {
        // An error means that the node is stopping.
        if self.connection.has_changed().unwrap_or(false) {
            self.connection.mark_unchanged();
            self.last = None;
        }
        self.last.as_ref() != Some(current)
    }

    /// Sends a report if the managers may lack it. After a failure, the next call sends it again.
    pub async fn send<Error: std::fmt::Display>(
        &mut self,
        what: &str,
        current: T,
        send: impl AsyncFnOnce(&T) -> Result<(), Error>,
    ) {
        if self.lacks(&current) {
            // The leader may store a report whose response is lost.
            self.last = None;
            match send(&current).await {
                Ok(()) => self.note(current),
                Err(error) => tracing::debug!(%error, "cannot report {what} yet"),
            }
        }
    }

    /// Notes a report that a manager has taken.
    pub fn note(&mut self, report: T) {
        self.last = Some(report);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_is_repeated_after_another_session_has_begun() {
        let (connection, seen) = watch::channel(None);
        let mut reported = Reported::new(seen);
        assert!(reported.lacks(&"has room"));
        reported.note("has room");
        assert!(!reported.lacks(&"has room"));
        // The new session began with a description of the node, which may still say that the disk
        // is full.
        connection.send_replace(None);
        assert!(reported.lacks(&"has room"));
    }
}
