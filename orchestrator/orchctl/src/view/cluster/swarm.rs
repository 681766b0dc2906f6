//! The output of `swarm init`, `join-token`, `unlock-key`, `backup` and `restore`.

use std::path::Path;

use orch_api_types::orch::Rehearsal;

use crate::args::TokenRole;

/// The command that joins a node, with the sentence around it.
pub fn join_command(role: TokenRole, token: &str, address: &str) -> String {
    format!(
        "To add a {} to this swarm, run the following command:\n\n    \
         orchctl swarm join --token {token} {address}\n\n",
        role.as_str()
    )
}

/// The output of `swarm init`.
pub fn initialized(node_id: &str, worker_token: &str, address: &str) -> String {
    format!(
        "Swarm initialized: current node ({node_id}) is now a manager.\n\n{}To add a manager to \
         this swarm, run 'orchctl swarm join-token manager' and follow the instructions.\n",
        join_command(TokenRole::Worker, worker_token, address)
    )
}

/// How to unlock a manager.
pub fn unlock_instructions(key: &str) -> String {
    format!(
        "To unlock a swarm manager after it restarts, run the `orchctl swarm unlock`\ncommand and \
         provide the following key:\n\n    {key}\n\nRemember to store this key in a password \
         manager, since without it you\nwill not be able to restart the manager.\n"
    )
}

/// The output of `swarm backup`.
pub fn backed_up(file: &Path, key: &str) -> String {
    let file = file.display();
    format!(
        "The swarm's state is saved in {file}. Only this key decrypts it, and it is not stored \
         anywhere:\n\n    {key}\n\nStore the file and the key separately. If all managers are \
         lost, run the following command on the new manager, and enter the key:\n\n    orchctl \
         swarm restore {file}\n\n"
    )
}

/// The output of `swarm restore`.
pub fn restored(node_id: &str, worker_token: &str, address: &str) -> String {
    format!(
        "Swarm restored: current node ({node_id}) is now its only manager.\n\nWorkers that know \
         its address ({address}) reconnect automatically. {}",
        join_command(TokenRole::Worker, worker_token, address)
    )
}

/// The output of `swarm restore --rehearsal`.
pub fn rehearsal_restored(node_id: &str, worker_token: &str, address: &str) -> String {
    format!(
        "Swarm restored: current node ({node_id}) is now its only node.\n{}\n\n{}All services are \
         stopped. Bring back the volumes, and start the services that you want to try:\n\n    \
         orchctl volume recover --all\n    orchctl service start SERVICE...\n\nThey have their \
         real secrets, and can reach whatever this node can.\n\n",
        Rehearsal::NOTICE,
        join_command(TokenRole::Worker, worker_token, address)
    )
}

/// What `why` says first in a rehearsal, about the cluster or about one service or stack.
pub fn rehearsal_notice(rehearsal: &Rehearsal, target: Option<&str>) -> String {
    if !rehearsal.active {
        return String::new();
    }
    let stopped = match (target, rehearsal.stopped_services.len()) {
        (Some(name), _) if rehearsal.has_stopped(name) => {
            format!("{name} is stopped: run \"orchctl service start {name}\".\n")
        }
        (_, 0) => String::new(),
        (_, count) => {
            format!("Stopped services: {count}. Start them with \"orchctl service start\".\n")
        }
    };
    format!("{}\n{stopped}", Rehearsal::NOTICE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn swarm_init_prints_the_command_to_join() {
        assert_eq!(
            initialized("n1id", "SWMTKN-1-a-b", "10.0.0.1:2377"),
            "Swarm initialized: current node (n1id) is now a manager.\n\n\
             To add a worker to this swarm, run the following command:\n\n    \
             orchctl swarm join --token SWMTKN-1-a-b 10.0.0.1:2377\n\n\
             To add a manager to this swarm, run 'orchctl swarm join-token manager' and follow \
             the instructions.\n"
        );
    }
}
