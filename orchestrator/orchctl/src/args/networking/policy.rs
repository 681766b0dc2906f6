//! `policy ...` and `ban ...`

use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;

use crate::flags::Lifetime;

/// The verbs of `policy`.
#[derive(Debug, Subcommand)]
pub enum PolicyCommand {
    /// Show whether a connection is allowed, and by which rules; exits with 1 if it is denied
    Check {
        /// Format output using 'json' or a Go TEMPLATE
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
        /// The client: a service, or "containers"
        #[arg(value_name = "SERVICE")]
        from: String,
        /// A service, address or DNS name; a ping without a port
        #[arg(value_name = "DESTINATION[:PORT][/PROTOCOL]")]
        to: String,
    },
    /// Print labels that allow the traffic of a stack in audit mode, and nothing else
    Suggest {
        /// The stack or Compose project
        #[arg(value_name = "STACK")]
        stack: String,
    },
}

/// The verbs of `ban`.
#[derive(Debug, Subcommand)]
pub enum BanCommand {
    /// Block clients on all published ports of all nodes
    Add {
        /// Duration, such as 10m or 7d [default: until removed]
        #[arg(long = "for", value_name = "DURATION")]
        duration: Option<Lifetime>,
        /// A note for 'ban ls'
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
        /// Whose ban it is, such as a jail or a blocklist [default: manual]
        #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
        owner: Option<String>,
        /// Addresses or ranges; '-' reads a blocklist from stdin
        #[arg(required = true, value_name = "CIDR")]
        ranges: Vec<String>,
    },
    /// List bans
    #[command(visible_alias = "list")]
    Ls {
        /// Format output using 'table', 'table TEMPLATE', 'json' or a Go TEMPLATE
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
        /// Only display ranges
        #[arg(short, long)]
        quiet: bool,
        /// Only list this owner's bans, with its expiry and reason
        #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
        owner: Option<String>,
    },
    /// Remove bans
    #[command(visible_alias = "remove")]
    Rm {
        /// Do not error if a ban does not exist
        #[arg(short, long)]
        force: bool,
        /// Only remove this owner's bans
        #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
        owner: Option<String>,
        /// Addresses or ranges; '-' reads a blocklist from stdin
        #[arg(required = true, value_name = "CIDR")]
        ranges: Vec<String>,
    },
}
