//! Generic resources: what hosts have, what services ask for, and what tasks got.

use std::collections::BTreeMap;

use orch_api_types::GenericResource as Resource;
use orch_core::objects::{GenericAmounts, GenericResource, GenericResources};

use crate::convert::ConvertError;

/// What a service asks for: an amount of one kind. 0 means a host that has some, as in Docker.
pub fn decode(wire: Vec<Resource>) -> Result<GenericAmounts, ConvertError> {
    const FIELD: &str = "Reservations.GenericResources";
    let mut amounts = BTreeMap::new();
    for resource in wire {
        let spec = resource
            .discrete_resource_spec
            .ok_or_else(|| ConvertError::invalid(FIELD, "request a count, not a named resource"))?;
        let known = amounts.insert(spec.kind.clone(), spec.value);
        if spec.kind.is_empty() || known.is_some() {
            let words = format!("\"{}\": specify each kind once, with a count", spec.kind);
            return Err(ConvertError::invalid(FIELD, words));
        }
    }
    Ok(amounts)
}

pub fn encode(amounts: &GenericAmounts) -> Vec<Resource> {
    let counted = amounts
        .iter()
        .map(|(kind, amount)| Resource::counted(kind, *amount));
    counted.collect()
}

/// What a host or a task has.
pub fn render(resources: &GenericResources) -> Vec<Resource> {
    let each = resources
        .0
        .iter()
        .flat_map(|(kind, resource)| match resource {
            GenericResource::Counted(amount) => vec![Resource::counted(kind, *amount)],
            GenericResource::Named(names) => {
                let named = names.iter().map(|name| Resource::named(kind, name));
                named.collect()
            }
        });
    each.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generic_resource_may_have_an_amount_of_zero_but_no_empty_kind() {
        let amounts = decode(vec![Resource::counted("GPU", 0)]).unwrap();
        assert_eq!(amounts, BTreeMap::from([("GPU".to_owned(), 0)]));
        assert!(decode(vec![Resource::counted("", 1)]).is_err());
    }
}
