//! `token ...`, `api ...` and `audit`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::flags::Lifetime;

/// The verbs of `token`.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token for the API over TLS, and print its secret once
    Create(Box<TokenCreate>),
    /// Change a token's stacks, grants or expiry. Its secret and its context stay valid
    Update(Box<TokenUpdate>),
    /// Write a token's context again, with today's managers. Its previous context stops working
    Context {
        /// The token
        #[arg(value_name = "TOKEN")]
        name: String,
        /// The file for "docker context import". An existing one is replaced
        file: PathBuf,
    },
    /// List tokens and their last use
    #[command(visible_alias = "list")]
    Ls {
        /// Format output using 'table', 'table TEMPLATE', 'json' or a Go TEMPLATE
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
        /// Only display names
        #[arg(short, long)]
        quiet: bool,
    },
    /// Revoke tokens, and close their connections
    #[command(visible_alias = "remove")]
    Rm {
        /// The tokens
        #[arg(required = true, value_name = "TOKEN")]
        names: Vec<String>,
    },
}

/// `token create`
#[derive(Debug, Args)]
pub struct TokenCreate {
    /// What the token may do
    #[arg(long, value_name = "ROLE", ignore_case = true,
        value_parser = ["viewer", "deployer", "operator", "admin", "bouncer"])]
    pub role: String,
    /// A stack, a pattern like 'shop-*', or '*' for all. Required for a deployer; limits a viewer
    #[arg(long, value_name = "STACK", value_delimiter = ',')]
    pub stack: Vec<String>,
    /// Let a deployer join this shared network
    #[arg(long, value_name = "NETWORK", value_delimiter = ',')]
    pub network: Vec<String>,
    /// Let a deployer publish these ports
    #[arg(long, value_name = "PORT[-PORT][/PROTOCOL]", value_delimiter = ',')]
    pub port: Vec<String>,
    /// Let a deployer mount, and so read, this secret from outside its stacks
    #[arg(long, value_name = "SECRET", value_delimiter = ',')]
    pub secret: Vec<String>,
    /// Let a deployer use this config from outside its stacks
    #[arg(long, value_name = "CONFIG", value_delimiter = ',')]
    pub config: Vec<String>,
    /// Let a deployer push and use images of this repository
    #[arg(long, value_name = "REPOSITORY", value_delimiter = ',')]
    pub image: Vec<String>,
    /// Let a deployer route this host name, or all names below a wildcard such as '*.example.com'
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub hostname: Vec<String>,
    /// Let a deployer copy the data and the backups of this stack
    #[arg(long, value_name = "STACK", value_delimiter = ',')]
    pub data_from: Vec<String>,
    /// Let a deployer set traefik.* labels while the HTTP proxy follows them
    #[arg(long)]
    pub traefik_labels: bool,
    /// Let a viewer read logs
    #[arg(long)]
    pub logs: bool,
    /// Lifetime, such as 12h or 90d [default: never expires]
    #[arg(long, value_name = "DURATION")]
    pub expires: Option<Lifetime>,
    /// Also write a file for "docker context import", with a client certificate for this token
    #[arg(long = "context-file", value_name = "FILE")]
    pub context: Option<PathBuf>,
    /// The token's name
    pub name: String,
}

