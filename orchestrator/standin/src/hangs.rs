//! Reports when orchd hangs. orchd cannot do that itself, and systemd shows it as running until the
//! watchdog ends it.

use std::time::Duration;

use crate::relay::Relay;
use crate::systemd::Priority;

/// Time between two probes, and time that orchd has to answer one.
pub const PATIENCE: Duration = Duration::from_secs(5);

/// Probes orchd, and passes one line to `log` when a hang begins and one when it ends. Never ends.
pub async fn report(orchd: Relay, patience: Duration, mut log: impl FnMut(Priority, &str)) {
    let mut hung = false;
    loop {
        let hangs = !orchd.lives(patience).await;
        match (hung, hangs) {
            (false, true) => log(
                Priority::Error,
                "orchd hangs: it does not answer. systemd restarts it within a minute; if not, \
                 use `systemctl restart orchd`",
            ),
            (true, false) => log(Priority::Info, "orchd no longer hangs"),
            (false, false) | (true, true) => {}
        }
        hung = hangs;
        tokio::time::sleep(patience).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;
    use crate::relay::Limits;
    use crate::socket::bind;

    #[tokio::test]
    async fn hang_of_orchd_is_logged_once_and_so_is_its_end() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("driver.sock");
        let (orchd, file) = bind(&socket).unwrap();
        let (sender, mut lines) = mpsc::unbounded_channel();
        let log = move |priority, _: &str| sender.send(priority).unwrap();
        let relay = Relay::new(socket, Limits::default());
        tokio::spawn(report(relay, Duration::from_millis(10), log));
        // Three probes get no answer.
        let mut unanswered = Vec::new();
        while unanswered.len() < 3 {
            unanswered.push(orchd.accept().await.unwrap());
        }
        drop((orchd, file));
        assert_eq!(lines.recv().await, Some(Priority::Error));
        assert_eq!(lines.recv().await, Some(Priority::Info));
    }
}
