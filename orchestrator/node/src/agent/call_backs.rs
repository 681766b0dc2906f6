//! Passes the managers' requests for calls back on to the API, which answers them.

use std::time::Duration;

use orchd_link::ManagerClient;
use orchd_link::call_back::CallBack;
use orchd_loops::Backoff;
use tokio::sync::broadcast;

/// Pause before the managers are asked for requests again; doubles up to [`MAX_PAUSE`] while they
/// refuse.
const MIN_PAUSE: Duration = Duration::from_millis(200);
const MAX_PAUSE: Duration = Duration::from_secs(8);

/// Passes requests on for as long as the agent runs.
pub(super) async fn pass_on(client: ManagerClient, call_backs: broadcast::Sender<CallBack>) {
    let mut backoff = Backoff::new(MIN_PAUSE, MAX_PAUSE);
    loop {
        match client.call_requests().await {
            Ok(mut requests) => {
                backoff.reset();
                while let Some(request) = requests.next().await {
                    // This fails until the API has started. The manager reports a time-out.
                    drop(call_backs.send(client.call_back(request)));
                }
            }
            Err(error) => tracing::debug!(%error, "no manager asks for calls back"),
        }
        backoff.wait().await;
    }
}
