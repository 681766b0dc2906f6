//! Asks the other hosts through the encrypted tunnel.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use super::{Prober, Reached};
use crate::wireguard::knock::Knocker;

/// Asks the hosts that have keys. Made by [`crate::DataPlane::encrypted_prober`]; may be used on
/// another thread.
#[derive(Debug, Clone)]
pub struct EncryptedProber {
    /// Asks by inner addresses.
    pub(crate) inner: Prober,
    /// The underlay address of the host with each inner address.
    pub(crate) hosts: BTreeMap<IpAddr, IpAddr>,
    /// Tests the ports of the same hosts.
    pub(crate) knocker: Knocker,
}

impl EncryptedProber {
    /// The underlay addresses of the hosts that it asks.
    pub fn hosts(&self) -> impl Iterator<Item = IpAddr> {
        self.hosts.values().copied()
    }

    /// Asks with small and with full-size packets, as [`Prober::run`] does. Each answer is as large
    /// as its question, so both directions are tested.
    ///
    /// # Errors
    ///
    /// When the host link takes no frames.
    pub fn run(&self, nonce: u64) -> io::Result<BTreeMap<IpAddr, Reached>> {
        let reached = self.inner.ask_all(nonce)?.into_iter();
        let reached = reached.filter_map(|(inner, it)| Some((*self.hosts.get(&inner)?, it)));
        Ok(reached.collect())
    }

    /// Leaves out the hosts that are known to be open when it looks for [`closed`](Self::closed)
    /// ports. Each test costs both hosts a handshake.
    pub fn skip_ports(&mut self, is_open: impl Fn(&IpAddr) -> bool) {
        self.knocker.hosts.retain(|host, _| !is_open(host));
    }

    /// Returns the hosts whose port takes no new conversation.
    ///
    /// # Errors
    ///
    /// When this host has no socket for that.
    pub fn closed(&self) -> io::Result<BTreeSet<IpAddr>> {
        self.knocker.closed()
    }

    /// Returns the hosts that answer one of several small questions.
    ///
    /// # Errors
    ///
    /// When the host link takes no frames.
    pub fn answering(&self, nonce: u64) -> io::Result<BTreeSet<IpAddr>> {
        let asked = self.hosts.keys().copied().collect();
        let silent = self.inner.lost(&asked, nonce)?;
        let answering = self
            .hosts
            .iter()
            .filter(|(inner, _)| !silent.contains(inner));
        Ok(answering.map(|(_, host)| *host).collect())
    }
}
