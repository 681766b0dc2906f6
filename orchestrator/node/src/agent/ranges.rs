//! Reports to the managers which addresses this host uses outside of the cluster, so that new
//! networks avoid them.

use std::time::Duration;

use orch_core::objects::HostRanges;
use orchd_link::ManagerClient;
use orchd_link::reported::Reported;
use orchd_loops::Periodic;

/// The loop that reports them.
pub struct Ranges {
    reported: Reported<HostRanges>,
    client: ManagerClient,
}

impl Ranges {
    pub fn new(client: ManagerClient) -> Self {
        let reported = client.reported();
        Self { reported, client }
    }
}

impl Periodic for Ranges {
    /// It also limits the reports of a host whose routes change all the time.
    const PERIOD: Duration = Duration::from_secs(60);

    async fn round(&mut self) {
        let Self { reported, client } = self;
        match orch_dataplane::host_ranges().await {
            Ok(ranges) => {
                let send = async |ranges: &HostRanges| client.report_ranges(ranges).await;
                reported
                    .send("this host's addresses", ranges.into(), send)
                    .await;
            }
            Err(error) => tracing::warn!(%error, "cannot tell which addresses this host uses"),
        }
    }
}
