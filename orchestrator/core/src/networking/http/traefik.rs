//! Renders the dynamic configuration for the file provider of Traefik 3, and reads its metrics.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use imbl::OrdMap;
use orch_common::labels::http::METRICS_FLAG;
use serde_json::{Value, json};

use super::bypasses::is_guard;
use super::middlewares::Middlewares;
use super::proxy::{CHALLENGE_PATH, ENCODED_SLASH_PATH, ProxyConfig, ProxyRoute};
use super::routes::MAX_LABEL_PRIORITY;
use super::traffic::{Counters, Counts};
use crate::networking::network::{Frontend, Pool};
use crate::objects::net::Gateway;
use crate::objects::options::http::Balancer;
use crate::objects::{HostName, Task};

/// The priorities of routers. Within a name, three times the length of the path is added.
const REDIRECT: i64 = MAX_LABEL_PRIORITY + 1;
const WILDCARD: i64 = MAX_LABEL_PRIORITY + 1000;
const EXACT: i64 = WILDCARD + 1000;
const CHALLENGE: i64 = EXACT + 1000;
/// What is added to come before all paths of a name.
const ABOVE_PATHS: i64 = 900;
/// What the names of a route's further routers begin with, the outermost first.
const PLAIN: &str = "plain-";
const FORWARDED: &str = "forwarded-";
const FALLBACK: &str = "fallback-";
/// Names of orchd's own entries. Users' middlewares cannot begin with `orch-`.
const NODE: &str = "orch-node";
const UNAVAILABLE: &str = "orch-unavailable";
const RETRY: &str = "orch-retry";
/// The status that Traefik records if the client hangs up before the response.
const CLIENT_CLOSED_REQUEST: u16 = 499;
/// The entry point `ping`, which only the proxy's own network namespace reaches.
pub const METRICS_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8082);
/// Where that entry point has the metrics.
pub const METRICS_PATH: &str = "/metrics";

/// For each port of the gateway that takes clients, a number that changes with them.
pub type Generations = BTreeMap<u16, u64>;

/// The generations of the `frontends` that a node's data plane has.
pub fn generations(gateway: Gateway, frontends: &OrdMap<Frontend, Pool>) -> Generations {
    let routed = frontends.range(gateway.frontend(0)..=gateway.frontend(u16::MAX));
    let generation = |(frontend, pool): (&Frontend, &Pool)| {
        let Frontend::Route { port, .. } = *frontend else {
            return None;
        };
        let mut hasher = DefaultHasher::new();
        (
            &pool.backends,
            pool.canary.as_ref().map(|canary| canary.percent),
        )
            .hash(&mut hasher);
        (pool.holds || !pool.backends.is_empty()).then(|| (port, hasher.finish()))
    };
    routed.filter_map(generation).collect()
}

/// What the file has to know about the proxies of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Setup {
    /// See [`has_metrics`].
    pub has_metrics: bool,
    /// What is in front of them.
    pub balancer: Option<Balancer>,
}

impl Setup {
    /// During an update, two proxies among a node's `tasks` share the file. The new one decides.
    pub fn new(tasks: &[Arc<Task>]) -> Self {
        let newest = tasks
            .iter()
            .filter(|task| task.spec.container.options().http_proxy)
            .max_by_key(|task| (task.is_wanted(), task.meta.created_at));
        Self {
            has_metrics: tasks.iter().any(|task| has_metrics(task)),
            balancer: newest.and_then(|task| task.spec.container.options().http_balancer.clone()),
        }
    }
}

