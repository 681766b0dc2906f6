//! The kernel's notifications about changes of the network.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::StreamExt as _;
use rtnetlink::MulticastGroup;
use rtnetlink::packet_core::NetlinkPayload;
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::sys::protocols::NETLINK_XFRM;
use rtnetlink::sys::{AsyncSocket as _, AsyncSocketExt as _, TokioSocket};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use crate::error::Error;

/// Messages about policies of IPsec (`XFRMNLGRP_POLICY` of `include/uapi/linux/xfrm.h`).
const IPSEC_POLICIES: u32 = 4;

/// Notifies when devices, addresses, routes, their settings or policies of IPsec have changed in
/// the namespace.
pub struct Changes {
    notify: Arc<Notify>,
    tasks: Vec<JoinHandle<()>>,
    uplinks: Arc<Mutex<Uplinks>>,
}

/// The devices whose changes are urgent, and whether one has changed.
#[derive(Default)]
struct Uplinks {
    indices: BTreeSet<u32>,
    has_changed: bool,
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
        let uplinks = Arc::<Mutex<Uplinks>>::default();
        let watched = Arc::clone(&uplinks);
        // Any number of events between two calls is one notification, so nothing queues up.
        let listen = async move {
            // The connection ends when its last handle goes.
            let _handle = handle;
            while let Some((message, _)) = messages.next().await {
                if let Some(index) = device_of(&message.payload) {
                    let mut uplinks = watched.lock().unwrap_or_else(PoisonError::into_inner);
                    uplinks.has_changed |= uplinks.indices.contains(&index);
                }
                notifier.notify_one();
            }
        };
        let mut tasks = vec![tokio::spawn(connection), tokio::spawn(listen)];
        // Without IPsec in the kernel, there are no such notifications.
        if let Ok(policies) = ipsec_policies() {
            tasks.push(tokio::spawn(watch_policies(policies, Arc::clone(&notify))));
        }
        Ok(Self {
            notify,
            tasks,
            uplinks,
        })
    }

    /// Waits for the next change. Safe to cancel.
    pub async fn next(&self) {
        self.notify.notified().await;
    }

    /// Sets the devices for [`Self::take_uplink_change`].
    pub(crate) fn watch_uplinks(&self, indices: BTreeSet<u32>) {
        self.uplinks
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .indices = indices;
    }

    /// Whether the carrier or the addresses of an uplink may have changed since the last call.
    pub(crate) fn take_uplink_change(&self) -> bool {
        let mut uplinks = self.uplinks.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::take(&mut uplinks.has_changed)
    }
}

/// The device whose state or addresses a message is about.
fn device_of(payload: &NetlinkPayload<RouteNetlinkMessage>) -> Option<u32> {
    use RouteNetlinkMessage::{DelAddress, NewAddress, NewLink};
    if let NetlinkPayload::InnerMessage(NewLink(link)) = payload {
        Some(link.header.index)
    } else if let NetlinkPayload::InnerMessage(NewAddress(of) | DelAddress(of)) = payload {
        Some(of.header.index)
    } else {
        None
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
