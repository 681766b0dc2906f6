//! Renders operators' middlewares for Traefik, with those that orchd derives from them.

use std::collections::BTreeMap;

use ipnet::IpNet;
use serde_json::{Value, json};

use crate::objects::http::middleware::Middleware;
use crate::objects::options::http::Balancer;

/// Prefix of the variant for requests from a load balancer. Traefik takes a client's address either
/// from the connection or from `X-Forwarded-For`, and never falls back to the other.
const FORWARDED: &str = "orch-forwarded-";
/// Prefix of the middleware that comes before a login, and removes imitations of its headers.
const STRIP: &str = "orch-strip-";
/// A header with n hyphens has 2^n spellings.
const MAX_HEADER_WORDS: usize = 7;

/// The middlewares of a file.
pub(super) struct Middlewares {
    entries: BTreeMap<String, Value>,
    /// The ranges whose `X-Forwarded-For` counts.
    trusted: Vec<IpNet>,
}

impl Middlewares {
    pub(super) fn new(defined: &BTreeMap<String, Middleware>, balancer: Option<&Balancer>) -> Self {
        let forwarding = balancer.filter(|balancer| !balancer.uses_proxy_protocol);
        let trusted = forwarding.map_or_else(Vec::new, |balancer| balancer.ranges.clone());
        let mut entries = BTreeMap::new();
        for (name, middleware) in defined {
            entries.insert(name.clone(), render(middleware));
            if let Some(entry) = render_forwarded(middleware, &trusted) {
                entries.insert(format!("{FORWARDED}{name}"), entry);
            }
            if let Some(entry) = render_strip(middleware) {
                entries.insert(format!("{STRIP}{name}"), entry);
            }
        }
        Self { entries, trusted }
    }

    pub(super) fn entries(&self) -> &BTreeMap<String, Value> {
        &self.entries
    }

    /// What a router lists for the `names` in a label.
    pub(super) fn chain(&self, names: &[String]) -> Vec<String> {
        let strips = names.iter().filter_map(|name| self.derived(STRIP, name));
        strips.chain(names.iter().cloned()).collect()
    }

    /// The same chain for the requests that match [`Self::forwarded_rule`].
    pub(super) fn for_forwarded(&self, chain: &[String]) -> Vec<String> {
        let variant = |name: &String| {
            self.derived(FORWARDED, name)
                .unwrap_or_else(|| name.clone())
        };
        chain.iter().map(variant).collect()
    }

    /// A request without the header matches too, so that nobody passes as the balancer.
    pub(super) fn forwarded_rule(&self) -> String {
        let matchers = self
            .trusted
            .iter()
            .map(|range| format!("ClientIP(`{range}`)"));
        Vec::from_iter(matchers).join(" || ")
    }

    fn derived(&self, prefix: &str, name: &str) -> Option<String> {
        let name = format!("{prefix}{name}");
        self.entries.contains_key(&name).then_some(name)
    }
}

fn render(middleware: &Middleware) -> Value {
    let mut options = json!({});
    if middleware.kind() == "forwardAuth" {
        // Left unset, it passes on some of the client's own X-Forwarded headers.
        options["trustForwardHeader"] = json!(false);
    }
    for (path, value) in middleware.options() {
        set(&mut options, path, value.clone());
    }
    json!({middleware.kind(): options})
}

fn set(options: &mut Value, path: &str, value: Value) {
    *path
        .split('.')
        .fold(options, |parent, key| &mut parent[key]) = value;
}

/// The visitor is the last address in the header that is not trusted, unless a depth is given.
fn render_forwarded(middleware: &Middleware, trusted: &[IpNet]) -> Option<Value> {
    let strategy = match middleware.kind() {
        "ipAllowList" => "ipStrategy",
        "rateLimit" => "sourceCriterion.ipStrategy",
        _ => return None,
    };
    if trusted.is_empty()
        || middleware
            .options()
            .contains_key(&format!("{strategy}.depth"))
    {
        return None;
    }
    let (mut entry, kind) = (render(middleware), middleware.kind());
    set(&mut entry[kind], strategy, json!({"excludedIPs": trusted}));
    Some(entry)
}

/// A login replaces `Remote-User`, but CGI, PHP and WSGI read a client's `Remote_User` as the same.
fn render_strip(middleware: &Middleware) -> Option<Value> {
    let options = middleware.options();
    let listed = options.get("authResponseHeaders").and_then(Value::as_array);
    let headers = listed
        .into_iter()
        .flatten()
        .chain(options.get("headerField"));
    let imitations = headers.filter_map(Value::as_str).flat_map(imitations);
    let removed = BTreeMap::from_iter(imitations.map(|name| (name, "")));
    (!removed.is_empty()).then(|| json!({"headers": {"customRequestHeaders": removed}}))
}

/// The spellings of a header's name with underscores for some of its hyphens.
fn imitations(header: &str) -> Vec<String> {
    let header = header.to_ascii_lowercase();
    let mut words = header.splitn(MAX_HEADER_WORDS, ['-', '_']);
    let mut spellings = Vec::from_iter(words.next().map(str::to_owned));
    for word in words {
        let extend = |start: String| [format!("{start}-{word}"), format!("{start}_{word}")];
        spellings = spellings.into_iter().flat_map(extend).collect();
    }
    // Traefik would read a dot or a bracket as structure, and reject the file.
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    spellings.retain(|spelling| *spelling != header && spelling.bytes().all(is_allowed));
    spellings
}
