//! `orchctl why`

use clap::Args;

/// `why`
#[derive(Debug, Args)]
pub struct Why {
    /// Format output using 'json' or a Go TEMPLATE
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// A stack, a task, or a service with or without its stack's prefix [default: the cluster]
    #[arg(value_name = "STACK|SERVICE|TASK")]
    pub target: Option<String>,
}
