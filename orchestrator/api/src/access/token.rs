//! Tokens that clients send as `Authorization: Bearer TOKEN`, and the files that have them.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use axum::body::Body;
use axum::extract::State;
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::{HeaderMap, Request, StatusCode};
use orch_core::base::ids::TokenId;
use orch_units::Digest;

use crate::error::ApiError;
use crate::secret::hash;

/// The refusal of a request without a valid token.
pub const MISSING: &str =
    "the token is missing or wrong: send it as \"Authorization: Bearer TOKEN\"";
const PREFIX: &str = "orchd_";
/// Characters of a token. A shorter one could be guessed.
const LENGTHS: std::ops::RangeInclusive<usize> = 16..=1024;
/// Bytes of a file that are read: more than the longest token has in UTF-16.
const FILE_LIMIT: u64 = 8192;

/// The hash of a token. The time that comparing hashes takes says nothing about the token.
#[derive(Clone)]
pub struct Token(Digest);

impl Token {
    /// Reads the file of an option, if one is given.
    pub fn read(option: &str, file: Option<&Path>) -> anyhow::Result<Option<Self>> {
        let Some(file) = file else {
            return Ok(None);
        };
        let mut bytes = Vec::new();
        let read = File::open(file).and_then(|f| f.take(FILE_LIMIT).read_to_end(&mut bytes));
        let token = read.map_err(Into::into).and_then(|_| Self::parse(&bytes));
        token
            .map(Some)
            .with_context(|| format!("{option}: {}", file.display()))
    }

    fn parse(bytes: &[u8]) -> anyhow::Result<Self> {
        // A token is ASCII, so in UTF-16 it only has a zero byte beside each character.
        let marks: [&[u8]; 3] = [b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"];
        let bare = marks.iter().find_map(|mark| bytes.strip_prefix(*mark));
        let mut text = bare.unwrap_or(bytes).to_vec();
        text.retain(|byte| *byte != 0);
        let token = text.trim_ascii();
        ensure!(
            LENGTHS.contains(&token.len()) && token.iter().all(u8::is_ascii_graphic),
            "the file must contain one token of {} to {} ASCII characters without spaces; \
             `openssl rand -hex 32` generates one",
            LENGTHS.start(),
            LENGTHS.end()
        );
        Ok(Self(hash(token)))
    }

    pub fn is(&self, sent: &str) -> bool {
        hash(sent.as_bytes()) == self.0
    }
}

/// A new secret for a token of the cluster: `orchd_ID_RANDOM`. The prefix lets scanners find one
/// that has leaked.
pub fn new_secret(id: &TokenId) -> String {
    format!("{PREFIX}{id}_{}", Digest(rand::random()).hex())
}

/// The token that a secret names.
pub fn id_in(secret: &str) -> Option<TokenId> {
    TokenId::parse(secret.strip_prefix(PREFIX)?.split_once('_')?.0).ok()
}

/// The token that a request has.
pub fn bearer(headers: &HeaderMap) -> Option<&str> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// Refuses requests without the token.
pub async fn require(State(token): State<Token>, request: Request<Body>, next: Next) -> Response {
    if bearer(request.headers()).is_some_and(|sent| token.is(sent)) {
        return next.run(request).await;
    }
    let refusal = ApiError::new(StatusCode::UNAUTHORIZED, MISSING);
    ([(WWW_AUTHENTICATE, "Bearer")], refusal).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "0123456789abcdef";

    #[test]
    fn token_is_the_same_however_its_file_was_saved() {
        let wide = format!("\u{feff}{TOKEN}\r\n");
        for file in [
            format!("{TOKEN}\n").into_bytes(),
            format!("\u{feff} {TOKEN}\r\n\r\n").into_bytes(),
            wide.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            wide.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ] {
            let token = Token::parse(&file).unwrap();
            assert!(token.is(TOKEN) && !token.is(&TOKEN[1..]) && !token.is(""));
        }
    }

    #[test]
    fn file_without_exactly_one_long_token_is_refused() {
        for file in [
            "",
            "short",
            "0123456789abcdef\n0123456789abcdef",
            &"x".repeat(2000),
        ] {
            assert!(Token::parse(file.as_bytes()).is_err(), "{file}");
        }
        assert!(Token::read("--x", Some(Path::new("/dev/zero"))).is_err());
    }
}