/// `token update`
#[derive(Debug, Args)]
pub struct TokenUpdate {
    /// Add a stack
    #[arg(
        long,
        visible_alias = "stack",
        value_name = "STACK",
        value_delimiter = ','
    )]
    pub stack_add: Vec<String>,
    /// Remove a stack
    #[arg(long, value_name = "STACK", value_delimiter = ',')]
    pub stack_rm: Vec<String>,
    /// Add a shared network
    #[arg(
        long,
        visible_alias = "network",
        value_name = "NETWORK",
        value_delimiter = ','
    )]
    pub network_add: Vec<String>,
    /// Remove a shared network
    #[arg(long, value_name = "NETWORK", value_delimiter = ',')]
    pub network_rm: Vec<String>,
    /// Add ports to publish
    #[arg(
        long,
        visible_alias = "port",
        value_name = "PORT[-PORT][/PROTOCOL]",
        value_delimiter = ','
    )]
    pub port_add: Vec<String>,
    /// Remove ports to publish
    #[arg(long, value_name = "PORT[-PORT][/PROTOCOL]", value_delimiter = ',')]
    pub port_rm: Vec<String>,
    /// Add a secret from outside its stacks
    #[arg(
        long,
        visible_alias = "secret",
        value_name = "SECRET",
        value_delimiter = ','
    )]
    pub secret_add: Vec<String>,
    /// Remove a secret from outside its stacks
    #[arg(long, value_name = "SECRET", value_delimiter = ',')]
    pub secret_rm: Vec<String>,
    /// Add a config from outside its stacks
    #[arg(
        long,
        visible_alias = "config",
        value_name = "CONFIG",
        value_delimiter = ','
    )]
    pub config_add: Vec<String>,
    /// Remove a config from outside its stacks
    #[arg(long, value_name = "CONFIG", value_delimiter = ',')]
    pub config_rm: Vec<String>,
    /// Add a repository of pushed images
    #[arg(
        long,
        visible_alias = "image",
        value_name = "REPOSITORY",
        value_delimiter = ','
    )]
    pub image_add: Vec<String>,
    /// Remove a repository of pushed images
    #[arg(long, value_name = "REPOSITORY", value_delimiter = ',')]
    pub image_rm: Vec<String>,
    /// Add a host name to route
    #[arg(
        long,
        visible_alias = "hostname",
        value_name = "NAME",
        value_delimiter = ','
    )]
    pub hostname_add: Vec<String>,
    /// Remove a host name to route
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub hostname_rm: Vec<String>,
    /// Add a stack whose data it may copy
    #[arg(
        long,
        visible_alias = "data-from",
        value_name = "STACK",
        value_delimiter = ','
    )]
    pub data_from_add: Vec<String>,
    /// Remove a stack whose data it may copy
    #[arg(long, value_name = "STACK", value_delimiter = ',')]
    pub data_from_rm: Vec<String>,
    /// Let a deployer set traefik.* labels, or not
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
        default_missing_value = "true")]
    pub traefik_labels: Option<bool>,
    /// Let a viewer read logs, or not
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
        default_missing_value = "true")]
    pub logs: Option<bool>,
    /// New lifetime from now on, such as 12h or 90d. This also renews an expired token
    #[arg(long, value_name = "DURATION")]
    pub expires: Option<Lifetime>,
    /// Remove the expiry
    #[arg(long, conflicts_with = "expires")]
    pub no_expiry: bool,
    /// The token
    #[arg(value_name = "TOKEN")]
    pub name: String,
}

/// The verbs of `api`.
#[derive(Debug, Subcommand)]
pub enum ApiCommand {
    /// Serve the API over TLS on all managers, for clients with a token
    Enable {
        /// TCP port [default: 2374, or the previous one]
        #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
        port: Option<u16>,
        /// DNS name or address by which clients reach the managers. New contexts use the first one
        #[arg(long, value_name = "NAME", value_delimiter = ',')]
        name: Vec<String>,
        /// Replace the API's CA. Existing contexts stop working
        #[arg(long)]
        rotate_ca: bool,
    },
    /// Stop serving the API over TLS. Tokens and contexts are kept
    Disable,
    /// Show where the managers listen
    Status {
        /// Format output using 'json' or a Go TEMPLATE
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
    },
    /// Print the certificate of the API's CA
    Ca,
}

/// `audit`
#[derive(Debug, Args)]
pub struct Audit {
    /// Show records since a timestamp, or a relative time such as 42m
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Show records until a timestamp, or a relative time
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Only this caller, such as ci, token:ci or uid:1000
    #[arg(long, value_name = "CALLER")]
    pub caller: Option<String>,
    /// Only this action, such as service.update, service or remove
    #[arg(long, value_name = "ACTION")]
    pub action: Option<String>,
    /// Only objects whose name begins with this
    #[arg(long, value_name = "PREFIX")]
    pub object: Option<String>,
    /// Only this result
    #[arg(long, value_name = "RESULT",
        value_parser = ["ok", "refused", "failed", "interrupted"])]
    pub result: Option<String>,
    /// Read the log of this node, also a worker or a removed manager [default: all managers]
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Number of records to show from the end, or "all"
    #[arg(short = 'n', long, value_name = "COUNT", default_value = "100", value_parser = parse_tail)]
    pub tail: usize,
    /// Format output using 'table', 'table TEMPLATE', 'json' or a Go TEMPLATE
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
}

fn parse_tail(text: &str) -> Result<usize, &'static str> {
    match text {
        "all" => Ok(usize::MAX),
        count => count.parse().map_err(|_| "expected a number, or \"all\""),
    }
}
