//! `/services/{id}/logs` and `/tasks/{id}/logs`: what tasks write, wherever they run.

use std::borrow::Cow;

use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use futures_util::{StreamExt as _, stream};
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use orch_core::control::{find_service, find_task};
use orchd_node::engine::LogText;

use crate::context::Api;
use crate::error::ApiError;
use crate::peers::logs::{self, Output, Selection, Source, Wish};
use crate::wire::extract::{Params, Path};
use crate::wire::truncated;
use crate::wire::version::ClientVersion;

/// Streams of a multiplexed answer, as the Engine API numbers them.
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
/// Bytes before each line of a multiplexed answer.
const HEADER: usize = 8;

/// `GET /services/{id}/logs`.
pub async fn of_service(
    State(api): State<Api>,
    Path(id): Path,
    client: ClientVersion,
    params: Params,
) -> Result<Response, ApiError> {
    let service = find_service(&api.manager()?.state(), &id)?;
    let source = Source::Service {
        id: service.id.clone(),
        slot: None,
    };
    let form = Form::of(service.spec.task.container.tty, client);
    answer(&api, source, form, &params)
}

/// `GET /tasks/{id}/logs`.
pub async fn of_task(
    State(api): State<Api>,
    Path(id): Path,
    client: ClientVersion,
    params: Params,
) -> Result<Response, ApiError> {
    let task = find_task(&api.manager()?.state(), &id)?;
    let form = Form::of(task.spec.container.tty, client);
    answer(&api, Source::Task(task.id.clone()), form, &params)
}

/// How the lines are sent.
struct Form {
    /// Each line has a header with its stream.
    multiplexed: bool,
    content_type: &'static str,
}

impl Form {
    /// A terminal has only one stream. Before API 1.42 both forms had the same content type.
    fn of(tty: bool, client: ClientVersion) -> Self {
        Self {
            multiplexed: !tty,
            content_type: match tty || client.is_before(42) {
                true => "application/vnd.docker.raw-stream",
                false => "application/vnd.docker.multiplexed-stream",
            },
        }
    }
}

/// The parameters `follow`, `tail`, `since` and `until`.
pub fn selection(params: &Params) -> Result<Selection, ApiError> {
    let tail = match params.text("tail") {
        "" | "all" => None,
        text => Some(text.parse().map_err(|_| {
            ApiError::bad_request(format!(
                "invalid tail \"{text}\": tail value must be a positive integer or \"all\""
            ))
        })?),
    };
    Ok(Selection {
        only: None,
        follow: params.flag("follow"),
        tail,
        since: params.moment("since")?.unwrap_or_default(),
        until: params.moment("until")?.filter(|until| *until > 0),
    })
}

fn answer(api: &Api, source: Source, form: Form, params: &Params) -> Result<Response, ApiError> {
    let only = match (params.flag("stdout"), params.flag("stderr")) {
        (true, true) => None,
        (true, false) => Some(Output::Stdout),
        (false, true) => Some(Output::Stderr),
        (false, false) => {
            let words = "Bad parameters: you must choose at least one stream";
            return Err(ApiError::bad_request(words));
        }
    };
    let wish = Wish::Read(
        source,
        Selection {
            only,
            ..selection(params)?
        },
    );
    let shown = Shown {
        timestamps: params.flag("timestamps"),
        details: params.flag("details"),
        multiplexed: form.multiplexed,
    };
    let body = logs::read(api, stream::iter([wish]))?.flat_map(move |read| match read {
        Ok(read) => {
            let service = read.task.service().map_or("", |id| id.as_str());
            let context = [
                ("node", read.node.as_str()),
                ("service", service),
                ("task", read.task.id.as_str()),
            ];
            stream::iter([Ok(shown.render(context, &read.lines).into())]).left_stream()
        }
        Err(error) => {
            let message = shown.framed(ERROR, &[error.to_string().as_bytes()]);
            truncated::after(message.into()).right_stream()
        }
    });
    let mut response = Response::new(Body::from_stream(body));
    let kind = HeaderValue::from_static(form.content_type);
    response.headers_mut().insert(CONTENT_TYPE, kind);
    Ok(response)
}

