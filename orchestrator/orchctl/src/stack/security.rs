//! `security_opt`: what a container's processes may do.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orch_api_types::{Privileges, Seccomp};
use orch_stack_file::{Diagnostic, Fields};

use super::Project;

/// Writes the options that the API has fields for. Returns the others.
pub(super) fn apply<'a>(
    privileges: &mut Privileges,
    fields: &mut Fields<'a>,
    project: &Project<'_>,
) -> Result<Vec<&'a str>, Diagnostic> {
    let mut others = Vec::new();
    for option in fields.texts("security_opt")? {
        match option.split_once([':', '=']).unwrap_or((option, "true")) {
            ("no-new-privileges", "true") => {
                privileges.no_new_privileges = true;
            }
            ("seccomp", mode) => {
                let (mode, profile) = match mode {
                    "builtin" => ("default", String::new()),
                    "unconfined" => (mode, String::new()),
                    file => {
                        let profile = (project.read)(Path::new(file)).map_err(|error| {
                            let words = format!("cannot be read: {file}: {error}");
                            fields.fault_in("security_opt", words)
                        })?;
                        ("custom", STANDARD.encode(profile))
                    }
                };
                let mode = mode.to_owned();
                privileges.seccomp = Seccomp { mode, profile };
            }
            _ => others.push(option),
        }
    }
    Ok(others)
}