/// The file's content: JSON, which is also YAML. `node` is where the proxy reaches its own node, at
/// the gateway's address.
pub fn render(
    config: &ProxyConfig,
    node: SocketAddr,
    generations: &Generations,
    setup: &Setup,
) -> String {
    let mut http = own_entries(node);
    if setup.has_metrics {
        // The user's flags may have moved Traefik's own router for them to another entry point.
        http["routers"]["orch-metrics"] = json!({
            "entryPoints": ["ping"], "rule": format!("Path(`{METRICS_PATH}`)"),
            "priority": CHALLENGE, "service": "prometheus@internal",
        });
    }
    let middlewares = Middlewares::new(&config.middlewares, setup.balancer.as_ref());
    for (name, entry) in middlewares.entries() {
        http["middlewares"][name] = entry.clone();
    }
    let mut by_host = BTreeMap::<&HostName, Vec<&ProxyRoute>>::new();
    for route in config.routes.values() {
        let address = SocketAddr::new(node.ip(), route.gateway_port);
        let service = add_service(
            &mut http,
            route,
            address,
            generations.get(&route.gateway_port),
        );
        add_routers(&mut http, route, &service, &middlewares);
        let host = &route.location.host;
        by_host.entry(host).or_default().push(route);
        if !config.routes.contains_key(host.as_str()) {
            // The name's other paths get a 404, and are not left to other providers.
            http["routers"][router_name(host.as_str())] =
                router(&host_rule(host), priority(host), NODE);
        }
    }
    for (host, routes) in by_host {
        refuse_other_spellings(&mut http, config, host, &routes);
    }
    if let Some(balancer) = &setup.balancer {
        add_balancer(&mut http, balancer);
    }
    let mut file = json!({"http": http});
    let certificates = config.certificates.values().map(
        |pair| json!({"certFile": pair.chain, "keyFile": String::from_utf8_lossy(&pair.key.0)}),
    );
    if !config.certificates.is_empty() {
        file["tls"]["certificates"] = certificates.collect();
    }
    // Traefik runs the file as a Go template. In JSON, only a string can have two braces in a row.
    file.to_string().replace("{{", "{\\u007b")
}

fn own_entries(node: SocketAddr) -> Value {
    let challenge = format!("PathPrefix(`{CHALLENGE_PATH}`)");
    json!({
        "routers": {
            "orch-challenge": {
                "entryPoints": ["web"], "rule": challenge, "priority": CHALLENGE, "service": NODE,
            },
            // A CDN may redirect the CA to HTTPS.
            "orch-challenge-tls": router(&challenge, CHALLENGE, NODE),
            "orch-redirect": {
                "entryPoints": ["web"], "rule": "PathPrefix(`/`)", "priority": REDIRECT,
                "middlewares": ["orch-https"], "service": "noop@internal",
            },
            // The health check passes only once this file is loaded.
            "orch-ping": {
                "entryPoints": ["ping"], "rule": "Path(`/ping`)", "priority": CHALLENGE,
                "service": "ping@internal",
            },
        },
        "services": {
            NODE: {"loadBalancer": {"servers": [{"url": format!("http://{node}")}]}},
            UNAVAILABLE: {"loadBalancer": {"passHostHeader": true}},
        },
        "middlewares": {
            "orch-https": {"redirectScheme": {"scheme": "https", "permanent": true}},
            // Only requests of which no byte was sent are repeated.
            RETRY: {"retry": {"attempts": 4, "initialInterval": "250ms"}},
        },
    })
}

/// A pooled connection stays with its task. So each generation of backends gets a new pool, by the
/// name of its transport: new tasks get requests, and stopping ones get no more.
fn add_service(
    http: &mut Value,
    route: &ProxyRoute,
    address: SocketAddr,
    generation: Option<&u64>,
) -> String {
    let name = format!("{}-{}", route.service, route.port);
    // Without servers, Traefik responds with 503.
    let mut balancer = json!({"passHostHeader": true});
    if let Some(generation) = generation {
        let scheme = if route.is_h2c { "h2c" } else { "http" };
        let dial_timeout = if route.sleeps { "2m" } else { "3s" };
        let transport = format!("{name}-{generation:x}");
        // The proxy must close an idle connection before the task does: Gunicorn waits for 2 s.
        http["serversTransports"][&transport] = json!({
            "maxIdleConnsPerHost": 200,
            "forwardingTimeouts": {"dialTimeout": dial_timeout, "idleConnTimeout": "1500ms"},
        });
        balancer["servers"] = json!([{"url": format!("{scheme}://{address}")}]);
        balancer["serversTransport"] = json!(transport);
    }
    http["services"][&name]["loadBalancer"] = balancer;
    name
}

