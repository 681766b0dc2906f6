//! Problems as users see them, in the API, the web UI and notifications.

use orch_api_types::orch;
use orch_api_types::text::printable;
use orch_core::monitoring::problems::Problem;
use orch_core::store::State;

use crate::redact::{mask_error, plain_error};

const MAX_DETAIL_CHARS: usize = 600;

/// The detail is one line, without the values that errors are known to quote.
pub fn render(state: &State, problem: &Problem) -> orch::Problem {
    let key = &problem.key;
    let task_error = problem.task_error.as_ref().map(|error| {
        let service = state.service_by_name(&key.object);
        plain_error(
            error,
            service.map_or("", |service| &service.spec.task.container.image),
        )
    });
    let parts = [Some(one_line(&mask_error(&problem.detail))), task_error];
    let parts = parts.into_iter().flatten().filter(|part| !part.is_empty());
    orch::Problem {
        kind: key.kind.to_string(),
        severity: key.kind.severity().as_str().to_owned(),
        object: key.object.clone(),
        stack: key.stack.clone().unwrap_or_default(),
        summary: one_line(&key.kind.summary(&key.object)),
        detail: Vec::from_iter(parts).join(": "),
        command: one_line(&key.command()),
    }
}

fn one_line(text: &str) -> String {
    let line = printable(&Vec::from_iter(text.split_whitespace()).join(" "));
    match line.char_indices().nth(MAX_DETAIL_CHARS) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

#[cfg(test)]
mod tests {
    use orch_core::monitoring::problems::Kind;

    use super::*;

    #[test]
    fn errors_are_shortened_masked_and_escaped() {
        let error = "failed to create shim task: exec: \"a\x1b secret\": executable file not found";
        let problem = Problem {
            task_error: Some(error.to_owned()),
            ..Problem::new(Kind::CrashLoop, "web", "at\nhttp://secret@b")
        };
        assert_eq!(
            render(&State::default(), &problem).detail,
            "at http://(hidden)@b: command not found: a\\x1b (hidden)"
        );
    }
}
