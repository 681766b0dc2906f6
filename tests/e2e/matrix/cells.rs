//! The cells of the connectivity matrix. Each is a connection that should work: its source,
//! destination, protocol and address family.
//!
//! The module `scene` finds the place and the address for each cell.

use std::fmt;

/// One of the two hosts, as seen from the clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    /// The clients' host.
    Here,
    /// The second host, on which no client runs.
    There,
}

impl Side {
    pub const ALL: [Self; 2] = [Self::Here, Self::There];
}

/// Where a client runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// A task of a service.
    Task,
    /// A container of `docker run --network`.
    Guest,
    /// A process on a host.
    Host,
    /// A machine outside of the cluster.
    Outside,
}

impl Source {
    pub const ALL: [Self; 4] = [Self::Task, Self::Guest, Self::Host, Self::Outside];

    fn is_on_network(self) -> bool {
        matches!(self, Self::Task | Self::Guest)
    }
}

/// The host's address at which a client connects to a published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ingress {
    /// 127.0.0.1 or ::1.
    Loopback,
    /// The address of a host on the network between the hosts.
    Address(Side),
}

/// What a client connects to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    /// The address of a task that runs on the given side.
    Task(Side),
    /// The virtual address of the client's own service, whose only task is the client.
    OwnVip,
    /// The virtual address of a service whose only task runs on the given side.
    Vip(Side),
    /// A published port of a service. The client uses the first value as the address, and the
    /// service's only task runs on the host in the second value.
    Published(Ingress, Side),
    /// Like [`Self::Published`], but the service's network has no IPv6.
    PublishedV4(Ingress, Side),
    /// The DNS name `tasks.NAME` of a service whose only task runs on the given side.
    TasksName(Side),
    /// The name of a service with DNS round robin (dnsrr), whose only task runs on the given side.
    DnsrrName(Side),
    /// A process on a host, outside of containers.
    HostProcess(Side),
    /// A machine outside of the cluster.
    Outside,
}

impl Destination {
    fn all() -> Vec<Self> {
        let of_sides = [
            Self::Task,
            Self::Vip,
            Self::TasksName,
            Self::DnsrrName,
            Self::HostProcess,
        ];
        let mut all = vec![Self::OwnVip, Self::Outside];
        for side in Side::ALL {
            all.extend(of_sides.map(|of| of(side)));
            for published in [Self::Published, Self::PublishedV4] {
                all.push(published(Ingress::Loopback, side));
                all.extend(Side::ALL.map(|at| published(Ingress::Address(at), side)));
            }
        }
        all
    }

    /// The name with which the server at this destination should answer: that of its service or its
    /// machine.
    pub fn server(self) -> &'static str {
        match self {
            Self::OwnVip => "caller",
            Self::Outside => "client",
            Self::Task(side)
            | Self::Vip(side)
            | Self::Published(_, side)
            | Self::TasksName(side) => match side {
                Side::Here => "near",
                Side::There => "far",
            },
            Self::PublishedV4(_, Side::Here) => "near-v4",
            Self::PublishedV4(_, Side::There) => "far-v4",
            Self::DnsrrName(Side::Here) => "near-rr",
            Self::DnsrrName(Side::There) => "far-rr",
            Self::HostProcess(Side::Here) => "n1",
            Self::HostProcess(Side::There) => "n2",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Protocol {
    Tcp,
    Udp,
    Icmp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    V4,
    V6,
}

/// One connection that should work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cell {
    pub source: Source,
    pub destination: Destination,
    pub protocol: Protocol,
    pub family: Family,
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            source,
            destination,
            protocol,
            family,
        } = self;
        write!(
            f,
            "{source:?} to {destination:?} by {protocol:?} {family:?}"
        )
    }
}

/// All cells to test: every combination of source, destination, protocol and family that
/// [`makes_sense`] accepts.
pub fn cells() -> Vec<Cell> {
    let mut all = Vec::new();
    for source in Source::ALL {
        for destination in Destination::all() {
            for protocol in [Protocol::Tcp, Protocol::Udp, Protocol::Icmp] {
                for family in [Family::V4, Family::V6] {
                    all.push(Cell {
                        source,
                        destination,
                        protocol,
                        family,
                    });
                }
            }
        }
    }
    all.retain(makes_sense);
    all
}

fn makes_sense(cell: &Cell) -> bool {
    match cell.destination {
        // Addresses of an overlay network can be reached from its containers, and from hosts.
        Destination::Task(_) | Destination::Vip(_) => cell.source != Source::Outside,
        // These destinations are tested only from containers on the network. Names resolve only
        // there. Other clients would reach a host's process directly, without orchd.
        Destination::TasksName(_) | Destination::DnsrrName(_) | Destination::HostProcess(_) => {
            cell.source.is_on_network()
        }
        Destination::OwnVip => cell.source == Source::Task,
        // A ping has no port, and only processes of the host itself can use its loopback address.
        Destination::Published(ingress, _) | Destination::PublishedV4(ingress, _) => {
            cell.protocol != Protocol::Icmp
                && (ingress != Ingress::Loopback || cell.source == Source::Host)
        }
        // The machine outside is tested only from containers. A host would reach it directly,
        // without orchd, and the watch of most scenarios already holds connections between the two.
        Destination::Outside => cell.source.is_on_network(),
    }
}

#[test]
fn each_source_and_each_destination_is_in_some_ipv4_and_some_ipv6_cell_of_the_matrix() {
    let cells = cells();
    for family in [Family::V4, Family::V6] {
        let of_family = || cells.iter().filter(|cell| cell.family == family);
        for source in Source::ALL {
            assert!(of_family().any(|cell| cell.source == source), "{source:?}");
        }
        for destination in Destination::all() {
            let mut with = of_family().filter(|cell| cell.destination == destination);
            assert!(with.next().is_some(), "{destination:?}");
        }
    }
}
