//! `orchctl why`

use clap::Args;

/// `why`
#[derive(Debug, Args)]
pub struct Why {
    /// Format output using 'json' or a Go TEMPLATE
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// A service or a task, by ID or name
    #[arg(value_name = "SERVICE|TASK")]
    pub target: String,
}
