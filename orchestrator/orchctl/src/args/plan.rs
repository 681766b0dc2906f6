//! `orchctl plan ...`

use clap::Subcommand;

use super::{ServiceScale, ServiceUpdate};

/// Changes that can be planned.
#[derive(Debug, Subcommand)]
pub enum PlanCommand {
    /// Drain a node
    Drain {
        /// By id or hostname
        #[arg(value_name = "NODE")]
        node: String,
    },
    /// Lose a node without warning
    Lose {
        /// By id or hostname
        #[arg(value_name = "NODE")]
        node: String,
    },
    /// Rebalance services
    Rebalance {
        /// By id or name [default: all whose tasks can move]
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Change a service
    #[command(subcommand)]
    Service(PlanService),
}

/// Changes of services, typed as the commands that make them.
#[derive(Debug, Subcommand)]
pub enum PlanService {
    /// Update a service
    Update(Box<ServiceUpdate>),
    /// Scale one or multiple replicated services
    Scale(ServiceScale),
}
