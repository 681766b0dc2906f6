//! Traefik middlewares that an operator has defined.
//!
//! One unknown field makes Traefik ignore its whole file, and so every later route and certificate.
//! Only the options in [`KINDS`] are therefore accepted, each with a value of its type.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const MAX_BYTES: usize = 16 << 10;
/// How the password hashes begin that Traefik can check.
const HASHES: [&str; 7] = ["$2y$", "$2b$", "$2a$", "$2x$", "$apr1$", "$1$", "{SHA}"];
const GUARDS: [&str; 5] = [
    "basicAuth",
    "forwardAuth",
    "inFlightReq",
    "ipAllowList",
    "rateLimit",
];

/// The type of an option.
#[derive(Clone, Copy, PartialEq)]
enum Type {
    Text,
    Url,
    Flag,
    Number,
    Time,
    /// Separated by commas, as in Traefik's labels.
    List,
    MediaTypes,
    Ranges,
    Users,
    /// The key continues with the name of a header.
    Header,
}

/// Each kind with its options. The first `usize` of them are required.
type Kind = (&'static str, usize, &'static [(&'static str, Type)]);

const KINDS: &[Kind] = {
    use Type::{Flag, Header, List, MediaTypes, Number, Ranges, Text, Time, Url, Users};
    &[
        ("addPrefix", 1, &[("prefix", Text)]),
        (
            "basicAuth",
            1,
            &[
                ("users", Users),
                ("realm", Text),
                ("removeHeader", Flag),
                ("headerField", Text),
            ],
        ),
        ("buffering", 1, &[("maxRequestBodyBytes", Number)]),
        (
            "compress",
            0,
            &[
                ("excludedContentTypes", MediaTypes),
                ("minResponseBodyBytes", Number),
            ],
        ),
        (
            "forwardAuth",
            1,
            &[
                ("address", Url),
                ("trustForwardHeader", Flag),
                ("authRequestHeaders", List),
                ("authResponseHeaders", List),
            ],
        ),
        (
            "headers",
            0,
            &[
                ("customRequestHeaders", Header),
                ("customResponseHeaders", Header),
                ("accessControlAllowOriginList", List),
                ("accessControlAllowMethods", List),
                ("accessControlAllowHeaders", List),
                ("accessControlAllowCredentials", Flag),
                ("stsSeconds", Number),
                ("stsIncludeSubdomains", Flag),
            ],
        ),
        ("inFlightReq", 1, &[("amount", Number)]),
        (
            "ipAllowList",
            1,
            &[("sourceRange", Ranges), ("ipStrategy.depth", Number)],
        ),
        (
            "rateLimit",
            1,
            &[
                ("average", Number),
                ("burst", Number),
                ("period", Time),
                ("sourceCriterion.ipStrategy.depth", Number),
            ],
        ),
        (
            "redirectRegex",
            2,
            &[("regex", Text), ("replacement", Text), ("permanent", Flag)],
        ),
        (
            "replacePathRegex",
            2,
            &[("regex", Text), ("replacement", Text)],
        ),
        ("stripPrefix", 1, &[("prefixes", List)]),
    ]
};

/// A valid middleware. Its options may hold password hashes, so logs do not show them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Middleware {
    kind: String,
    options: BTreeMap<String, Value>,
}

impl Middleware {
    /// Checks a kind and its options. As in Traefik's labels, their case does not matter.
    pub fn parse(kind: &str, given: &BTreeMap<String, String>) -> Result<Self, String> {
        let found = KINDS
            .iter()
            .find(|(name, ..)| name.eq_ignore_ascii_case(kind));
        let (kind, required, known) = found.ok_or_else(|| {
            let kinds = Vec::from_iter(KINDS.iter().map(|(name, ..)| *name));
            format!("unknown middleware type {kind:?}: use {}", kinds.join(", "))
        })?;
        if given
            .iter()
            .map(|(key, text)| key.len() + text.len())
            .sum::<usize>()
            > MAX_BYTES
        {
            return Err(format!("the options of {kind} are larger than 16 KiB"));
        }
        let mut options = BTreeMap::new();
        for (key, text) in given {
            let (key, of) = find_option(known, key).ok_or_else(|| {
                format!("{kind} has no option {key:?}: use {}", option_names(known))
            })?;
            let value = of.parse(text.trim());
            let value =
                value.ok_or_else(|| format!("{key} of {kind} must be {}", of.expected()))?;
            options.insert(key, value);
        }
        if known[..*required]
            .iter()
            .any(|(key, _)| !options.contains_key(*key))
        {
            return Err(format!(
                "{kind} needs {}",
                option_names(&known[..*required])
            ));
        }
        if options.is_empty() && *kind != "compress" {
            return Err(format!("{kind} needs one of {}", option_names(known)));
        }
        Ok(Self {
            kind: (*kind).to_owned(),
            options,
        })
    }

    /// Traefik's name of its kind.
    pub fn kind(&self) -> &str {
        &self.kind
    }

    /// Whether it decides who gets through, or how often.
    pub fn is_guard(&self) -> bool {
        GUARDS.contains(&self.kind.as_str())
    }

    /// Its options, by their paths with dots.
    pub fn options(&self) -> &BTreeMap<String, Value> {
        &self.options
    }
}

fn find_option(known: &[(&str, Type)], key: &str) -> Option<(String, Type)> {
    known.iter().find_map(|(name, of)| {
        if *of != Type::Header {
            return name
                .eq_ignore_ascii_case(key)
                .then(|| ((*name).to_owned(), *of));
        }
        let (key, header) = key.split_once('.')?;
        let is_token = header
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        let is_valid = name.eq_ignore_ascii_case(key) && is_token && !header.is_empty();
        is_valid.then(|| (format!("{name}.{}", header.to_ascii_lowercase()), *of))
    })
}

fn option_names(options: &[(&str, Type)]) -> String {
    let name = |(name, of): &(&str, Type)| match *of == Type::Header {
        true => format!("{name}.NAME"),
        false => (*name).to_owned(),
    };
    Vec::from_iter(options.iter().map(name)).join(", ")
}

fn is_media_type(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"+-._".contains(&byte);
    let is_token = |token: &str| !token.is_empty() && token.bytes().all(is_allowed);
    text.split_once('/')
        .is_some_and(|(kind, subtype)| is_token(kind) && is_token(subtype))
}

/// Traefik rejects numbers with leading zeros, which [`IpNet`] accepts.
fn is_range(text: &str) -> bool {
    let Some((address, length)) = text.split_once('/') else {
        return text.parse::<IpAddr>().is_ok();
    };
    let has_length = |range: IpNet| range.prefix_len().to_string() == length;
    address.parse::<IpAddr>().is_ok() && text.parse().is_ok_and(has_length)
}

impl Type {
    fn parse(self, text: &str) -> Option<Value> {
        let is_printable = |text: &str| text.bytes().all(|byte| (b' '..=b'~').contains(&byte));
        let list = |is_valid: fn(&str) -> bool| {
            let items = text.split([',', '\n']).map(str::trim);
            let items = Vec::from_iter(items.filter(|item| !item.is_empty()));
            let are_valid = items
                .iter()
                .all(|item| is_printable(item) && is_valid(item));
            (are_valid && !items.is_empty()).then(|| json!(items))
        };
        match self {
            Self::Text if text.is_empty() => None,
            Self::Text | Self::Header => is_printable(text).then(|| json!(text)),
            Self::Url => Self::Text
                .parse(text)
                .filter(|_| text.starts_with("http://") || text.starts_with("https://")),
            Self::Flag => text
                .to_ascii_lowercase()
                .parse::<bool>()
                .ok()
                .map(Value::from),
            Self::Number => text
                .parse::<i64>()
                .ok()
                .filter(|number| *number >= 0)
                .map(Value::from),
            Self::Time => Some(json!(format!(
                "{}ms",
                orch_units::parse_duration(text)?.as_millis()
            ))),
            Self::List => list(|_| true),
            Self::MediaTypes => list(is_media_type),
            Self::Ranges => list(is_range),
            Self::Users => list(|item| {
                let (_, hash) = item.split_once(':').unwrap_or_default();
                HASHES.iter().any(|prefix| hash.starts_with(prefix)) && !hash.contains(':')
            }),
        }
    }

    fn expected(self) -> &'static str {
        match self {
            Self::Text | Self::Header => "a line of ASCII text",
            Self::Url => "a URL that begins with http:// or https://",
            Self::MediaTypes => "a list of media types such as image/png",
            Self::Flag => "true or false",
            Self::Number => "a number",
            Self::Time => "a duration such as 1m",
            Self::List => "a list of ASCII texts, separated by commas",
            Self::Ranges => "a list of addresses or CIDRs",
            Self::Users => "a list of NAME:HASH, as \"htpasswd -nB NAME\" prints them",
        }
    }
}

impl fmt::Debug for Middleware {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.kind)
    }
}
