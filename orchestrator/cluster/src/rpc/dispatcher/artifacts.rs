//! The response to a node's report of its artifacts.

use orch_core::base::ids::NodeId;
use orch_core::objects::artifact::Inventory;
use orch_core::tasks::artifacts;
use orch_proto::ReportArtifactsResponse;
use orchd_link::wire;
use tonic::Status;

use crate::manager::ManagerHandle;
use crate::rpc::refused::write_refused;

pub(super) async fn report(
    manager: &ManagerHandle,
    node: NodeId,
    inventory: Inventory,
) -> Result<ReportArtifactsResponse, Status> {
    let report = manager.write(move |tx| {
        let removable = artifacts::report(tx, &node, &inventory);
        Ok((removable, artifacts::standing(tx, &node, &inventory)))
    });
    let (removable, standing) = report.await.map_err(write_refused)?;
    Ok(ReportArtifactsResponse {
        removable: wire::encode(&removable)?,
        standing: wire::encode(&standing)?,
    })
}
