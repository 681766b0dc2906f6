//! The addresses of each network: which ones are taken, and which one is next.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use crate::base::ids::NetworkId;
use crate::base::refusal::ControlError;
use crate::objects::Network;
use crate::objects::net::Family;
use crate::store::{State, TakenAddresses};

/// Why no address can be given.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// All addresses are taken.
    #[error("no address in network {network}: its address pool {pool} is exhausted")]
    Exhausted {
        /// The network's name.
        network: String,
        /// The ranges that addresses are taken from.
        pool: String,
    },
    /// The address asked for is not one of the network's.
    #[error("address {address} does not belong to network {network}")]
    Foreign {
        /// The network's name.
        network: String,
        /// The address asked for.
        address: IpAddr,
    },
    /// The address asked for is taken.
    #[error("Address already in use: {address} in network {network}")]
    Taken {
        /// The network's name.
        network: String,
        /// The address asked for.
        address: IpAddr,
    },
}

impl AddressError {
    /// The message, with a cause that the tasks of the network do not show.
    pub(crate) fn explain(&self, state: &State, network: &NetworkId) -> String {
        let mut services = state.services_in(Some(network));
        if matches!(self, Self::Exhausted { .. })
            && services.any(|service| service.spec.sleep_group().is_some())
        {
            return format!(
                "{self}. Sleeping stacks keep their addresses: remove some, or use a network with \
                 a larger subnet"
            );
        }
        self.to_string()
    }
}

impl From<AddressError> for ControlError {
    fn from(error: AddressError) -> Self {
        match error {
            AddressError::Exhausted { .. } => Self::ResourceExhausted(error.to_string()),
            AddressError::Foreign { .. } => Self::InvalidArgument(error.to_string()),
            AddressError::Taken { .. } => Self::FailedPrecondition(error.to_string()),
        }
    }
}

/// The addresses that are taken: by gateways, by services, and by tasks that have not ended or
/// that sleep.
#[derive(Debug)]
pub struct AddressBook {
    taken: TakenAddresses,
    /// The fixed addresses of the services that plans have yet to deploy.
    planned: BTreeSet<(NetworkId, IpAddr)>,
}

/// How much of a range is taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Usage {
    /// The range.
    pub subnet: IpNet,
    /// Addresses that nothing else can get: those of the gateway, of services and of containers,
    /// and the range's own.
    pub in_use: u64,
    /// Addresses that are left for services and containers.
    pub free: u64,
}

impl AddressBook {
    /// The addresses taken in `state`.
    pub fn of(state: &State) -> Self {
        let planned = state
            .planned_specs()
            .flat_map(|spec| spec.task.fixed_addresses());
        Self {
            taken: state.taken_addresses().clone(),
            planned: planned
                .map(|(network, address)| (network.clone(), address))
                .collect(),
        }
    }

    /// Counts one more holder of an address. Only a fixed one has several.
    pub(super) fn mark(&mut self, network: &NetworkId, address: IpAddr) {
        self.taken
            .entry((network.clone(), address))
            .or_default()
            .all += 1;
    }

