//! Requests whose query is longer than a [`http::Uri`] can be. A list that is narrowed to a few
//! thousand ids has one. Such a query is moved from the request's first line into a header.

use http::{HeaderMap, HeaderName};
use percent_encoding::percent_decode_str;

/// The header that has the query.
const QUERY: HeaderName = HeaderName::from_static("orchd-query");
/// Beginning of the requests that can have such a query.
const GET: &[u8] = b"GET ";
/// Longest first line that stays as it is; a [`http::Uri`] has at most 65,534 bytes.
const LONGEST_LINE: usize = 60_000;
/// Most bytes of a request before its body. Docker's limit.
pub const LONGEST_HEAD: usize = 1 << 20;

/// The beginning of a request whose first line has not come completely.
#[derive(Debug)]
pub struct FirstLine {
    held: Vec<u8>,
    /// Most bytes that are held.
    limit: usize,
}

impl FirstLine {
    /// For a connection whose requests have at most `limit` bytes before their bodies.
    pub fn new(limit: usize) -> Self {
        let held = Vec::new();
        Self { held, limit }
    }

    /// Whether the beginning of a request has to be held back, because its first line may become
    /// too long. A client may send its request in any pieces, so the method can be incomplete.
    pub fn holds(&self, read: &[u8]) -> bool {
        let may_be_get = read.starts_with(GET) || GET.starts_with(read);
        !self.held.is_empty() || (may_be_get && !read.contains(&b'\n'))
    }

    /// Takes more of the request. Returns all that was held back, once the line is complete.
    pub fn take(&mut self, read: &[u8]) -> Option<Vec<u8>> {
        let end = read.iter().position(|byte| *byte == b'\n');
        let end = end.map(|end| self.held.len() + end);
        self.held.extend_from_slice(read);
        match end {
            Some(end) => Some(shortened(std::mem::take(&mut self.held), end)),
            // The server refuses it.
            None if self.held.len() > self.limit => Some(self.rest()),
            None => None,
        }
    }

    /// The bytes that were held back, at the end of the stream.
    pub fn rest(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.held)
    }
}

/// Moves the query into a header if the first line, which ends at `end`, is too long.
fn shortened(head: Vec<u8>, end: usize) -> Vec<u8> {
    let (line, rest) = head.split_at(end);
    let question = line.iter().position(|byte| *byte == b'?');
    let version = line.iter().rposition(|byte| *byte == b' ');
    match (question, version) {
        (Some(question), Some(version)) if question < version && end > LONGEST_LINE => {
            let query = &line[question + 1..version];
            let name = format!("\n{QUERY}: ");
            let header = [name.as_bytes(), query, b"\r"].concat();
            [&line[..question], &line[version..], &header, rest].concat()
        }
        _ => head,
    }
}

/// The query that was moved into a header, if it was.
pub fn find(headers: &HeaderMap) -> Option<Vec<(String, String)>> {
    let query = headers.get(QUERY)?.to_str().ok()?;
    let decode = |text: &str| {
        let text = text.replace('+', " ");
        percent_decode_str(&text).decode_utf8_lossy().into_owned()
    };
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    Some(pairs.map(|(k, v)| (decode(k), decode(v))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_query_is_moved_into_a_header_wherever_the_request_is_split() {
        let query = format!("filters={}", "x".repeat(LONGEST_LINE));
        let request = format!("GET /v1.51/tasks?{query} HTTP/1.1\r\nHost: d\r\n\r\n");
        let expected =
            format!("GET /v1.51/tasks HTTP/1.1\r\norchd-query: {query}\r\nHost: d\r\n\r\n");
        for split in [1, 2, 3, 4, 5, 1000, LONGEST_LINE] {
            let (first, second) = request.as_bytes().split_at(split);
            let mut held = FirstLine::new(LONGEST_HEAD);
            assert!(held.holds(first), "split after {split} bytes");
            assert_eq!(held.take(first), None);
            assert!(held.holds(second));
            assert_eq!(held.take(second).unwrap(), expected.as_bytes());
            assert!(!held.holds(b"GET /tasks HTTP/1.1\r\n"));
        }
    }

    #[test]
    fn short_request_that_arrives_in_parts_is_not_changed() {
        let mut held = FirstLine::new(LONGEST_HEAD);
        assert_eq!(held.take(b"GET /tasks?a"), None);
        let rest = b"=b HTTP/1.1\r\n\r\n";
        let whole = b"GET /tasks?a=b HTTP/1.1\r\n\r\n".to_vec();
        assert_eq!(held.take(rest), Some(whole));
    }

    #[test]
    fn query_in_a_header_is_decoded() {
        let mut headers = HeaderMap::new();
        assert_eq!(find(&headers), None);
        headers.insert(QUERY, "a=%7B1%7D&b=c+d&e".parse().unwrap());
        let pairs = [("a", "{1}"), ("b", "c d"), ("e", "")];
        let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(find(&headers), Some(pairs.to_vec()));
    }
}
