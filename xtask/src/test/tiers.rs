//! Which command runs which end-to-end scenario.

/// The scenarios of orchd's main job, by the beginning of their names. They must need no more than
/// the demo does.
pub const MAIN: &[&str] = &[
    "cluster::hosts::tasks_of_a_host_that_is_cut_off",
    "services::logs::service_logs",
    "cluster::managers::isolated_leader",
    "matrix::",
    "shared_swarm::two_nodes",
    "services::stacks::a_stack_is_deployed",
    "story::",
    "services::updates::updates_of_services",
];

/// One short scenario for most other features.
pub const FEATURES: &[&str] = &[
    "cluster::backup::swarm_that_lost",
    "bad_input::invalid_input",
    "networking::balancing::",
    "compose::backups::checkpoint_is",
    "compose::data::",
    "compose::deployments::",
    "compose::first_write::",
    "cluster::draining::start_first_drain",
    "floating::connections_survive",
    "guide::guide_pages_are_all_tested",
    "networking::https::",
    "security::locking::restarted_managers",
    "metrics::packaged::",
    "page::browser_logs_in",
    "policy::",
    "networking::primary::",
    "networking::retries::no_connection",
    "real_hosts::node_add::two_servers",
    "registry::stores::",
    "registry::tags::moved_tag",
    "security::roles::",
    "services::schedules::",
    "networking::service_options::endpoint_options",
    "shared_swarm::one_node",
    "shells::exec_cp",
    "cluster::stored_data::",
    "security::trust::docker_cli_rotates",
    "usage::",
    "volumes::automatic::",
    "volumes::backups::",
    "waking::no_connection_fails",
];

/// How often a scenario is run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    /// By a plain `cargo xtask test`.
    Main,
    /// By `cargo xtask test gate`.
    Feature,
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
        } else if MAIN.iter().any(|prefix| scenario.starts_with(prefix)) {
            Self::Main
        } else if FEATURES.iter().any(|prefix| scenario.starts_with(prefix)) {
            Self::Feature
        } else {
            Self::Slow
        }
    }
}
