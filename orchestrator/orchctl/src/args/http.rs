//! `http ...` and `certificate ...`

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};

use super::service::WaitFlags;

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
    /// Additional Traefik flag, such as --accesslog=true. The list replaces the previous one, and
    /// "" clears it
    #[arg(long, value_name = "TRAEFIK_FLAG", value_parser = parse_traefik_flag)]
    pub arg: Vec<String>,
    /// Waiting.
    #[command(flatten)]
    pub wait: WaitFlags,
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
