//! The namespaces that a container shares with its node, or with a task of another service.
//!
//! A service that joins another one is a *sidecar*, and the other one is its *owner*. See
//! docs/design/sidecars.md.

use std::collections::BTreeSet;

pub use orch_common::labels::namespace::{
    CGROUP, HOST, IPC, NETWORK, PID, PREFIX, SERVICE_PREFIX, SHAREABLE, USER, UTS,
};

use super::OptionError;

/// The namespaces of a container. By default, it has its own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Namespaces {
    /// The service whose network namespace it joins.
    pub network: Option<String>,
    /// See [`PID`].
    pub pid: Option<Sharing>,
    /// See [`IPC`].
    pub ipc: Option<Sharing>,
    /// Whether sidecars may join its own IPC namespace.
    pub has_shareable_ipc: bool,
    /// See [`UTS`].
    pub has_host_uts: bool,
    /// See [`CGROUP`].
    pub has_host_cgroup: bool,
    /// See [`USER`].
    pub has_host_users: bool,
}

/// Whose namespace a container joins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sharing {
    /// That of its node.
    Host,
    /// That of a task of the service with this name.
    Service(String),
}

impl Sharing {
    fn parse(value: &str) -> Option<Self> {
        match value {
            HOST => Some(Self::Host),
            _ => service_name(value).map(Self::Service),
        }
    }

    fn service(&self) -> Option<&String> {
        match self {
            Self::Host => None,
            Self::Service(name) => Some(name),
        }
    }
}

fn service_name(value: &str) -> Option<String> {
    let name = value.strip_prefix(SERVICE_PREFIX)?;
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    (!name.is_empty() && name.bytes().all(is_valid)).then(|| name.to_owned())
}

impl Namespaces {
    /// Reads one label that begins with [`PREFIX`].
    pub(super) fn read(&mut self, label: &str, value: &str) -> Result<(), OptionError> {
        let refuse = |expected| OptionError::value(label, value, expected);
        match label {
            NETWORK => {
                self.network = Some(service_name(value).ok_or_else(|| refuse("service:NAME"))?);
            }
            PID => {
                let invalid = || refuse("\"host\" or service:NAME");
                self.pid = Some(Sharing::parse(value).ok_or_else(invalid)?);
            }
            IPC if value == SHAREABLE => self.has_shareable_ipc = true,
            IPC => {
                let invalid = || refuse("\"host\", \"shareable\" or service:NAME");
                self.ipc = Some(Sharing::parse(value).ok_or_else(invalid)?);
            }
            UTS | CGROUP | USER if value != HOST => return Err(refuse("\"host\"")),
            UTS => self.has_host_uts = true,
            CGROUP => self.has_host_cgroup = true,
            USER => self.has_host_users = true,
            _ => {
                let label = label.to_owned();
                return Err(OptionError::UnknownOfContainer { label });
            }
        }
        Ok(())
    }

    /// Each label that names another service, with that name.
    pub fn joins(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let named = [
            (NETWORK, self.network.as_ref()),
            (PID, self.pid.as_ref().and_then(Sharing::service)),
            (IPC, self.ipc.as_ref().and_then(Sharing::service)),
        ];
        named
            .into_iter()
            .filter_map(|(label, name)| Some((label, name?)))
    }

    /// The names of its owners. It is a sidecar if there are any.
    pub fn owners(&self) -> BTreeSet<&String> {
        self.joins().map(|(_, name)| name).collect()
    }

    /// The labels that give it a namespace of its node.
    pub fn of_host(&self) -> impl Iterator<Item = &'static str> + use<> {
        let labels = [
            (PID, self.pid == Some(Sharing::Host)),
            (IPC, self.ipc == Some(Sharing::Host)),
            (UTS, self.has_host_uts),
            (CGROUP, self.has_host_cgroup),
            (USER, self.has_host_users),
        ];
        labels
            .into_iter()
            .filter_map(|(label, is_set)| is_set.then_some(label))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(label: &str, value: &str) -> Result<Namespaces, OptionError> {
        let mut namespaces = Namespaces::default();
        namespaces.read(label, value).map(|()| namespaces)
    }

    #[test]
    fn namespaces_belong_to_the_node_or_to_an_owner() {
        for label in [PID, IPC, UTS, CGROUP, USER] {
            let namespaces = read(label, HOST).unwrap();
            assert_eq!(Vec::from_iter(namespaces.of_host()), [label]);
            assert!(namespaces.owners().is_empty());
        }
        for label in [NETWORK, PID, IPC] {
            let namespaces = read(label, "service:shop_vpn").unwrap();
            assert_eq!(Vec::from_iter(namespaces.owners()), ["shop_vpn"]);
            assert_eq!(namespaces.of_host().count(), 0);
        }
        assert_eq!(read(IPC, SHAREABLE).unwrap().of_host().count(), 0);
    }

    #[test]
    fn namespaces_of_arbitrary_containers_are_refused() {
        for (label, value) in [
            (NETWORK, HOST),
            (NETWORK, "container:vpn"),
            (NETWORK, "service:"),
            (PID, "service:vpn.1"),
            (PID, SHAREABLE),
            (UTS, "service:vpn"),
            ("orch.namespace.mount", HOST),
        ] {
            let error = read(label, value).unwrap_err().to_string();
            assert!(error.contains(label), "{error}");
        }
    }
}
