//! Finds firewall rules that tasks bypass: in `DOCKER-USER`, and in forward chains of nftables.

use std::fs;
use std::process::Command;

use super::{Check, nftables};

/// The name of the chain, and of the check.
const CHAIN: &str = "DOCKER-USER";

/// For each chain that restricts traffic, in either address family and either backend of iptables,
/// the command that lists it. Blocks.
pub fn forward_filters() -> Vec<String> {
    let mut findings = Vec::new();
    for family in ["ip", "ip6"] {
        let mut programs = vec![format!("{family}tables-nft")];
        // Listing a legacy table creates it, and iptables-nft warns about that from then on.
        let legacy = fs::read_to_string(format!("/proc/thread-self/net/{family}_tables_names"));
        if legacy.is_ok_and(|tables| tables.lines().any(|table| table == "filter")) {
            programs.push(format!("{family}tables-legacy"));
        }
        for program in programs {
            // A host without the program or the chain has no such rules.
            if let Ok(listed) = Command::new(&program)
                .args(["-w", "2", "-S", CHAIN])
                .output()
                && restricts(&String::from_utf8_lossy(&listed.stdout))
            {
                findings.push(format!("{program} -S {CHAIN}"));
            }
        }
    }
    for chain in nftables::forward_filters() {
        findings.push(format!("nft list chain {chain}"));
    }
    findings
}

/// Warns about the [`forward_filters`].
pub fn docker_user() -> Check {
    let quoted = forward_filters().into_iter();
    let findings = Vec::from_iter(quoted.map(|command| format!("`{command}`")));
    let found = match findings.is_empty() {
        true => Ok("no rules that tasks would bypass".to_owned()),
        false => Err(format!(
            "traffic to and from orchd's tasks bypasses the rules of {}",
            findings.join(" and ")
        )),
    };
    let fix = "restrict the clients of a published port with the service label \
               `orch.endpoint.publish.PORT/PROTOCOL.allow` or `orchctl ban`, and outgoing traffic \
               with the service label `orch.policy.to`; then accept the bypass with `orchctl swarm \
               update --bypass-firewall`";
    Check::new(CHAIN, found, fix).at_most_warning()
}

/// Whether the output of `iptables -S` has a rule that does more than let packets pass.
fn restricts(listing: &str) -> bool {
    let mut rules = listing.lines().filter(|line| line.starts_with("-A "));
    rules.any(|rule| !rule.ends_with("-j RETURN") && !rule.ends_with("-j ACCEPT"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rules_that_may_stop_packets_count() {
        let open = "-N DOCKER-USER\n-A DOCKER-USER -i br0 -j ACCEPT\n-A DOCKER-USER -j RETURN\n";
        assert!(!restricts("") && !restricts(open));
        for rule in ["-s 192.0.2.7/32 -j DROP", "-j ufw-user-forward", "-g own"] {
            assert!(
                restricts(&format!("{open}-A DOCKER-USER {rule}\n")),
                "{rule}"
            );
        }
    }
}
