//! Refuses requests that name another host. A web site can make its own name lead to this host's
//! address, and a browser would then let it read the answers (DNS rebinding).

use std::net::IpAddr;

use axum::body::Body;
use axum::extract::State;
use axum::middleware::Next;
use axum::response::Response;
use http::header::HOST;
use http::uri::Authority;
use http::{Request, StatusCode};

use crate::context::Api;
use crate::error::ApiError;

pub async fn check(
    State(api): State<Api>,
    request: Request<Body>,
    next: Next,
) -> Result<Response, ApiError> {
    let asked = request
        .headers()
        .get(HOST)
        .and_then(|host| host.to_str().ok());
    let own = orchd_node::host::name();
    let names = api.daemon.options().ui_name.iter().map(String::as_str);
    if is_own(asked.unwrap_or_default(), names.chain([own.as_str()])) {
        return Ok(next.run(request).await);
    }
    let words = "unknown host name: use this host's address, or add the name with orchd --ui-name";
    Err(ApiError::new(StatusCode::MISDIRECTED_REQUEST, words))
}

fn is_own<'a>(asked: &str, names: impl Iterator<Item = &'a str>) -> bool {
    asked.parse::<Authority>().is_ok_and(|asked| {
        let host = asked.host().trim_matches(['[', ']']).trim_end_matches('.');
        let mut names = names.chain(["localhost"]);
        host.parse::<IpAddr>().is_ok() || names.any(|name| name.eq_ignore_ascii_case(host))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_and_the_hosts_own_names_are_accepted() {
        let is = |asked| is_own(asked, ["n1"].into_iter());
        for asked in ["127.0.0.1:9324", "[::1]:9324", "localhost", "N1:80", "n1."] {
            assert!(is(asked), "{asked}");
        }
        for asked in [
            "",
            "example.com",
            "n1.example.com",
            "127.0.0.1.example.com:1",
        ] {
            assert!(!is(asked), "{asked}");
        }
    }
}
