//! The leader's series for each problem.

use orch_core::monitoring::problems;
use orch_core::usage::Usage;
use orchd_cluster::manager::now;

use super::sheet::Sheet;

pub fn describe(usage: &Usage, sheet: &mut Sheet) {
    let all = problems::all(usage.state(), usage.reports(), now());
    let series = sheet.bounded("problems", all).into_iter().map(|problem| {
        let key = problem.key;
        let labels = vec![
            ("kind", key.kind.to_string()),
            ("object", key.object),
            ("severity", key.kind.severity().as_str().to_owned()),
            ("stack", key.stack.unwrap_or_default()),
        ];
        (labels, 1)
    });
    sheet.gauge("orchd_problem", "A problem that orchctl why lists.", series);
}
