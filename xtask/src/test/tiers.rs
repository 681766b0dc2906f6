//! Which command runs which end-to-end scenario.

/// The main scenario of each feature, by the beginning of its name.
pub const SMOKE: &[&str] = &[
    "backup::swarm_that_lost",
    "bad_input::invalid_input",
    "balancing::",
    "compose::data::",
    "compose::generated::first_",
    "draining::start_first_drain",
    "encryption::encrypted_network_leaks",
    "files::files_of_secrets",
    "floating::connections_survive",
    "guide::guide_pages_work",
    "hosts::tasks_of_a_host_that_is_cut_off",
    "insight::orchctl_why",
    "locking::restarted_managers",
    "logs::service_logs",
    "managers::isolated_leader",
    "matrix::",
    "metrics::",
    "modes::completed_job",
    "observability::net_trace",
    "page::",
    "policy::",
    "real_hosts::packages::",
    "registry::tags::",
    "remote::docker_cli",
    "roles::",
    "schedules::",
    "sdk::",
    "service_options::endpoint_options",
    "service_options::hostname_has",
    "shells::",
    "stacks::a_stack_is_deployed",
    "stored_data::",
    "story::",
    "trust::docker_cli_rotates",
    "updates::",
    "usage::",
];

/// How often a scenario is run.
#[derive(Debug, Clone, Copy)]
pub enum Tier {
    /// By `cargo xtask test`.
    Smoke,
    /// By the second job of CI. New scenarios are here by default.
    Slow,
    /// Before a release: the module `heavy`.
    Heavy,
    /// With the comparisons to Docker Swarm: the other generated Compose projects.
    Parity,
}

impl Tier {
    /// The tier of the scenario with this full name.
    pub fn of(scenario: &str) -> Self {
        if scenario.starts_with("heavy::") {
            Self::Heavy
        } else if scenario.starts_with("compose::generated::further_") {
            Self::Parity
        } else if SMOKE.iter().any(|prefix| scenario.starts_with(prefix)) {
            Self::Smoke
        } else {
            Self::Slow
        }
    }
}
