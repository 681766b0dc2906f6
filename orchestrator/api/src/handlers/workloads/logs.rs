//! `/services/{id}/logs` and `/tasks/{id}/logs`: what tasks write, wherever they run.

use std::borrow::Cow;

use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use futures_util::{StreamExt as _, stream};
use http::HeaderValue;
use http::header::CONTENT_TYPE;
use orch_core::control::{find_service, find_task};
use orch_proto::{LogOptions, LogText, ReadLogsRequest};
use orchd_cluster::rpc::log_reader::TaskLines;
use orchd_link::log_block::nanoseconds;

use crate::context::Api;
use crate::error::ApiError;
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
    let wanted = ReadLogsRequest {
        service_id: service.id.to_string(),
        options: Some(options(&params)?),
        ..ReadLogsRequest::default()
    };
    let form = Form::of(service.spec.task.container.tty, client, &params);
    answer(&api, wanted, form, &params).await
}

/// `GET /tasks/{id}/logs`.
pub async fn of_task(
    State(api): State<Api>,
    Path(id): Path,
    client: ClientVersion,
    params: Params,
) -> Result<Response, ApiError> {
    let task = find_task(&api.manager()?.state(), &id)?;
    let wanted = ReadLogsRequest {
        task_id: task.id.to_string(),
        options: Some(options(&params)?),
        ..ReadLogsRequest::default()
    };
    answer(
        &api,
        wanted,
        Form::of(task.spec.container.tty, client, &params),
        &params,
    )
    .await
}

/// How the lines are sent.
struct Form {
    /// Each line has a header with its stream.
    multiplexed: bool,
    content_type: &'static str,
}

impl Form {
    /// A terminal has only one stream. Before API 1.42 both forms had the same content type.
    /// With `framed=1`, a terminal's lines get headers too, so that a client can sort them.
    fn of(tty: bool, client: ClientVersion, params: &Params) -> Self {
        let tty = tty && !params.flag("framed");
        Self {
            multiplexed: !tty,
            content_type: match tty || client.is_before(42) {
                true => "application/vnd.docker.raw-stream",
                false => "application/vnd.docker.multiplexed-stream",
            },
        }
    }
}

fn options(params: &Params) -> Result<LogOptions, ApiError> {
    let (stdout, stderr) = (params.flag("stdout"), params.flag("stderr"));
    if !stdout && !stderr {
        return Err(ApiError::bad_request(
            "Bad parameters: you must choose at least one stream",
        ));
    }
    let tail = match params.text("tail") {
        "" | "all" => "all",
        text if text.parse::<u32>().is_ok() => text,
        text => {
            return Err(ApiError::bad_request(format!(
                "invalid tail \"{text}\": tail value must be a positive integer or \"all\""
            )));
        }
    };
    Ok(LogOptions {
        stdout,
        stderr,
        follow: params.flag("follow"),
        details: params.flag("details"),
        tail: tail.to_owned(),
        since: params.moment("since")?.unwrap_or_default(),
        skip: 0,
    })
}

async fn answer(
    api: &Api,
    wanted: ReadLogsRequest,
    form: Form,
    params: &Params,
) -> Result<Response, ApiError> {
    let shown = Shown {
        timestamps: params.flag("timestamps"),
        details: params.flag("details"),
        multiplexed: form.multiplexed,
    };
    let until = params.moment("until")?.filter(|until| *until > 0);
    let lines = api.manager()?.logs(wanted).await?;
    let body = lines.flat_map(move |lines| match lines {
        Ok(mut lines) => {
            if until.is_some() && !lines.is_notice {
                lines.lines.retain(|line| nanoseconds(&line.time) <= until);
            }
            stream::iter([Ok(shown.render(&lines).into())]).left_stream()
        }
        Err(status) => {
            let message = shown.framed(ERROR, &[status.message().as_bytes()]);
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
    fn render(self, lines: &TaskLines) -> Vec<u8> {
        let context = [
            ("node", &lines.node),
            ("service", &lines.service),
            ("task", &lines.task),
        ];
        let context = context.map(|(noun, id)| format!("com.docker.swarm.{noun}.id={id}"));
        let alone = context.join(",");
        let size = |line: &LogText| HEADER + line.time.len() + alone.len() + line.text.len() + 2;
        let mut out = Vec::with_capacity(lines.lines.iter().map(size).sum());
        for line in &lines.lines {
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

    #[test]
    fn log_line_is_shown_with_its_time_and_origin_on_request() {
        let line = LogText {
            time: "2026-01-02T03:04:05.000000006Z".to_owned(),
            details: "app=web,env=a%20b".to_owned(),
            text: "hello\n".into(),
            ..LogText::default()
        };
        let lines = TaskLines {
            task: "t".to_owned(),
            node: "n".to_owned(),
            service: "s".to_owned(),
            lines: vec![line],
            is_notice: false,
        };
        let text = |timestamps, details| {
            let shown = Shown {
                timestamps,
                details,
                multiplexed: false,
            };
            String::from_utf8(shown.render(&lines)).unwrap()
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
        let [first, second] = [("a", true), ("bc", false)].map(|(text, stderr)| LogText {
            stderr,
            text: text.into(),
            ..LogText::default()
        });
        let lines = TaskLines {
            lines: vec![first, second],
            ..TaskLines::default()
        };
        let shown = Shown {
            timestamps: false,
            details: false,
            multiplexed: true,
        };
        let expected = b"\x02\0\0\0\0\0\0\x01a\x01\0\0\0\0\0\0\x02bc";
        assert_eq!(shown.render(&lines), expected);
    }
}
