//! What `stack deploy` and `compose up` say about a service that they have deployed.

use orch_api_types::orch::{Reasons, Suitability};

use crate::client::Client;
use crate::commands::schedule::announce;
use crate::output;
use crate::spec::schedule;
use crate::stack::Service;

/// Says when a deployed service runs next, and warns if no node allows its privileges.
pub async fn print_notices(client: &Client, service: &Service, id: &str) {
    if let Some(fault) = &service.privileges {
        let call = client.get("/orch/why").query("of", id);
        let reasons: Reasons = call.json().await.unwrap_or_default();
        if all_refuse_privileges(&reasons.hosts) {
            output::diagnostic(&fault.to_string());
        }
    }
    if schedule::is_asked(&service.spec.labels) {
        announce(client, id, &service.name).await;
    }
}

/// Whether there are hosts, and none of them was started with the permission.
fn all_refuse_privileges(hosts: &[Suitability]) -> bool {
    !hosts.is_empty() && hosts.iter().all(|host| host.refuses_privileges)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_about_privileges_appears_only_if_all_hosts_refuse_them() {
        let host = |refuses_privileges: bool| Suitability {
            obstacles: vec!["it is drained".to_owned()],
            refuses_privileges,
            ..Suitability::default()
        };
        let (refuses, allows) = (host(true), host(false));
        assert!(!all_refuse_privileges(&[]));
        assert!(all_refuse_privileges(std::slice::from_ref(&refuses)));
        assert!(!all_refuse_privileges(&[refuses, allows]));
    }
}
