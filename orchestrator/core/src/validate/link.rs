//! Checks of the links in a service's spec.

use orch_common::labels::network::LINKS;

use super::{Verdict, invalid, is_dns_name};
use crate::objects::ServiceSpec;

/// Links resolve among the names of a Compose project, which other services do not have.
pub(super) fn check(spec: &ServiceSpec) -> Verdict {
    for link in spec.networks().iter().flat_map(|config| config.links()) {
        let reason = match link {
            Err(item) => format!("\"{item}\" is not SERVICE:ALIAS"),
            Ok(link) if !is_dns_name(link.alias) => {
                format!("the alias \"{}\" is not a DNS name", link.alias)
            }
            Ok(_) if !spec.is_of_project() => "only a Compose project has links".to_owned(),
            Ok(_) => continue,
        };
        return invalid(format!("driver option {LINKS}: {reason}"));
    }
    Ok(())
}
