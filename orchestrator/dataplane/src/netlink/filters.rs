//! The filters that get a device's packets one after the other, on kernels without TCX.

use std::collections::BTreeMap;

use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::tc::{TcAttribute, TcHandle, TcMessage};

use super::Netlink;
use crate::error::Error;

impl Netlink {
    /// The kinds of the filters for packets that come in by a device, such as `bpf` or `flower`, by
    /// their priority. The lowest is the first.
    pub async fn filters(&self, device: u32) -> Result<BTreeMap<u16, String>, Error> {
        let mut message = TcMessage::default();
        message.header.index = i32::try_from(device).unwrap_or_default();
        message.header.parent = TcHandle {
            major: TcHandle::CLSACT.major,
            minor: TcHandle::MIN_INGRESS,
        };
        let question = RouteNetlinkMessage::GetTrafficFilter(message);
        let entry = |answer| {
            let RouteNetlinkMessage::NewTrafficFilter(message) = answer else {
                return None;
            };
            filter(message)
        };
        let filters = self.list("list the filters of a device", &question, entry);
        Ok(filters.await?.into_iter().collect())
    }
}

/// The priority and the kind of a filter.
fn filter(message: TcMessage) -> Option<(u16, String)> {
    let kind = message.attributes.into_iter().find_map(|found| {
        let TcAttribute::Kind(kind) = found else {
            return None;
        };
        Some(kind)
    })?;
    // The lower half has the protocol.
    let priority = u16::try_from(message.header.info >> 16).ok()?;
    Some((priority, kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn priority_of_a_traffic_filter_is_read_from_the_upper_half_of_its_info() {
        let mut message = TcMessage::default();
        // 49 for all protocols, in the network's byte order.
        message.header.info = 0x0031_0300;
        message.attributes = vec![TcAttribute::Kind("bpf".to_owned())];
        assert_eq!(filter(message), Some((49, "bpf".to_owned())));
    }
}
