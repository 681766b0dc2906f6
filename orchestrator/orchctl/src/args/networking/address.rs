//! `address ...`

use std::net::IpAddr;

use clap::Subcommand;

/// The verbs of `address`.
#[derive(Debug, Subcommand)]
pub enum AddressCommand {
    /// Create a floating IP, on which published ports answer whichever node fails
    Create {
        /// How the network learns which node has the address
        #[arg(long, value_name = "METHOD", default_value = "arp", value_parser = ["arp", "hook", "route"])]
        announce: String,
        /// Placement constraint for the node that holds the address
        #[arg(long, value_name = "CONSTRAINT")]
        constraint: Vec<String>,
        /// An unused IPv4 or IPv6 address
        #[arg(value_name = "IP")]
        address: IpAddr,
    },
    /// List floating IPs and their holders
    #[command(visible_alias = "list")]
    Ls {
        /// Format output using 'table', 'table TEMPLATE', 'json' or a Go TEMPLATE
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
        /// Only display addresses
        #[arg(short, long)]
        quiet: bool,
    },
    /// Move a floating IP to another node, with its connections
    Move {
        /// The new holder [default: the best eligible node]
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
        /// The floating IP
        #[arg(value_name = "IP")]
        address: IpAddr,
    },
    /// Remove floating IPs
    #[command(visible_alias = "remove")]
    Rm {
        /// The floating IPs
        #[arg(required = true, value_name = "IP")]
        addresses: Vec<String>,
    },
}
