//! Messages to a family of generic netlink, such as WireGuard's.

use std::fmt::Debug;
use std::io;

use netlink_packet_generic::ctrl::nlas::GenlCtrlAttrs;
use netlink_packet_generic::ctrl::{GenlCtrl, GenlCtrlCmd};
use netlink_packet_generic::{GenlFamily, GenlHeader, GenlMessage};
use rtnetlink::packet_core::{
    Emitable, NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload,
    ParseableParametrized,
};
use rtnetlink::sys::protocols::NETLINK_GENERIC;
use rtnetlink::sys::{Socket, SocketAddr};

/// The messages of a family.
pub(crate) trait Message:
    GenlFamily + Emitable + ParseableParametrized<[u8], GenlHeader> + Debug
{
}

impl<F> Message for F where
    F: GenlFamily + Emitable + ParseableParametrized<[u8], GenlHeader> + Debug
{
}

/// Sends a message to its family in this thread's network namespace, and returns the answers. With
/// `is_list`, it asks for a list, which may take several of them.
pub(crate) fn ask_family<F: Message>(message: F, is_list: bool) -> io::Result<Vec<F>> {
    let socket = Socket::new(NETLINK_GENERIC)?;
    // The kernel has each answer ready when it is read, so nothing is waited for.
    socket.set_non_blocking(true)?;
    let look_up = GenlMessage::from_payload(GenlCtrl {
        cmd: GenlCtrlCmd::GetFamily,
        nlas: vec![GenlCtrlAttrs::FamilyName(F::family_name().to_owned())],
    });
    let found = exchange(&socket, look_up, NLM_F_ACK)?.into_iter();
    let mut message = GenlMessage::from_payload(message);
    for attribute in found.flat_map(|family| family.nlas) {
        if let GenlCtrlAttrs::FamilyId(id) = attribute {
            message.set_resolved_family_id(id);
        }
    }
    let flags = if is_list { NLM_F_DUMP } else { NLM_F_ACK };
    exchange(&socket, message, flags)
}

fn exchange<F: Message>(
    socket: &Socket,
    message: GenlMessage<F>,
    flags: u16,
) -> io::Result<Vec<F>> {
    let mut message = NetlinkMessage::from(message);
    message.header.flags = NLM_F_REQUEST | flags;
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    socket.send_to(&bytes, &SocketAddr::new(0, 0), 0)?;
    let mut answers = Vec::new();
    loop {
        let (bytes, _) = socket.recv_from_full()?;
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            let answer = NetlinkMessage::<GenlMessage<F>>::deserialize(rest);
            let answer = answer.map_err(io::Error::other)?;
            let length = (answer.header.length as usize).next_multiple_of(4);
            rest = rest.get(length..).unwrap_or_default();
            if let NetlinkPayload::InnerMessage(answer) = answer.payload {
                answers.push(answer.payload);
            } else if let NetlinkPayload::Error(status) = answer.payload
                && status.code.is_some()
            {
                return Err(status.to_io());
            } else {
                // An acknowledgement, or the end of the list.
                return Ok(answers);
            }
        }
    }
}
