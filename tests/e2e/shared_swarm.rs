//! Short checks of different features that need the same plain swarm. Only services are removed
//! between them, so their order matters.

use anyhow::Result;

use crate::networking::{observability, service_options};
use crate::security::remote;
use crate::services::{files, modes};
use crate::support::harness::in_shared_swarm;
use crate::{insight, sdk};

#[test]
fn one_node_serves_remote_clients_the_sdk_and_hostnames() -> Result<()> {
    in_shared_swarm(
        1,
        &[
            // First, because it expects to prune only its own network.
            remote::docker_cli_needs_a_trusted_client_certificate_to_use_the_api_over_tcp,
            sdk::dockers_python_sdk_manages_the_cluster,
            service_options::hostname_has_an_ipv4_address_in_each_network_from_the_start,
        ],
    )
}

#[test]
fn two_nodes_serve_secrets_plans_traces_and_jobs() -> Result<()> {
    in_shared_swarm(
        2,
        &[
            files::files_of_secrets_and_configs_are_only_on_hosts_whose_tasks_use_them,
            insight::orchctl_why_explains_waiting_tasks_and_orchctl_plan_predicts_changes,
            observability::net_trace_predicts_what_happens_to_packets,
            // Last, because it turns the task history off.
            modes::completed_job_does_not_run_again_after_restarts_of_orchd,
        ],
    )
}
