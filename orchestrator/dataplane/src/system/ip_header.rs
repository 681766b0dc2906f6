//! Writes the IP headers of the packets that orchd makes itself.

use orch_ebpf_common::{Address, headers};

/// The IP header before `length` bytes of a transport protocol.
pub(crate) fn ip_header(from: &Address, to: &Address, protocol: u8, length: u16) -> Vec<u8> {
    if from.is_v4() {
        let header = headers::Ipv4Header::new(from.v4(), to.v4(), protocol, length);
        return ipv4_bytes(&header);
    }
    let mut bytes = vec![0x60, 0, 0, 0];
    bytes.extend(length.to_be_bytes());
    bytes.extend([protocol, 64]);
    bytes.extend(from.bytes());
    bytes.extend(to.bytes());
    bytes
}

fn ipv4_bytes(header: &headers::Ipv4Header) -> Vec<u8> {
    let mut bytes = vec![header.version_ihl, header.tos];
    for field in [header.total_len, header.id, header.fragment] {
        bytes.extend(field.bytes());
    }
    bytes.extend([header.ttl, header.protocol]);
    bytes.extend(header.checksum.bytes());
    bytes.extend(header.source.bytes());
    bytes.extend(header.destination.bytes());
    bytes
}
