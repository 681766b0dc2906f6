//! `stack ls`.

use std::collections::BTreeMap;

use orch_api_types::orch::Sleep;

use super::sleep::sleep_state;
use crate::format::{Column, Listing, Row};
use crate::view::natural_order;

/// Docker's columns.
const STACKS: Listing = Listing {
    columns: &[
        Column::new("Name", "NAME"),
        Column::new("Services", "SERVICES"),
    ],
    table: "{{.Name}}\t{{.Services}}",
    quiet: "{{.Name}}",
    raw: "name: {{.Name}}\n",
};

const WITH_SLEEP: Listing = Listing {
    columns: &[
        Column::new("Name", "NAME"),
        Column::new("Services", "SERVICES"),
        Column::new("Sleep", "SLEEP"),
    ],
    table: "{{.Name}}\t{{.Services}}\t{{.Sleep}}",
    ..STACKS
};

/// One row per stack by name, with the number of its services. The columns are Docker's, unless a
/// stack can sleep or the `format` asks about that.
pub fn stack_list(
    stacks: &BTreeMap<String, usize>,
    groups: &[Sleep],
    format: Option<&str>,
) -> (Listing, Vec<Row>) {
    let has_sleep = !groups.is_empty() || format.is_some_and(|format| format.contains(".Sleep"));
    let row = |(name, services): (&String, &usize)| {
        let state = groups
            .iter()
            .find(|sleep| sleep.name == *name)
            .map(|sleep| match sleep.services.len() {
                some if some < *services => {
                    format!("{} ({some} of {services} services)", sleep_state(sleep))
                }
                _ => sleep_state(sleep),
            });
        let mut row = vec![name.clone(), services.to_string()];
        row.extend(has_sleep.then(|| state.unwrap_or_default()));
        row
    };
    let mut rows: Vec<Row> = stacks.iter().map(row).collect();
    rows.sort_by(|a, b| natural_order(&a[0], &b[0]));
    (if has_sleep { WITH_SLEEP } else { STACKS }, rows)
}

#[cfg(test)]
mod tests {
    use orch_api_types::orch::SleepPhase;

    use super::*;

    #[test]
    fn sleep_has_a_column_only_if_a_stack_can_sleep() {
        let row = |services, groups: &[Sleep]| {
            stack_list(&[("shop".to_owned(), services)].into(), groups, None).1[0].join("|")
        };
        let groups = [Sleep {
            name: "shop".to_owned(),
            services: vec!["shop_web".to_owned()],
            phase: SleepPhase::Asleep,
            seconds: 11_000,
            ..Sleep::default()
        }];
        assert_eq!(row(1, &[]), "shop|1");
        assert_eq!(row(1, &groups), "shop|1|asleep for 3h");
        assert_eq!(row(2, &groups), "shop|2|asleep for 3h (1 of 2 services)");
    }
}
