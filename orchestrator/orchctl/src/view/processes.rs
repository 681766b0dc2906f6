//! `top TASK`.

use crate::{format::align_to, model::Processes};

/// The processes of a container, in docker's columns of at least 20 characters.
pub fn processes(list: &Processes) -> String {
    let rows = std::iter::once(&list.titles).chain(&list.processes);
    let lines: Vec<String> = rows.map(|cells| cells.join("\t")).collect();
    align_to(20, &lines)
}