fn add_routers(http: &mut Value, route: &ProxyRoute, service: &str, middlewares: &Middlewares) {
    let (host, path) = (&route.location.host, &route.location.path);
    let mut rule = host_rule(host);
    if !path.is_empty() {
        rule += &format!(" && (Path(`{path}`) || PathPrefix(`{path}/`))");
    }
    let name = router_name(&route.location.to_string());
    let priority = priority(host) + 3 * path.len() as i64;
    if !route.middlewares.is_empty() {
        // Traefik drops a router whose middleware it cannot build. A shorter route must not get
        // the requests then, because it may lack the middleware that protects them.
        http["routers"][format!("{FALLBACK}{name}")] = router(&rule, priority - 1, UNAVAILABLE);
    }
    let mut add = |name: String, rule: &str, priority, mut chain: Vec<String>| {
        chain.push(RETRY.to_owned());
        http["routers"][&name] = router(rule, priority, service);
        http["routers"][&name]["middlewares"] = json!(chain);
    };
    let direct = middlewares.chain(&route.middlewares);
    let forwarded = middlewares.for_forwarded(&direct);
    if forwarded != direct {
        let rule = format!("{rule} && ({})", middlewares.forwarded_rule());
        add(format!("{FORWARDED}{name}"), &rule, priority + 1, forwarded);
    }
    add(name, &rule, priority, direct);
}

/// `/admin%2Fx`, `/Admin`, `/admin;a/x` and `/a/..%2Fadmin` do not match `/admin`, but many
/// applications read them so. Other encoded slashes pass, because some APIs need them.
fn refuse_other_spellings(
    http: &mut Value,
    config: &ProxyConfig,
    host: &HostName,
    routes: &[&ProxyRoute],
) {
    const REFUSE: &str = "orch-encoded-slash";
    /// What an application may take for the end of a segment.
    const GAP: &str = "(/|%2f|;[^/]*|%3b[^/]*)";
    let is_guarded = |route: &ProxyRoute| {
        let mut names = route.middlewares.iter();
        names.any(|name| is_guard(&config.middlewares, name))
    };
    if !routes.iter().any(|route| is_guarded(route))
        || routes.iter().all(|route| route.location.path.is_empty())
    {
        return;
    }
    let pattern = |path: &str| path.replace('.', "\\.");
    let mut rules = vec![format!(
        "PathRegexp(`(?i)(/|%2f)(\\.|%2e)(\\.|%2e)?({GAP}|$)`)"
    )];
    for route in routes {
        let path = route.location.path.to_lowercase();
        if path.is_empty() || !is_guarded(route) {
            continue;
        }
        // Another route may differ only in its case.
        let exact = routes.iter().map(|route| route.location.path.as_str());
        let exact = exact.filter(|exact| exact.to_lowercase().starts_with(&path));
        rules.push(format!(
            "(PathRegexp(`(?i)^{}({GAP}|$)`) && !PathRegexp(`^({})(/|$)`))",
            pattern(&path).replace('/', &format!("{GAP}+")),
            Vec::from_iter(exact.map(pattern)).join("|")
        ));
    }
    let rule = format!("{} && ({})", host_rule(host), rules.join(" || "));
    let mut entry = router(&rule, priority(host) + ABOVE_PATHS, NODE);
    entry["middlewares"] = json!([REFUSE]);
    http["routers"][format!("{REFUSE}-{host}")] = entry;
    http["middlewares"][REFUSE] = json!({"replacePath": {"path": ENCODED_SLASH_PATH}});
}

fn add_balancer(http: &mut Value, balancer: &Balancer) {
    // Health checks often come from other addresses than the requests, and have no host name.
    let health = router("Path(`/orch-ping`)", CHALLENGE, "ping@internal");
    if balancer.sends_plain_http {
        add_plain_routers(http, balancer);
    }
    http["routers"]["orch-health"] = on_port_80(&health);
    http["routers"]["orch-health-tls"] = health;
}

