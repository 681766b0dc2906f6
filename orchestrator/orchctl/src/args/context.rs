//! `orchctl context ...`: docker's own contexts, for hosts without docker's CLI.

use std::path::PathBuf;

use clap::Subcommand;

use crate::flags::DockerEndpoint;

/// Verbs on contexts.
#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// Create a context
    Create {
        /// Description of the context
        #[arg(long, default_value = "")]
        description: String,
        /// Daemon endpoint: host=ADDRESS[,ca=FILE][,cert=FILE,key=FILE][,skip-tls-verify=true]
        #[arg(long, value_name = "KEY=VALUE,...")]
        docker: Option<DockerEndpoint>,
        /// Copy a context [default: the current one, unless --docker is given]
        #[arg(long, value_name = "CONTEXT", conflicts_with = "docker")]
        from: Option<String>,
        /// Context name
        #[arg(value_name = "CONTEXT")]
        name: String,
    },
    /// Update a context
    Update {
        /// Description of the context
        #[arg(long, default_value = "")]
        description: String,
        /// Daemon endpoint, as for `create`
        #[arg(long, value_name = "KEY=VALUE,...")]
        docker: Option<DockerEndpoint>,
        /// Context name
        #[arg(value_name = "CONTEXT")]
        name: String,
    },
    /// Display detailed information on one or more contexts
    Inspect {
        /// Format output using 'json' or a Go TEMPLATE
        #[arg(short, long, value_name = "FORMAT")]
        format: Option<String>,
        /// Context names [default: the current one]
        #[arg(value_name = "CONTEXT")]
        names: Vec<String>,
    },
    /// Export a context, with its certificates and key, to a docker-compatible tar archive
    Export {
        /// Context name
        #[arg(value_name = "CONTEXT")]
        name: String,
        /// The file to write; `-` is standard output [default: CONTEXT.dockercontext]
        #[arg(value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// Import a context from a tar archive
    Import {
        /// Name of the new context
        #[arg(value_name = "NAME")]
        name: String,
        /// A file from `export`; `-` is standard input
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// List contexts
    #[command(visible_alias = "list")]
    Ls {
        /// Format output using 'table', 'table TEMPLATE', 'json' or a Go TEMPLATE
        #[arg(long, value_name = "FORMAT")]
        format: Option<String>,
        /// Only show context names
        #[arg(short, long)]
        quiet: bool,
    },
    /// Print the name of the current context
    Show,
    /// Set the current context of orchctl; that of docker does not change
    Use {
        /// Context name; `default` is this host's daemon
        #[arg(value_name = "CONTEXT")]
        name: String,
    },
    /// Remove one or more contexts
    #[command(visible_alias = "remove")]
    Rm {
        /// Force the removal of a context in use
        #[arg(short, long)]
        force: bool,
        /// Context names
        #[arg(required = true, value_name = "CONTEXT")]
        names: Vec<String>,
    },
}
