//! `forward` and `compose forward`

use std::net::IpAddr;
use std::str::FromStr;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;

/// `forward`
#[derive(Debug, Args)]
pub struct Forward {
    /// Local address to listen on; whoever reaches it connects with your rights
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    pub address: IpAddr,
    /// The service, or one of its replicas
    #[arg(value_name = "SERVICE[.SLOT]", value_parser = NonEmptyStringValueParser::new())]
    pub service: String,
    /// Ports of the service; the local port 0 means any free one
    #[arg(required = true, value_name = "[LOCAL:]PORT")]
    pub ports: Vec<PortPair>,
}

/// `compose forward`
#[derive(Debug, Args)]
pub struct ComposeForward {
    /// Local address to listen on; whoever reaches it connects with your rights
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    pub address: IpAddr,
    /// Services [default: all]
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
}

/// `[LOCAL:]PORT`
#[derive(Debug, Clone, Copy)]
pub struct PortPair {
    /// The port on this machine; 0 for any.
    pub local: u16,
    /// The port of the service's tasks.
    pub target: u16,
}

impl FromStr for PortPair {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (local, target) = text.split_once(':').unwrap_or((text, text));
        match (local.parse(), target.parse()) {
            (Ok(local), Ok(target @ 1..)) => Ok(Self { local, target }),
            _ => Err("expected a TCP port such as 5432, or a local one before it: 15432:5432"),
        }
    }
}
