//! The DNS names that a project's record keeps for services that do not exist.

use orch_project::Names;
use orch_project::record::Record;

use crate::objects::ServiceSpec;
use crate::objects::token::stack_of;
use crate::store::State;

pub(super) fn aliases(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let stack = stack_of(&spec.labels).unwrap_or_default();
    let aliases = spec.networks().iter().flat_map(|config| &config.aliases);
    aliases.map(move |alias| format!("{stack}_{alias}"))
}

/// Notes on which shared networks the `removed` services of a project had their names.
pub(super) fn vacate(record: &mut Record, before: &State, project: &str, removed: &Names) {
    for service in removed
        .iter()
        .filter_map(|name| before.stack_service(project, name))
    {
        let (spec, mut shared) = (&service.spec, Names::new());
        for config in spec.networks() {
            let mut own = before.stack_networks(project);
            if !own.any(|network| network.id == config.target) {
                shared.insert(config.target.to_string());
            }
        }
        for name in aliases(spec).chain([spec.name.clone()]) {
            record.vacated.insert(name, shared.clone());
        }
    }
    record
        .vacated
        .retain(|name, _| record.declared.contains(name));
}
