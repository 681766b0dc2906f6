//! A minimal HTTP client for a daemon on a unix socket: one request, one JSON answer.
//!
//! It is not taken from a library, because tests also send requests that no library would send.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::Value;

/// A client for Docker's API on a unix socket.
#[derive(Debug, Clone)]
pub struct Api {
    socket: PathBuf,
}

impl Api {
    /// A client for the daemon that listens on this unix socket.
    pub fn new(socket: PathBuf) -> Self {
        Self { socket }
    }

    /// Sends a GET request. Returns the status and the body of the answer. A body that is not JSON
    /// becomes a string.
    pub fn get(&self, path: &str) -> Result<(u16, Value)> {
        self.request("GET", path, "")
    }

    /// Sends a POST request, whose body can be any text. Returns the status and the body of the
    /// answer.
    pub fn post(&self, path: &str, body: &str) -> Result<(u16, Value)> {
        self.request("POST", path, body)
    }

    /// Sends a GET request and returns the JSON of the answer. Any other status than 200 is an
    /// error.
    pub fn want(&self, path: &str) -> Result<Value> {
        let (status, body) = self.get(path)?;
        if status != 200 {
            bail!("GET {path} answers {status}: {body}");
        }
        Ok(body)
    }

    /// Sends a request with any method. Returns the status and the body of the answer.
    pub fn request(&self, method: &str, path: &str, body: &str) -> Result<(u16, Value)> {
        let answer = self.ask(method, path, body)?;
        Ok((answer.status, answer.body))
    }

    /// Sends a request with any method. Returns the status, the body, and whether the answer is
    /// marked as possibly stale.
    pub fn ask(&self, method: &str, path: &str, body: &str) -> Result<Answer> {
        parse(&self.text(method, path, body)?)
    }

    /// Sends a request with any method. Returns the unparsed text of the answer, with its headers.
    pub fn text(&self, method: &str, path: &str, body: &str) -> Result<String> {
        let mut stream = UnixStream::connect(&self.socket)
            .with_context(|| format!("cannot connect to {}", self.socket.display()))?;
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        // HTTP/1.0 has neither chunked bodies nor persistent connections. So the answer simply ends
        // when the daemon closes the connection.
        let length = body.len();
        write!(
            stream,
            "{method} {path} HTTP/1.0\r\nHost: lab\r\nContent-Type: application/json\r\n\
             Content-Length: {length}\r\nConnection: close\r\n\r\n{body}"
        )?;
        let mut answer = Vec::new();
        stream
            .read_to_end(&mut answer)
            .with_context(|| format!("no answer to {method} {path}"))?;
        Ok(String::from_utf8_lossy(&answer).into_owned())
    }
}

/// The answer of a daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// HTTP's status code.
    pub status: u16,
    /// Whether a header of the answer warns that the data may be stale (RFC 7234, section 5.5.1).
    pub may_be_old: bool,
    /// The body of the answer. If the body is not JSON, this is a string.
    pub body: Value,
}

fn parse(answer: &str) -> Result<Answer> {
    let (head, body) = answer
        .split_once("\r\n\r\n")
        .context("the answer is not HTTP")?;
    let status = head
        .split_whitespace()
        .nth(1)
        .and_then(|word| word.parse().ok());
    let may_be_old = |line: &str| line.to_ascii_lowercase().starts_with("warning: 110 ");
    Ok(Answer {
        status: status.context("the answer has no status")?,
        may_be_old: head.lines().any(may_be_old),
        body: serde_json::from_str(body).unwrap_or_else(|_| Value::String(body.to_owned())),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn answer(status: u16, may_be_old: bool, body: Value) -> Answer {
        Answer {
            status,
            may_be_old,
            body,
        }
    }

    #[test]
    fn http_answer_is_parsed_into_status_and_json_and_a_warning_header_marks_it_as_possibly_stale()
    {
        let text = "HTTP/1.0 404 Not Found\r\nA: b\r\n\r\n{\"message\":\"no such\"}";
        let wanted = answer(404, false, json!({"message": "no such"}));
        assert_eq!(parse(text).unwrap(), wanted);
        let text = "HTTP/1.0 200 OK\r\nWarning: 110 orchd \"old\"\r\n\r\n[]";
        assert_eq!(parse(text).unwrap(), answer(200, true, json!([])));
    }

    #[test]
    fn body_that_is_not_json_becomes_a_string() {
        let wanted = answer(200, false, json!("OK"));
        assert_eq!(parse("HTTP/1.1 200 OK\r\n\r\nOK").unwrap(), wanted);
        assert!(parse("nonsense").is_err());
    }
}