/// What a client sees of each line.
#[derive(Clone, Copy)]
struct Shown {
    timestamps: bool,
    details: bool,
    multiplexed: bool,
}

impl Shown {
    /// `[TIME ][DETAILS ]TEXT` for each line. The details have the ids of the line's node, service
    /// and task, which clients show as `web.1@host`.
    fn render(self, context: [(&str, &str); 3], lines: &[LogText]) -> Vec<u8> {
        let context = context.map(|(noun, id)| format!("com.docker.swarm.{noun}.id={id}"));
        let alone = context.join(",");
        let size = |line: &LogText| HEADER + line.time.len() + alone.len() + line.text.len() + 2;
        let mut out = Vec::with_capacity(lines.iter().map(size).sum());
        for line in lines {
            let details = match line.details.is_empty() {
                true => Cow::Borrowed(&alone),
                false => Cow::Owned(with_others(&context, line)),
            };
            let mut parts: [&[u8]; 5] = [b"", b"", b"", b"", &line.text];
            if self.timestamps {
                [parts[0], parts[1]] = [line.time.as_bytes(), b" "];
            }
            if self.details {
                [parts[2], parts[3]] = [details.as_bytes(), b" "];
            }
            self.write(&mut out, if line.stderr { STDERR } else { STDOUT }, &parts);
        }
        out
    }

    fn framed(self, stream: u8, parts: &[&[u8]]) -> Vec<u8> {
        let mut out = Vec::new();
        self.write(&mut out, stream, parts);
        out
    }

    /// Writes a text, with the header of a multiplexed stream if it is one.
    fn write(self, out: &mut Vec<u8>, stream: u8, parts: &[&[u8]]) {
        if self.multiplexed {
            let length: usize = parts.iter().map(|part| part.len()).sum();
            let length = u32::try_from(length).unwrap_or(u32::MAX);
            out.extend([stream, 0, 0, 0]);
            out.extend(length.to_be_bytes());
        }
        parts.iter().for_each(|part| out.extend_from_slice(part));
    }
}

/// A line's own details among those of its task, in the order of their names.
fn with_others(context: &[String], line: &LogText) -> String {
    let others = line.details.split(',').filter(|detail| !detail.is_empty());
    let mut all: Vec<&str> = context.iter().map(String::as_str).chain(others).collect();
    all.sort_unstable();
    all.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTEXT: [(&str, &str); 3] = [("node", "n"), ("service", "s"), ("task", "t")];

    #[test]
    fn log_line_is_shown_with_its_time_and_origin_on_request() {
        let line = LogText {
            time: "2026-01-02T03:04:05.000000006Z".to_owned(),
            details: "app=web,env=a%20b".to_owned(),
            text: "hello\n".into(),
            ..LogText::default()
        };
        let lines = [line];
        let text = |timestamps, details| {
            let shown = Shown {
                timestamps,
                details,
                multiplexed: false,
            };
            String::from_utf8(shown.render(CONTEXT, &lines)).unwrap()
        };
        assert_eq!(text(false, false), "hello\n");
        assert_eq!(text(true, false), "2026-01-02T03:04:05.000000006Z hello\n");
        assert_eq!(
            text(false, true),
            "app=web,com.docker.swarm.node.id=n,com.docker.swarm.service.id=s,\
             com.docker.swarm.task.id=t,env=a%20b hello\n"
        );
    }

    #[test]
    fn each_log_line_has_its_own_frame_in_a_multiplexed_stream() {
        let lines = [("a", true), ("bc", false)].map(|(text, stderr)| LogText {
            stderr,
            text: text.into(),
            ..LogText::default()
        });
        let shown = Shown {
            timestamps: false,
            details: false,
            multiplexed: true,
        };
        let expected = b"\x02\0\0\0\0\0\0\x01a\x01\0\0\0\0\0\0\x02bc";
        assert_eq!(shown.render(CONTEXT, &lines), expected);
    }
}