/// Repeats the routers of port 443 on port 80, for requests that were encrypted up to the balancer.
fn add_plain_routers(http: &mut Value, balancer: &Balancer) {
    const WAS_HTTPS: &str = "orch-was-https";
    let mut routers = http["routers"].as_object().cloned().unwrap_or_default();
    routers.retain(|_, entry| entry["tls"].is_object());
    routers.insert(
        "unknown".to_owned(),
        router("PathPrefix(`/`)", REDIRECT + 1, NODE),
    );
    for (name, entry) in routers {
        let mut plain = on_port_80(&entry);
        if balancer.uses_proxy_protocol {
            // Nothing tells how the visitor has connected. Only the balancer reaches the port.
            let own = entry["middlewares"]
                .as_array()
                .into_iter()
                .flatten()
                .cloned();
            plain["middlewares"] = [json!(WAS_HTTPS)].into_iter().chain(own).collect();
        } else {
            // Traefik replaces this header unless the request is from a trusted address.
            let rule = entry["rule"].as_str().unwrap_or_default();
            let rule = format!("{rule} && HeaderRegexp(`X-Forwarded-Proto`, `^(https|wss)$`)");
            plain["rule"] = json!(rule);
        }
        http["routers"][format!("{PLAIN}{name}")] = plain;
    }
    let headers = json!({"X-Forwarded-Proto": "https", "X-Forwarded-Port": "443"});
    http["middlewares"][WAS_HTTPS] = json!({"headers": {"customRequestHeaders": headers}});
}

fn on_port_80(router: &Value) -> Value {
    let mut plain = router.as_object().cloned().unwrap_or_default();
    plain.remove("tls");
    plain.insert("entryPoints".to_owned(), json!(["web"]));
    plain.into()
}

/// Traefik ignores the case of names, but paths differ by it. No location has a `!`.
fn router_name(location: &str) -> String {
    let mut name = "route-".to_owned();
    for character in location.chars() {
        name.extend(character.is_ascii_uppercase().then_some('!'));
        name.push(character);
    }
    name
}

fn router(rule: &str, priority: i64, service: &str) -> Value {
    json!({
        "entryPoints": ["websecure"], "tls": {},
        "rule": rule, "priority": priority, "service": service,
    })
}

fn host_rule(host: &HostName) -> String {
    match host.is_wildcard() {
        true => format!(
            "HostRegexp(`^[^.]+\\.{}\\.?$`)",
            host.base().replace('.', "\\.")
        ),
        false => format!("Host(`{host}`)"),
    }
}

fn priority(host: &HostName) -> i64 {
    if host.is_wildcard() { WILDCARD } else { EXACT }
}

/// Whether a task is a proxy that counts the requests of each router.
pub fn has_metrics(task: &Task) -> bool {
    let counts = |flag: &String| {
        let name = flag.trim_end_matches("=true");
        name.eq_ignore_ascii_case(&format!("{METRICS_FLAG}.addRoutersLabels"))
    };
    let container = &task.spec.container;
    task.occupies_node() && container.options().http_proxy && container.args.iter().any(counts)
}

/// The counters of orchd's routers in Traefik's Prometheus metrics.
pub fn counters(metrics: &str) -> Counters {
    let mut counters = Counters::new();
    for (location, counts) in metrics.lines().filter_map(series) {
        *counters.entry(location).or_default() += counts;
    }
    counters
}

/// No location has a comma, or a character that Prometheus escapes.
fn series(line: &str) -> Option<(String, Counts)> {
    let rest = line.strip_prefix("traefik_router_requests_total{")?;
    let (labels, value) = rest.rsplit_once("} ")?;
    let label = |name: &str| {
        let quoted = labels
            .split(',')
            .find_map(|label| label.strip_prefix(name))?;
        quoted.strip_prefix('"')?.strip_suffix('"')
    };
    let router = label("router=")?.strip_suffix("@file")?;
    let location = router
        .trim_start_matches(PLAIN)
        .trim_start_matches(FORWARDED)
        .trim_start_matches(FALLBACK)
        .strip_prefix("route-")?;
    let requests = value.parse::<f64>().ok()? as u64;
    let mut counts = Counts {
        requests,
        ..Counts::default()
    };
    match label("code=")?.parse::<u16>() {
        Ok(CLIENT_CLOSED_REQUEST) => counts.abandoned = requests,
        Ok(500..600) => counts.errors = requests,
        Ok(_) | Err(_) => {}
    }
    Some((location.replace('!', ""), counts))
}
