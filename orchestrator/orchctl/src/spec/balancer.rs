//! A load balancer or CDN in front of the HTTP proxy: labels for the nodes, and flags for Traefik.

use anyhow::{Result, ensure};
use orch_api_types::ServiceSpec;
use orch_common::labels::http::{BALANCER, BALANCER_HTTP, BALANCER_PROTOCOL};

use crate::args::BalancerFlags;

const PORT_80_ALLOWLIST: &str = "orch.endpoint.publish.80/tcp.allow";
/// A balancer that reuses connections must close an idle one before the proxy does, or visitors get
/// a 502. Google's keep theirs for 600 s, and Traefik's default is 180 s.
const IDLE_TIMEOUT: &str = "620s";

/// Changes the labels. Each setting stays unless a flag names it.
pub fn apply(spec: &mut ServiceSpec, flags: &BalancerFlags) -> Result<()> {
    if spec.labels.get(PORT_80_ALLOWLIST) == allowlist(spec).as_ref() {
        spec.labels.remove(PORT_80_ALLOWLIST);
    }
    let labels = &mut spec.task_template.container_spec.labels;
    if flags.no_balancer {
        labels.retain(|label, _| !label.starts_with(BALANCER));
    }
    if !flags.balancer.is_empty() {
        labels.insert(BALANCER.to_owned(), flags.balancer.join(","));
    }
    for (label, value) in [
        (BALANCER_PROTOCOL, flags.balancer_protocol.clone()),
        (
            BALANCER_HTTP,
            flags.balancer_http.map(|is_on| is_on.to_string()),
        ),
    ] {
        let Some(value) = value else { continue };
        ensure!(
            labels.contains_key(BALANCER),
            "the proxy has no load balancer yet: add --balancer with its address ranges"
        );
        labels.insert(label.to_owned(), value);
    }
    if let Some(ranges) = allowlist(spec) {
        spec.labels
            .entry(PORT_80_ALLOWLIST.to_owned())
            .or_insert(ranges);
    }
    Ok(())
}

/// The settings in force, some of which an earlier command may have made.
pub fn describe(spec: &ServiceSpec) -> Option<String> {
    let protocol = label(spec, BALANCER_PROTOCOL)?;
    Some(format!(
        "The balancer's settings are now --balancer-protocol={protocol} --balancer-http={}",
        sends_plain_http(spec)
    ))
}

/// The balancer's address ranges, separated by commas.
pub fn ranges(spec: &ServiceSpec) -> Option<&str> {
    label(spec, BALANCER)
}

/// The Traefik flags that the labels need.
pub fn traefik_flags(spec: &ServiceSpec, read_timeout: &str) -> Vec<String> {
    let Some(ranges) = label(spec, BALANCER) else {
        return Vec::new();
    };
    let method = if uses_proxy_protocol(spec) {
        "proxyProtocol"
    } else {
        "forwardedHeaders"
    };
    let trust = |entry_point| format!("--entryPoints.{entry_point}.{method}.trustedIPs={ranges}");
    let mut flags = Vec::from(["web", "websecure"].map(trust));
    if sends_plain_http(spec) {
        flags.extend([
            format!("--entryPoints.web.transport.respondingTimeouts.readTimeout={read_timeout}"),
            "--entryPoints.web.transport.lifeCycle.graceTimeOut=30s".to_owned(),
        ]);
    }
    flags
}

/// The Traefik flags for a balancer with its own connections. Unlike the others, they are only
/// defaults.
pub fn idle_flags(spec: &ServiceSpec) -> Vec<String> {
    if ranges(spec).is_none() || uses_proxy_protocol(spec) {
        return Vec::new();
    }
    let flag = |name| {
        format!("--entryPoints.{name}.transport.respondingTimeouts.idleTimeout={IDLE_TIMEOUT}")
    };
    Vec::from(["web", "websecure"].map(flag))
}

/// With the PROXY protocol, routers cannot tell the balancer's requests from direct ones. So if
/// port 80 serves routes, it is closed to everybody else.
fn allowlist(spec: &ServiceSpec) -> Option<String> {
    let ranges = label(spec, BALANCER)?;
    (uses_proxy_protocol(spec) && sends_plain_http(spec)).then(|| ranges.to_owned())
}

/// Whether the balancer passes the visitor's address on by the PROXY protocol.
fn uses_proxy_protocol(spec: &ServiceSpec) -> bool {
    label(spec, BALANCER_PROTOCOL) == Some("proxy")
}

fn sends_plain_http(spec: &ServiceSpec) -> bool {
    label(spec, BALANCER_HTTP) == Some("true")
}

fn label<'a>(spec: &'a ServiceSpec, key: &str) -> Option<&'a str> {
    spec.task_template
        .container_spec
        .labels
        .get(key)
        .map(String::as_str)
}
