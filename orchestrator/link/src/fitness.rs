//! A node's reports on whether it can work, and on how full it is.
//!
//! Unlike other reports, they neither wait for a connection nor are repeated: they would be stale.

use std::time::Duration;

use orch_core::cluster::fitness::FitnessReport;
use orch_core::projects::sleep::ActivityReport;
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

    /// Reports the use of CPU and memory.
    pub async fn report_usage(&self, sample: &NodeSample) -> Result<(), RpcError> {
        let sample = wire::encode(sample)?;
        let mut client = dispatcher(self.connection(Duration::ZERO).await?.channel);
        send(client.report_usage(ReportUsageRequest { sample })).await
    }

    /// Reports the clients of sleep groups.
    pub async fn report_activity(&self, report: &ActivityReport) -> Result<(), RpcError> {
        let report = wire::encode(report)?;
        let mut client = dispatcher(self.connection(Duration::ZERO).await?.channel);
        send(client.report_activity(ReportActivityRequest { report })).await
    }
}

async fn send<T>(call: impl Future<Output = Result<T, tonic::Status>>) -> Result<(), RpcError> {
    in_time(async { Ok(call.await?) }).await.map(drop)
}
