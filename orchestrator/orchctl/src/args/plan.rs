//! `orchctl plan ...`

use clap::{Args, Subcommand};

use super::{ServiceScale, ServiceUpdate};

/// `plan`
#[derive(Debug, Args)]
#[command(arg_required_else_help = true)]
pub struct Plan {
    /// Format output using 'json' or a Go TEMPLATE
    #[arg(long, global = true, value_name = "FORMAT")]
    pub format: Option<String>,
    /// The change.
    #[command(subcommand)]
    pub command: PlanCommand,
}

/// Changes that can be planned.
#[derive(Debug, Subcommand)]
pub enum PlanCommand {
    /// Show what draining a node would do
    Drain {
        /// Node ID or hostname
        #[arg(value_name = "NODE")]
        node: String,
    },
    /// Show what a node failure would do
    Lose {
        /// Node ID or hostname
        #[arg(value_name = "NODE")]
        node: String,
    },
    /// Show what rebalancing would do
    Rebalance {
        /// Service IDs or names [default: all services whose tasks can move]
        #[arg(value_name = "SERVICE")]
        services: Vec<String>,
    },
    /// Show what changing a service would do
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
