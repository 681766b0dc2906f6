//! Objects and errors as they travel between nodes.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use orch_core::base::codec::{Decode, Encode};
use orch_core::objects::disk::DiskVolumes;
use orch_core::objects::{HostVolumes, VolumeMark};
use orch_proto::ReportVolumesRequest;
use orchd_trust::pki::RootCertificate;
use orchd_trust::pki::chain::Issued;
use tonic::Status;

use super::RpcError;

/// Maximum number of bytes of a message.
pub const MAX_MESSAGE: usize = 64 << 20;

/// Encodes an object as MessagePack with field names.
pub fn encode(object: &(impl Encode + ?Sized)) -> Result<Vec<u8>, Status> {
    object
        .to_bytes()
        .map_err(|e| Status::internal(format!("cannot encode: {e}")))
}

/// Decodes an object that a node sent.
pub fn decode_request<T: Decode>(what: &str, bytes: &[u8]) -> Result<T, Status> {
    T::from_bytes(bytes)
        .map_err(|e| Status::invalid_argument(format!("the {what} cannot be read: {e}")))
}

/// Decodes an object that a manager sent.
pub fn decode_answer<T: Decode>(bytes: &[u8]) -> Result<T, RpcError> {
    T::from_bytes(bytes).map_err(|e| RpcError::BadAnswer(e.to_string()))
}

/// Metadata key of the leader's address, in the refusal of another manager. Empty if it knows none.
const LEADER: &str = "orch-leader";

/// The refusal of a manager that does not lead.
pub fn not_leader(leader: Option<SocketAddr>) -> Status {
    let mut status = Status::unavailable("this manager does not lead the swarm");
    let leader = leader
        .map(|address| address.to_string())
        .unwrap_or_default();
    if let Ok(leader) = leader.parse() {
        status.metadata_mut().insert(LEADER, leader);
    }
    status
}

/// The leader's address in the answer of [`not_leader`]. `None` for any other status.
pub fn leader_elsewhere(status: &Status) -> Option<Option<SocketAddr>> {
    let leader = status.metadata().get(LEADER)?;
    Some(leader.to_str().ok().and_then(|text| text.parse().ok()))
}

/// Reads a manager's answer after it signed a key. `known` are the roots that are trusted so far.
pub fn issued(
    certificate: Vec<u8>,
    intermediates: Vec<Vec<u8>>,
    roots: Vec<Vec<u8>>,
    known: &[RootCertificate],
) -> Result<Issued, RpcError> {
    let roots = roots.into_iter();
    let roots = roots.map(|der| RootCertificate::from_der(der.into()));
    let mut roots = roots.collect::<Result<Vec<_>, _>>()?;
    if roots.is_empty() {
        roots = known.to_vec();
    }
    Ok(Issued {
        certificate: certificate.into(),
        intermediates: intermediates.into_iter().map(Into::into).collect(),
        roots,
    })
}

/// A node's volumes as it reports them.
pub(crate) fn volumes_request(volumes: &HostVolumes) -> Result<ReportVolumesRequest, Status> {
    let numbers = |marks: &BTreeSet<VolumeMark>| marks.iter().map(|mark| mark.0).collect();
    Ok(ReportVolumesRequest {
        volumes: volumes.names.iter().cloned().collect(),
        marks: numbers(&volumes.marks),
        shared: numbers(&volumes.shared),
        unchanged: numbers(&volumes.unchanged),
        stacks: volumes.stacks.iter().cloned().collect(),
        copies: encode(&volumes.copies)?,
    })
}

/// The volumes in a node's report.
pub fn volumes(request: ReportVolumesRequest) -> Result<HostVolumes, Status> {
    let marks = |numbers: Vec<u32>| numbers.into_iter().map(VolumeMark).collect();
    let copies = match request.copies.as_slice() {
        [] => DiskVolumes::new(),
        bytes => decode_request("list of copies", bytes)?,
    };
    Ok(HostVolumes {
        names: request.volumes.into_iter().collect(),
        marks: marks(request.marks),
        shared: marks(request.shared),
        unchanged: marks(request.unchanged),
        stacks: request.stacks.into_iter().collect(),
        copies,
    })
}
