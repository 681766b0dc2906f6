//! The kernel's notifications about changes of the network.

use std::io;
use std::sync::Arc;

use futures_util::StreamExt as _;
use rtnetlink::MulticastGroup;
use rtnetlink::sys::protocols::NETLINK_XFRM;
use rtnetlink::sys::{AsyncSocket as _, AsyncSocketExt as _, TokioSocket};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use crate::Error;

/// Messages about policies of IPsec (`XFRMNLGRP_POLICY` of `include/uapi/linux/xfrm.h`).
const IPSEC_POLICIES: u32 = 4;

/// Notifies when devices, addresses, routes, their settings or policies of IPsec have changed in
/// the namespace.
pub struct Changes {
    notify: Arc<Notify>,
    tasks: Vec<JoinHandle<()>>,
}

impl Changes {
    /// Subscribes in the network namespace of the calling thread.
    ///
    /// # Errors
    ///
    /// When the kernel gives no netlink socket.
    pub fn subscribe() -> Result<Self, Error> {
        let groups = [
            MulticastGroup::Link,
            MulticastGroup::Ipv4Ifaddr,
            MulticastGroup::Ipv6Ifaddr,
            MulticastGroup::Ipv4Route,
            MulticastGroup::Ipv6Route,
        ];
        let (connection, handle, mut messages) = rtnetlink::new_multicast_connection(&groups)
            .map_err(Error::io("subscribe to changes of devices"))?;
        let notify = Arc::new(Notify::new());
        let notifier = Arc::clone(&notify);
        // Any number of events between two calls is one notification, so nothing queues up.
        let listen = async move {
            // The connection ends when its last handle goes.
            let _handle = handle;
            while messages.next().await.is_some() {
                notifier.notify_one();
            }
        };
        let mut tasks = vec![tokio::spawn(connection), tokio::spawn(listen)];
        // Without IPsec in the kernel, there are no such notifications.
        if let Ok(policies) = ipsec_policies() {
            tasks.push(tokio::spawn(watch_policies(policies, Arc::clone(&notify))));
        }
        Ok(Self { notify, tasks })
    }

    /// Waits for the next change. Safe to cancel.
    pub async fn next(&self) {
        self.notify.notified().await;
    }
}

fn ipsec_policies() -> io::Result<TokioSocket> {
    let mut socket = TokioSocket::new(NETLINK_XFRM)?;
    socket.socket_mut().bind_auto()?;
    socket.socket_mut().add_membership(IPSEC_POLICIES)?;
    Ok(socket)
}

async fn watch_policies(policies: TokioSocket, notify: Arc<Notify>) {
    // Any message means a change. If there were too many, the kernel reports an error, which means
    // a change too.
    loop {
        match policies.recv_from_full().await {
            Err(error) if error.raw_os_error() != Some(libc::ENOBUFS) => return,
            _ => notify.notify_one(),
        }
    }
}

impl Drop for Changes {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}
