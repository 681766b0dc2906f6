//! `http ...` and `certificate ...`

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};

use crate::args::service::WaitFlags;

/// The verbs of `http`.
#[derive(Debug, Subcommand)]
pub enum HttpCommand {
    /// Deploy the proxy on ports 80 and 443, or change it. A setting stays until a flag changes it
    Enable(Box<HttpEnable>),
    /// Remove the proxy's service and network. ACME settings, middlewares and certificates are kept
    Disable,
    /// List routes with their services, certificates and errors
    #[command(visible_alias = "list")]
    Ls(NameListFlags),
    /// Print the CA certificates that clients need for "--issuer cluster"
    Ca,
    /// Replace all certificates and their keys, except those from secrets
    Rotate {
        /// Also deactivate the ACME account, and create a new one
        #[arg(long)]
        acme_account: bool,
        /// Also replace the CAs of "--issuer cluster". Clients then need the new ones
        #[arg(long)]
        ca: bool,
        /// Exit immediately instead of waiting for the certificates
        #[arg(short, long)]
        detach: bool,
    },
    /// Manage the middlewares that routes can use, such as logins and redirects
    #[command(subcommand)]
    Middleware(MiddlewareCommand),
}

/// `http enable`
#[derive(Debug, Args)]
pub struct HttpEnable {
    /// Order certificates automatically, with this contact. This accepts the CA's terms of service
    #[arg(long, value_name = "ADDRESS")]
    pub acme_email: Option<String>,
    /// Directory of the ACME CA. Changing it drops the root and the binding [default: Let's
    /// Encrypt]
    #[arg(long, value_name = "URL")]
    pub acme_directory: Option<String>,
    /// Root certificate of a private ACME server [default: the system's roots]
    #[arg(long, value_name = "PEMFILE")]
    pub acme_root: Option<PathBuf>,
    /// Key ID of an external account binding, if the CA requires one
    #[arg(long, value_name = "ID", requires = "acme_eab_key_file")]
    pub acme_eab_id: Option<String>,
    /// File with that binding's key, as base64url
    #[arg(long, value_name = "FILE", requires = "acme_eab_id")]
    pub acme_eab_key_file: Option<PathBuf>,
    /// Traefik 3 image, from a registry or pushed [default: traefik:3]
    #[arg(long, value_name = "IMAGE", value_parser = NonEmptyStringValueParser::new())]
    pub image: Option<String>,
    /// Send registry authentication details to swarm agents
    #[arg(long)]
    pub with_registry_auth: bool,
    /// Also follow the traefik.* labels of services on this network. The proxy then runs only on
    /// managers
    #[arg(long, value_name = "NETWORK", value_parser = NonEmptyStringValueParser::new())]
    pub traefik_labels: Option<String>,
    /// Stop following traefik.* labels
    #[arg(long, conflicts_with = "traefik_labels")]
    pub no_traefik_labels: bool,
    /// Traefik's own settings.
    #[command(flatten)]
    pub traefik: TraefikFlags,
    /// What is in front of the proxy.
    #[command(flatten)]
    pub front: BalancerFlags,
    /// Do not ask before taking a port from another program
    #[arg(short, long)]
    pub yes: bool,
    /// Waiting.
    #[command(flatten)]
    pub wait: WaitFlags,
}

/// The flags of `http enable` that change Traefik's.
#[derive(Debug, Default, PartialEq, Eq, Args)]
pub struct TraefikFlags {
    /// Time in which a client must send its whole request; 0 for no limit [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout)]
    pub read_timeout: Option<String>,
    /// Additional Traefik flag, such as --accesslog=true. The list replaces the previous one, and
    /// "" clears it
    #[arg(long, value_name = "TRAEFIK_FLAG", value_parser = parse_traefik_flag)]
    pub arg: Vec<String>,
    /// Add or change one Traefik flag, and keep the others
    #[arg(long, value_name = "TRAEFIK_FLAG", value_parser = parse_traefik_flag,
        allow_hyphen_values = true)]
    pub arg_add: Vec<String>,
    /// Remove one additional Traefik flag by its name
    #[arg(long, value_name = "TRAEFIK_FLAG", value_parser = parse_traefik_flag,
        allow_hyphen_values = true)]
    pub arg_rm: Vec<String>,
}

