//! Carries out operations so that one that fails holds up no other.
//!
//! Maps can be full. A service with too many ports must not keep other services from being reached,
//! or removed tasks from being forgotten.

use std::collections::BTreeSet;

use crate::maps::tables::Operation;

/// Makes the changes in their order, and returns the first failure in the end. A frontend with a
/// change that failed keeps the set of backends that it has.
pub(crate) fn carry_out<E>(
    operations: impl IntoIterator<Item = Operation>,
    mut change: impl FnMut(&Operation) -> Result<(), E>,
) -> Result<(), E> {
    let mut failure = None;
    let mut incomplete = BTreeSet::new();
    for operation in operations {
        let frontend = operation.frontend();
        if frontend.is_some_and(|frontend| incomplete.contains(&frontend)) {
            continue;
        }
        if let Err(error) = change(&operation) {
            incomplete.extend(frontend);
            failure.get_or_insert(error);
        }
    }
    failure.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use orch_ebpf_common::{Address, Backend, Be16, Frontend, FrontendKey, Vni};

    use super::*;
    use crate::maps::diff::diff;
    use crate::maps::sets::Set;
    use crate::maps::tables::Tables;
    use crate::maps::wanted::Wanted;

    fn vip(last: u8) -> FrontendKey {
        FrontendKey::vip(Vni::new(4096), address(last))
    }

    fn address(last: u8) -> Address {
        IpAddr::from([10, 0, 10, last]).into()
    }

    /// Services by the last bytes of their addresses, each with a table for consistent choices and
    /// one backend.
    fn wanted(version: u64, services: &[(u8, u8)]) -> Wanted {
        let sets = services.iter().map(|(service, task)| {
            let backend = Backend {
                vni: Vni::new(4096),
                address: address(*task),
                port: Be16::ZERO,
                reserved: 0,
            };
            let frontend = Frontend {
                flags: Frontend::MAGLEV,
                ..Frontend::default()
            };
            let backends = BTreeSet::from([backend]);
            (
                vip(*service),
                Set {
                    backends,
                    frontend,
                    ..Set::default()
                },
            )
        });
        Wanted {
            sets: sets.collect(),
            version,
            ..Wanted::default()
        }
    }

    /// The last byte of the only backend of a service.
    fn task(tables: &Tables, service: u8) -> Option<Address> {
        let frontend = tables.frontends.get(&vip(service))?;
        let mut backends = tables.backends.iter();
        let found = backends
            .find(|(key, _)| key.frontend == vip(service) && key.generation == frontend.generation);
        found.map(|(_, backend)| backend.address)
    }

    #[test]
    fn full_map_holds_up_only_the_service_that_does_not_fit() {
        let mut held = Tables::default();
        let first = diff(&held, &wanted(1, &[(2, 20), (3, 30), (4, 40)]));
        let made: Result<(), ()> = carry_out(first, |operation| {
            held.record(operation);
            Ok(())
        });
        assert_eq!(made, Ok(()));
        let second = diff(&held, &wanted(2, &[(2, 21), (3, 31), (5, 50)]));
        let made = carry_out(second, |operation| {
            if matches!(operation, Operation::Maglev(_)) && operation.frontend() == Some(vip(2)) {
                return Err("the map is full");
            }
            held.record(operation);
            Ok(())
        });
        assert_eq!(made, Err("the map is full"));
        let tasks = [2, 3, 4, 5].map(|service| task(&held, service));
        let expected = [Some(20), Some(31), None, Some(50)];
        assert_eq!(tasks, expected.map(|last| last.map(address)));
    }
}
