//! `orchctl info`, `version`, `events`, `top` and `page`.

use clap::Args;

use super::FilterFlag;
use crate::flags::GoDuration;

/// Commands whose only choice is how they print.
#[derive(Debug, Args)]
pub struct FormatOnly {
    /// Format output using 'json' or a Go TEMPLATE
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
}

/// `events`
#[derive(Debug, Args)]
pub struct Events {
    /// Conditions.
    #[command(flatten)]
    pub filters: FilterFlag,
    /// Format output using 'json' or a Go TEMPLATE
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Show all events created since timestamp
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Stream events until this timestamp
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
}

/// `top`
#[derive(Debug, Args)]
pub struct Top {
    /// Print everything once and exit, as in a pipe
    #[arg(long)]
    pub once: bool,
    /// Time between two looks
    #[arg(short, long, value_name = "DURATION", default_value = "1s")]
    pub interval: GoDuration,
    /// A task whose processes are listed instead, then options of ps
    #[arg(
        trailing_var_arg = true,
        value_names = ["TASK", "PS OPTIONS"],
        num_args = 1..,
        conflicts_with_all = ["once", "interval"]
    )]
    pub task_and_options: Vec<String>,
}

/// `page`
#[derive(Debug, Args)]
pub struct Page {
    /// Days for which the browser stays logged in [default: 12 hours]
    #[arg(long, value_name = "DAYS", value_parser = clap::value_parser!(u16).range(0..=365))]
    pub days: Option<u16>,
}
