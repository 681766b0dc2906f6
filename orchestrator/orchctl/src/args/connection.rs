//! Which daemon to talk to, and how.

use std::path::PathBuf;

use clap::Args;

/// Part of the help: which setting counts if several name a daemon.
pub const PRECEDENCE: &str = "\
The daemon is the first of these that is given:
  1. --host or --context
  2. $ORCH_HOST
  3. $ORCH_CONTEXT or $DOCKER_CONTEXT
  4. the context that `orchctl context use` or `orchctl node add` has chosen
  5. docker's current context
  6. unix:///run/orchd/docker.sock, this host's

Addresses are unix:///SOCKET, tcp://HOST[:PORT] and ssh://[USER@]HOST[:PORT][/SOCKET].
$DOCKER_TLS_VERIFY and $DOCKER_CERT_PATH go with tcp addresses; contexts have files of their own.
TLS flags win over both. $DOCKER_HOST only selects the engine that builds and has images.";

/// Flags before the noun.
#[derive(Debug, Default, Args)]
pub struct ConnectionFlags {
    /// Location of Docker client config files: contexts and registry credentials [default:
    /// ~/.docker]
    #[arg(long, value_name = "FOLDER")]
    pub config: Option<PathBuf>,
    /// Print the API requests sent to the daemon
    #[arg(short = 'D', long)]
    pub debug: bool,
    /// Set the logging level; debug is the same as --debug, and the others have no effect
    #[arg(
        short,
        long,
        value_name = "LEVEL",
        value_parser = ["debug", "info", "warn", "error", "fatal"],
        ignore_case = true
    )]
    pub log_level: Option<String>,
    /// Daemon socket to connect to
    #[arg(short = 'H', long, value_name = "ADDRESS")]
    pub host: Option<String>,
    /// Name of the docker context to connect with
    #[arg(short, long, value_name = "CONTEXT", conflicts_with = "host")]
    pub context: Option<String>,
    /// Use TLS; on its own, skips certificate verification. Implied by the other TLS flags
    #[arg(long)]
    pub tls: bool,
    /// Use TLS and verify the remote
    #[arg(long)]
    pub tlsverify: bool,
    /// Trust certs signed only by this CA; implies --tlsverify [default: ~/.docker/ca.pem]
    #[arg(long, value_name = "FILE")]
    pub tlscacert: Option<PathBuf>,
    /// Path to TLS certificate file [default: ~/.docker/cert.pem]
    #[arg(long, value_name = "FILE")]
    pub tlscert: Option<PathBuf>,
    /// Path to TLS key file [default: ~/.docker/key.pem]
    #[arg(long, value_name = "FILE")]
    pub tlskey: Option<PathBuf>,
}

impl ConnectionFlags {
    /// Whether to print the requests to the daemon.
    pub fn is_debugging(&self) -> bool {
        let level = self.log_level.as_deref().unwrap_or_default();
        self.debug || level.eq_ignore_ascii_case("debug")
    }
}