/// The flags of `http enable` for a load balancer or CDN.
#[derive(Debug, Default, PartialEq, Eq, Args)]
pub struct BalancerFlags {
    /// Trust a load balancer or CDN in these ranges to name the visitor, and answer its health
    /// checks at /orch-ping. The list replaces the previous one
    #[arg(long, value_name = "CIDR,...", value_parser = parse_ranges)]
    pub balancer: Vec<String>,
    /// How it names the visitor: in X-Forwarded-For, or by the PROXY protocol. Required once
    #[arg(long, value_name = "PROTOCOL", value_parser = ["headers", "proxy"])]
    pub balancer_protocol: Option<String>,
    /// It terminates TLS, and sends plain HTTP to port 80
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
        default_missing_value = "true")]
    pub balancer_http: Option<bool>,
    /// Stop trusting the load balancer
    #[arg(long, conflicts_with_all = ["balancer", "balancer_protocol", "balancer_http"])]
    pub no_balancer: bool,
}

/// How to print a list of named objects.
#[derive(Debug, Args)]
pub struct NameListFlags {
    /// Format output using 'table', 'table TEMPLATE', 'json' or a Go TEMPLATE
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Only display names
    #[arg(short, long)]
    pub quiet: bool,
}

/// The verbs of `http middleware`.
#[derive(Debug, Subcommand)]
pub enum MiddlewareCommand {
    /// Create or replace a middleware
    Set {
        /// Its name in the label orch.http.PORT.middlewares
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// Traefik's middleware type, such as basicAuth, ipAllowList or stripPrefix
        #[arg(value_name = "TYPE")]
        kind: String,
        /// Options of that type. Separate the items of a list with commas
        #[arg(value_name = "KEY=VALUE")]
        options: Vec<String>,
    },
    /// List middlewares, without the values of their options
    #[command(visible_alias = "list")]
    Ls(NameListFlags),
    /// Remove middlewares that no route uses
    #[command(visible_alias = "remove")]
    Rm {
        /// The middlewares
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

/// The verbs of `certificate`.
#[derive(Debug, Subcommand)]
pub enum CertificateCommand {
    /// Create a certificate, or change its issuer
    #[command(group = clap::ArgGroup::new("source").required(true))]
    Create {
        /// Get it by ACME's HTTP or DNS challenge, or from the cluster's own CA
        #[arg(long, value_name = "ISSUER", group = "source", ignore_case = true,
            value_parser = ["http", "dns", "cluster"])]
        issuer: Option<String>,
        /// Take the chain and its key from this secret (PEM), and follow its updates
        #[arg(long, value_name = "SECRET", group = "source")]
        secret: Option<String>,
        /// Exit immediately instead of waiting for the certificate
        #[arg(short, long)]
        detach: bool,
        /// A host name, or a wildcard such as '*.example.com'
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
    },
    /// List certificates with their expiry and errors
    #[command(visible_alias = "list")]
    Ls(NameListFlags),
    /// Renew a certificate now, or retry after a failure
    Renew {
        /// Exit immediately instead of waiting for the certificate
        #[arg(short, long)]
        detach: bool,
        /// The certificate
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
    },
    /// Remove certificates and their keys
    #[command(visible_alias = "remove")]
    Rm {
        /// Remove a certificate even if a route has no other
        #[arg(short, long)]
        force: bool,
        /// The certificates
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

fn parse_traefik_flag(text: &str) -> Result<String, &'static str> {
    let name = text.split('=').next().unwrap_or_default();
    let is_flag = name.len() > 2 && name.starts_with("--") && !name.contains(char::is_whitespace);
    (is_flag || text.is_empty())
        .then(|| text.to_owned())
        .ok_or("expected --NAME or --NAME=VALUE")
}

fn parse_timeout(text: &str) -> Result<String, &'static str> {
    let time = orch_units::parse_duration(text);
    time.map(|_| text.to_owned())
        .ok_or("expected a duration such as 10m or 2h")
}

/// CDNs publish their ranges one on each line.
fn parse_ranges(text: &str) -> Result<String, String> {
    let mut ranges = Vec::new();
    for item in text.replace(',', " ").split_whitespace() {
        let range = orch_units::parse_range(item)
            .ok_or_else(|| format!("{item} is not an address, or a CIDR without host bits"))?;
        if range.prefix_len() == 0 {
            return Err(format!("{item} would let every client choose its address"));
        }
        ranges.push(range.to_string());
    }
    if ranges.is_empty() {
        return Err("the list is empty: use --no-balancer to trust nobody".to_owned());
    }
    Ok(ranges.join(","))
}
