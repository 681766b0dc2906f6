//! Single messages to the kernel, for subjects that rtnetlink lacks or without a runtime.

use std::io;

use rtnetlink::sys::{Socket, SocketAddr};

/// Bytes of a message's header (`struct nlmsghdr`).
const HEADER: usize = 16;

/// The kernel's answer to a message.
pub(crate) struct Answer(Vec<u8>);

/// A message of this kind.
pub(crate) fn message(kind: i32, flags: i32, payload: &[u8]) -> Vec<u8> {
    let length = (HEADER + payload.len()) as u32;
    let (sequence, port) = (0_u32, 0_u32);
    [
        &length.to_ne_bytes()[..],
        &(kind as u16).to_ne_bytes(),
        &((flags | libc::NLM_F_REQUEST) as u16).to_ne_bytes(),
        &sequence.to_ne_bytes(),
        &port.to_ne_bytes(),
        payload,
    ]
    .concat()
}

/// Sends messages to a part of the kernel in this thread's network namespace, and returns its
/// answer.
pub(crate) fn ask(protocol: isize, messages: &[u8]) -> io::Result<Answer> {
    let socket = Socket::new(protocol)?;
    // The kernel has answered when this returns, so nothing is waited for.
    socket.send_to(messages, &SocketAddr::new(0, 0), 0)?;
    socket.set_non_blocking(true)?;
    let (answer, _) = socket.recv_from_full()?;
    Ok(Answer(answer))
}

impl Answer {
    /// What follows the header, unless the kernel refused.
    pub fn payload(&self) -> io::Result<&[u8]> {
        let field = |at: usize| Some(i32::from_ne_bytes(*self.0.get(at..)?.first_chunk()?));
        let kind = self.0.get(4..).and_then(|rest| rest.first_chunk());
        let is_status =
            kind.map(|kind| u16::from_ne_bytes(*kind)) == Some(libc::NLMSG_ERROR as u16);
        match field(HEADER) {
            Some(status) if is_status && status != 0 => Err(io::Error::from_raw_os_error(-status)),
            _ => Ok(self.0.get(HEADER..).unwrap_or_default()),
        }
    }
}