    /// How much of each of the network's ranges is taken.
    pub fn usage(&self, network: &Network) -> Vec<Usage> {
        let first = (network.id.clone(), IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        let taken = self.taken.range(first..);
        let taken = taken.take_while(|((id, _), _)| *id == network.id);
        let taken: Vec<IpAddr> = taken.map(|((_, address), _)| *address).collect();
        let usage = |pool: Pool| {
            let (subnet, range) = (pool.subnet, pool.range);
            let own = taken.iter().copied();
            let mut used: BTreeSet<IpAddr> = own.filter(|a| subnet.contains(a)).collect();
            let ends = [subnet.network(), subnet.broadcast()];
            used.extend(ends.into_iter().filter(|end| pool.is_reserved(*end)));
            let last = to_bits(range.broadcast()) - to_bits(range.network());
            let in_range = used.iter().filter(|a| range.contains(*a)).count();
            let free = last.saturating_add(1).saturating_sub(in_range as u128);
            Usage {
                subnet,
                in_use: used.len() as u64,
                free: u64::try_from(free).unwrap_or(u64::MAX),
            }
        };
        pools(network).into_iter().map(usage).collect()
    }

    /// Frees an address, unless it has another holder.
    pub fn release(&mut self, network: &NetworkId, address: IpAddr) {
        let key = (network.clone(), address);
        match self.taken.get_mut(&key) {
            Some(holders) if holders.all > 1 => holders.all -= 1,
            Some(_) | None => drop(self.taken.remove(&key)),
        }
    }

    /// Takes the given address.
    pub fn take(&mut self, network: &Network, address: IpAddr) -> Result<IpNet, AddressError> {
        let prefixed = with_prefix(network, address)?;
        if self.is_taken(&network.id, address) {
            return Err(AddressError::Taken {
                network: network.spec.name.clone(),
                address,
            });
        }
        self.mark(&network.id, address);
        Ok(prefixed)
    }

    /// Takes an address of each of the network's families: that in `fixed`, or the next free one.
    pub fn take_each(
        &mut self,
        network: &mut Network,
        fixed: &[IpNet],
    ) -> Result<Vec<IpNet>, AddressError> {
        let mut given = Vec::new();
        for family in network.families() {
            if let Some(address) = fixed.iter().find(|it| Family::of(it.addr()) == family) {
                self.mark(&network.id, address.addr());
                given.push(*address);
                continue;
            }
            match self.take_next(network, family) {
                Ok(address) => given.push(address),
                Err(error) => {
                    for address in given {
                        self.release(&network.id, address.addr());
                    }
                    return Err(error);
                }
            }
        }
        Ok(given)
    }

    /// Takes the next free address of a family after the one that was given last, and stores it in
    /// the network as the last one. One that a service will ask for is given only if no other is
    /// left.
    pub fn take_next(
        &mut self,
        network: &mut Network,
        family: Family,
    ) -> Result<IpNet, AddressError> {
        let mut pools = pools(network);
        pools.retain(|pool| Family::of(pool.subnet.addr()) == family);
        let start = last_address(network, family).and_then(|last| {
            let index = pools.iter().position(|p| p.range.contains(&last))?;
            Some((index, to_bits(last).checked_add(1)?))
        });
        let (first, offset) = start.unwrap_or((0, 0));
        // First the addresses after the last one, then the other ranges in turn, and finally those
        // before the last one.
        let from_mark = std::iter::once((first, offset));
        let others = (1..=pools.len()).map(|step| ((first + step) % pools.len(), 0));
        let reserved = BTreeSet::from_iter(network.spec.reserved_addresses());
        let is_promised = |address: IpAddr| {
            reserved.contains(&address) || self.planned.contains(&(network.id.clone(), address))
        };
        let mut free = from_mark
            .chain(others)
            .filter_map(|(index, from)| Some((pools.get(index)?, from)))
            .flat_map(|(pool, from)| {
                pool.from(from)
                    .map(move |address| pool.with_prefix(address))
            })
            .filter(|address| !self.is_taken(&network.id, address.addr()))
            .peekable();
        let any = free.peek().copied();
        let found = free.find(|address| !is_promised(address.addr())).or(any);
        drop(free);
        if let Some(address) = found {
            self.mark(&network.id, address.addr());
            *last_address(network, family) = Some(address.addr());
            return Ok(address);
        }
        let pool: Vec<_> = pools.iter().map(|p| p.range.to_string()).collect();
        Err(AddressError::Exhausted {
            network: network.spec.name.clone(),
            pool: pool.join(", "),
        })
    }

    fn is_taken(&self, network: &NetworkId, address: IpAddr) -> bool {
        self.taken.contains_key(&(network.clone(), address))
    }
}

/// A host address of the network, with the prefix length of its subnet.
pub(super) fn with_prefix(network: &Network, address: IpAddr) -> Result<IpNet, AddressError> {
    let mut pools = pools(network).into_iter();
    let pool = pools.find(|pool| pool.subnet.contains(&address) && !pool.is_reserved(address));
    pool.map(|pool| pool.with_prefix(address))
        .ok_or_else(|| AddressError::Foreign {
            network: network.spec.name.clone(),
            address,
        })
}

/// The address of a family that was given last.
fn last_address(network: &mut Network, family: Family) -> &mut Option<IpAddr> {
    match family {
        Family::V4 => &mut network.last_address,
        Family::V6 => &mut network.last_address_v6,
    }
}

/// A subnet and the part of it that addresses are taken from.
struct Pool {
    subnet: IpNet,
    range: IpNet,
}

impl Pool {
    /// Usable addresses of the range from `from` (as bits) on, in order.
    fn from(&self, from: u128) -> impl Iterator<Item = IpAddr> {
        let first = to_bits(self.range.network()).max(from);
        let last = to_bits(self.range.broadcast());
        let v4 = matches!(self.range, IpNet::V4(_));
        (first..=last)
            .map(move |bits| from_bits(bits, v4))
            .filter(|a| !self.is_reserved(*a))
    }

    /// The subnet's own address, and IPv4's broadcast address.
    fn is_reserved(&self, address: IpAddr) -> bool {
        address == self.subnet.network()
            || (address.is_ipv4() && address == self.subnet.broadcast())
    }

    fn with_prefix(&self, address: IpAddr) -> IpNet {
        IpNet::new_assert(address, self.subnet.prefix_len())
    }
}

fn pools(network: &Network) -> Vec<Pool> {
    let range_of = |subnet: IpNet| {
        let config = network.spec.ipam.iter().find(|c| c.subnet == subnet);
        config.and_then(|c| c.range).unwrap_or(subnet)
    };
    let subnets = network.subnets.iter().map(|s| s.range);
    subnets
        .map(|subnet| Pool {
            subnet,
            range: range_of(subnet),
        })
        .collect()
}

fn to_bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(v4) => u128::from(v4.to_bits()),
        IpAddr::V6(v6) => v6.to_bits(),
    }
}

fn from_bits(bits: u128, v4: bool) -> IpAddr {
    match u32::try_from(bits) {
        Ok(bits) if v4 => IpAddr::V4(Ipv4Addr::from_bits(bits)),
        _ => IpAddr::V6(Ipv6Addr::from_bits(bits)),
    }
}

/// The address after this one, unless it is the last of all.
pub(super) fn next_address(address: IpAddr) -> Option<IpAddr> {
    let is_v4 = address.is_ipv4();
    let next = to_bits(address).checked_add(1)?;
    let next = from_bits(next, is_v4);
    (next.is_ipv4() == is_v4).then_some(next)
}

/// The first host address of a range: the gateway, unless the user names another.
pub(super) fn first_host(range: IpNet) -> IpAddr {
    from_bits(
        to_bits(range.network()).saturating_add(1),
        matches!(range, IpNet::V4(_)),
    )
}
