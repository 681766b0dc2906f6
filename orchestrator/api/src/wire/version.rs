//! API versions: what this server speaks, and the version prefix of request paths.

use std::convert::Infallible;
use std::fmt;

use axum::body::Body;
use axum::extract::FromRequestParts;
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderName, Request, Uri};

use crate::error::ApiError;

/// The header that names the newest version to clients.
pub const API_VERSION: HeaderName = HeaderName::from_static("api-version");

/// A version of the Engine API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ApiVersion {
    major: u16,
    minor: u16,
}

impl ApiVersion {
    /// The newest version that orchd speaks, with an engine that speaks it too.
    pub const MAX: Self = Self {
        major: 1,
        minor: 55,
    };
    /// The newest version that orchd speaks with any engine. Later versions only changed what
    /// engines answer themselves.
    pub const WITH_ANY_ENGINE: Self = Self {
        major: 1,
        minor: 51,
    };
    /// The oldest version that orchd speaks.
    pub const MIN: Self = Self {
        major: 1,
        minor: 24,
    };

    /// Version 1.`minor`.
    pub fn minor(minor: u16) -> Self {
        Self { major: 1, minor }
    }

    /// Parses `1.51`.
    pub fn parse(text: &str) -> Option<Self> {
        let (major, minor) = text.split_once('.')?;
        let number = |digits: &str| {
            let all_digits = digits.bytes().all(|b| b.is_ascii_digit());
            if all_digits {
                digits.parse().ok()
            } else {
                None
            }
        };
        Some(Self {
            major: number(major)?,
            minor: number(minor)?,
        })
    }

    /// Refuses a version that is too old, or newer than `newest`, with Docker's message.
    pub fn check(self, newest: Self) -> Result<(), String> {
        if self > newest {
            return Err(format!(
                "client version {self} is too new. Maximum supported API version is {newest}"
            ));
        }
        if self < Self::MIN {
            return Err(format!(
                "client version {self} is too old. Minimum supported API version is {}, please \
                 upgrade your client to a newer version",
                Self::MIN
            ));
        }
        Ok(())
    }
}

impl fmt::Display for ApiVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

/// The version that a client names in the path of its request; `None`: the newest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientVersion(pub Option<ApiVersion>);

impl ClientVersion {
    /// Whether the client speaks an older version than 1.`minor`.
    pub fn is_before(self, minor: u16) -> bool {
        self.0
            .is_some_and(|version| version < ApiVersion::minor(minor))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for ClientVersion {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(parts.extensions.get().copied().unwrap_or(Self(None)))
    }
}

/// Splits `/v1.51/info` into its version and `/info`; other paths have no version. Everything that
/// consists of digits and dots counts as a version, because the engine would take it for one too.
pub fn split_path(path: &str) -> Result<(Option<ApiVersion>, &str), String> {
    let versioned = path.strip_prefix("/v").and_then(|rest| {
        let (version, path) = rest.split_at(rest.find('/')?);
        let is_number = |byte| matches!(byte, b'0'..=b'9' | b'.');
        (!version.is_empty() && version.bytes().all(is_number)).then_some((version, path))
    });
    let Some((text, path)) = versioned else {
        return Ok((None, path));
    };
    let version = ApiVersion::parse(text);
    let version =
        version.ok_or_else(|| format!("invalid API version \"{text}\": expected 1.51"))?;
    version.check(ApiVersion::MAX)?;
    Ok((Some(version), path))
}

/// Gives a request another path; its query stays.
pub fn set_path(request: &mut Request<Body>, path: &str) -> Result<(), ApiError> {
    *request.uri_mut() = with_path(request.uri(), path)
        .map_err(|error| ApiError::bad_request(format!("invalid path: {error}")))?;
    Ok(())
}

/// `uri` with another path; its query stays.
pub fn with_path(uri: &Uri, path: &str) -> Result<Uri, http::Error> {
    let path_and_query = match uri.query() {
        Some(query) => format!("{path}?{query}").parse::<PathAndQuery>()?,
        None => path.parse::<PathAndQuery>()?,
    };
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(path_and_query);
    Ok(Uri::from_parts(parts)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn api_version_is_split_from_the_request_path() {
        let v = |text| ApiVersion::parse(text);
        assert_eq!(split_path("/v1.51/info"), Ok((v("1.51"), "/info")));
        let create = "/services/create";
        assert_eq!(
            split_path("/v1.24/services/create"),
            Ok((v("1.24"), create))
        );
        assert_eq!(split_path("/info"), Ok((None, "/info")));
        for path in [
            "/v1/info",
            "/v1.41.3/info",
            "/v./info",
            "/v1.99999999/info",
            "/v1.56/info",
        ] {
            assert!(split_path(path).is_err(), "{path}");
        }
        for path in [
            "/version",
            "/volumes",
            "/v1.51",
            "/v1.x/info",
            "/v/info",
            "/v+1.+5/info",
        ] {
            assert_eq!(split_path(path), Ok((None, path)));
        }
    }

    #[test]
    fn api_versions_outside_of_dockers_range_are_refused() {
        let check = |text, newest| ApiVersion::parse(text).unwrap().check(newest);
        for good in ["1.24", "1.41", "1.51"] {
            assert_eq!(check(good, ApiVersion::WITH_ANY_ENGINE), Ok(()));
        }
        assert_eq!(
            check("1.52", ApiVersion::WITH_ANY_ENGINE).unwrap_err(),
            "client version 1.52 is too new. Maximum supported API version is 1.51"
        );
        assert_eq!(check("1.52", ApiVersion::MAX), Ok(()));
        assert!(
            check("2.0", ApiVersion::MAX)
                .unwrap_err()
                .contains("too new")
        );
        assert!(
            check("1.9", ApiVersion::MAX)
                .unwrap_err()
                .contains("too old")
        );
    }

    #[test]
    fn uri_with_another_path_keeps_its_query() {
        let uri: Uri = "/v1.51/tasks?filters=%7B%7D".parse().unwrap();
        assert_eq!(with_path(&uri, "/tasks").unwrap(), "/tasks?filters=%7B%7D");
    }
}
