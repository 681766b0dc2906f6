//! A node's reports on whether it can work, and on how full it is.
//!
//! Unlike other reports, they neither wait for a connection nor are repeated: they would be stale.

use std::time::Duration;

use orch_core::fitness::FitnessReport;
use orch_core::sleep::ActivityReport;
use orch_core::usage::NodeSample;
use orch_proto::{ReportActivityRequest, ReportFitnessRequest, ReportUsageRequest};

use super::client::{ManagerClient, dispatcher};
use super::limits::in_time;
use super::{RpcError, wire};

impl ManagerClient {
    /// Reports whether the engine, the disks and the tunnels work.
    pub async fn report_fitness(&self, report: &FitnessReport) -> Result<(), RpcError> {
        let report = wire::encode(report)?;
        let mut client = dispatcher(self.connection(Duration::ZERO).await?.channel);
        send(client.report_fitness(ReportFitnessRequest { report })).await
    }

    /// Reports the use of CPU and memory. Returns whether samples must include the tasks' details,
    /// for managers that do not ask for them.
    pub async fn report_usage(&self, sample: &NodeSample) -> Result<bool, RpcError> {
        let sample = wire::encode(sample)?;
        let mut client = dispatcher(self.connection(Duration::ZERO).await?.channel);
        let call = client.report_usage(ReportUsageRequest { sample });
        let response = in_time(async { Ok(call.await?) }).await?;
        Ok(!response.into_inner().details_on_demand)
    }

    /// Reports the clients of sleep groups.
    pub async fn report_activity(&self, report: &ActivityReport) -> Result<(), RpcError> {
        let report = wire::encode(report)?;
        let mut client = dispatcher(self.connection(Duration::ZERO).await?.channel);
        send(client.report_activity(ReportActivityRequest { report })).await
    }
}

async fn send<T>(call: impl Future<Output = Result<T, tonic::Status>>) -> Result<(), RpcError> {
    match in_time(async { Ok(call.await?) }).await {
        // A leader of an older release has no use for it.
        Err(RpcError::Refused {
            code: tonic::Code::Unimplemented,
            ..
        }) => Ok(()),
        outcome => outcome.map(drop),
    }
}
