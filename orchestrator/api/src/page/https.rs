//! What the web UI shows of HTTP routes and certificates.

use orch_core::objects::Service;

pub fn urls(service: &Service) -> Vec<String> {
    let locations = service
        .spec
        .options()
        .http
        .values()
        .flat_map(|port| &port.locations);
    locations
        .map(|location| format!("https://{location}"))
        .collect()
}
