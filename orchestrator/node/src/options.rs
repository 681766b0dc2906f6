//! The daemon's command line, parsed into [`Options`].
#![allow(
    rustdoc::broken_intra_doc_links,
    reason = "the comments are help texts"
)]

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::RangedI64ValueParser;
use clap::{ArgGroup, Parser, Subcommand, ValueEnum};
use orch_core::objects::token::Role;
use orch_dataplane::TableSizes;
use orch_units::{parse_duration, parse_size};
use orchd_standin::protocol;

/// Container orchestrator daemon with a Docker Swarm compatible API and an eBPF data plane.
#[derive(Debug, Clone, Parser)]
#[command(name = "orchd", version, about)]
#[command(group(ArgGroup::new("tcp").args(["host", "metrics_addr", "ui_addr"]).multiple(true)))]
#[command(group(ArgGroup::new("clients").args(["tlscacert", "read_token_file"]).multiple(true)))]
pub struct Options {
    /// Directory for persistent state
    #[arg(long, value_name = "DIR", default_value = "/var/lib/orchd")]
    pub state_dir: PathBuf,
    /// Directory for the API socket
    #[arg(long, value_name = "DIR", default_value = "/run/orchd")]
    pub run_dir: PathBuf,
    /// Also serve the API at tcp://ADDRESS[:PORT], with mutual TLS. A client certificate grants
    /// full control of this host
    #[arg(short = 'H', long, value_name = "URL", value_parser = parse_tcp_url,
        requires_all = ["clients", "tlscert", "tlskey"])]
    pub host: Option<String>,
    /// Trust only client certificates signed by these CAs at --host
    #[arg(long, value_name = "FILE", requires = "host")]
    pub tlscacert: Option<PathBuf>,
    /// TLS server certificate for --host, --metrics-addr and --ui-addr
    #[arg(long, value_name = "FILE", requires_all = ["tcp", "tlskey"])]
    pub tlscert: Option<PathBuf>,
    /// Private key for --tlscert
    #[arg(long, value_name = "FILE", requires = "tlscert")]
    pub tlskey: Option<PathBuf>,
    /// Accepted for compatibility with dockerd: clients at --host always need a certificate
    #[arg(long, requires = "host")]
    pub tlsverify: bool,
    /// File with a bearer token for read-only access at --host, without a client certificate.
    /// Environment values and config data are hidden
    #[arg(long, value_name = "FILE", requires = "host")]
    pub read_token_file: Option<PathBuf>,
    /// Serve Prometheus metrics at this address. A non-loopback address requires --tlscert,
    /// --tlskey and --metrics-token-file
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub metrics_addr: Option<SocketAddr>,
    /// File with the bearer token required to scrape metrics
    #[arg(long, value_name = "FILE", requires = "metrics_addr")]
    pub metrics_token_file: Option<PathBuf>,
    /// Serve the web UI at this address while this node is a manager; `orchctl ui` prints a login
    /// link. A non-loopback address requires --tlscert and --tlskey
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub ui_addr: Option<SocketAddr>,
    /// Additional DNS name for the web UI, besides this host's name and addresses
    #[arg(long, value_name = "NAME", requires = "ui_addr")]
    pub ui_name: Vec<String>,
    /// Deny exec, attach, cp, logs, top, stats and inspect requests from other nodes
    #[arg(long)]
    pub no_remote_exec: bool,
    /// Docker Engine socket
    #[arg(
        long = "engine",
        value_name = "URL",
        default_value = "unix:///var/run/docker.sock",
        value_parser = parse_unix_url
    )]
    pub engine_socket: PathBuf,
    /// Docker Engine's plugin socket directory
    #[arg(long, value_name = "DIR", default_value = "/run/docker/plugins")]
    pub plugin_dir: PathBuf,
    /// Directory on a BPF file system for pinned maps and links
    #[arg(long, value_name = "DIR", default_value = "/sys/fs/bpf/orch")]
    pub bpf_dir: PathBuf,
    /// Size the BPF tables for a node with this much memory, from 1g to 8g [default: this node's
    /// memory; 8g if it joined before version 0.6.0]
    #[arg(long, value_name = "SIZE", value_parser = parse_memory)]
    pub size_tables_for: Option<u64>,
    /// Size of the connection tracking table; two entries per connection, 192 bytes each [default:
    /// 32768 to 262144, by memory]
    #[arg(long, value_name = "ENTRIES", value_parser = table_size())]
    pub flow_table_size: Option<u32>,
    /// Size of the table for connections that are not yet established, counted as above [default:
    /// 8192 to 65536, by memory]
    #[arg(long, value_name = "ENTRIES", value_parser = table_size())]
    pub opening_table_size: Option<u32>,
    /// Size of the session affinity table; one entry per client, 120 bytes each [default: 8192 to
    /// 65536, by memory]
    #[arg(long, value_name = "ENTRIES", value_parser = table_size())]
    pub affinity_table_size: Option<u32>,
    /// Size of the fragment tracking table; one entry per datagram, 104 bytes each [default: 1024
    /// to 8192, by memory]
    #[arg(long, value_name = "ENTRIES", value_parser = table_size())]
    pub fragment_table_size: Option<u32>,
    /// Time unit for leader elections and failure detection; use the same value on all nodes. The
    /// election timeout is 15 to 30 ticks. Increase it for slow machines or high-latency links
    #[arg(long, value_name = "DURATION", default_value = "50ms", value_parser = parse_tick)]
    pub tick: Duration,
    /// UDP port for encrypted network traffic; open only while an encrypted network exists
    #[arg(long, value_name = "PORT", default_value_t = orch_dataplane::ENCRYPTION_PORT,
        value_parser = clap::value_parser!(u16).range(1..))]
    pub encryption_port: u16,
    /// Allow services to use privileged mode, host devices and additional security options on this
    /// node
    #[arg(long)]
    pub allow_privileges: bool,
    /// Program that moves a floating IP to this node, run as `PATH acquire ADDRESS` for addresses
    /// with `--announce hook`
    #[arg(long, value_name = "PATH")]
    pub address_hook: Option<PathBuf>,
    /// Time after which --address-hook is killed and counts as failed
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_timeout)]
    pub address_hook_timeout: Duration,
    /// Program that sets the TXT records of certificates with `--issuer dns` while this node leads,
    /// run as `PATH present|cleanup NAME VALUE`
    #[arg(long, value_name = "PATH")]
    pub dns_hook: Option<PathBuf>,
    /// Log level: error, warn, info, debug, trace, or directives such as `orchd=debug`
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    pub log_level: String,
    /// Log format
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,
    /// What to do instead of running the daemon.
    #[command(subcommand)]
    pub action: Option<Action>,
}

/// The form of the log's lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text
    Text,
    /// One JSON object per line
    Json,
}

/// What orchd does besides running.
#[derive(Debug, Clone, Subcommand)]
pub enum Action {
    /// Stop the swarm's containers on this node and remove orchd's state from Docker Engine and the
    /// kernel. The node stays in the swarm and resumes when orchd starts again
    Cleanup,
    /// Add routes that block host traffic to encrypted networks until orchd is running.
    /// orchd-barriers.service runs this at boot, before the network is configured
    AddBarriers,
    /// Pause containers for a backup, until standard input ends or the time is up
    #[command(hide = true)]
    Freeze {
        /// The time limit
        #[arg(long)]
        milliseconds: u64,
        /// Their IDs
        containers: Vec<String>,
    },
}

/// Files for TLS, in PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// Authorities that sign clients' certificates; without them, no client has one.
    pub ca: Option<PathBuf>,
    /// The server's certificate.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

impl Options {
    /// The Docker Engine API socket that orchd serves.
    pub fn api_socket(&self) -> PathBuf {
        self.run_dir.join("docker.sock")
    }

    /// The directory of the sockets with limited roles. Only root may enter it.
    pub fn role_socket_dir(&self) -> PathBuf {
        self.run_dir.join("roles")
    }

    /// The sockets for tasks with `orch.api-role`. An admin gets the API's own socket.
    pub fn role_sockets(&self) -> [(Role, PathBuf); 4] {
        [Role::Viewer, Role::Deployer, Role::Operator, Role::Bouncer]
            .map(|role| (role, self.role_socket_dir().join(format!("{role}.sock"))))
    }

    /// The files for TLS, if there are any.
    pub fn tls_files(&self) -> Option<TlsFiles> {
        Some(TlsFiles {
            ca: self.tlscacert.clone(),
            certificate: self.tlscert.clone()?,
            key: self.tlskey.clone()?,
        })
    }

    /// The address at which the API is served over TCP, and the files for its TLS.
    pub fn remote(&self) -> Option<(&str, TlsFiles)> {
        Some((self.host.as_deref()?, self.tls_files()?))
    }

    /// Refuses addresses at which other hosts could read metrics or the page without protection.
    pub fn check_exposure(&self) -> Result<(), String> {
        let is_exposed = |address: Option<SocketAddr>| {
            address.is_some_and(|address| !address.ip().to_canonical().is_loopback())
        };
        let has_tls = self.tls_files().is_some();
        let (option, needed) = if is_exposed(self.ui_addr) && !has_tls {
            ("--ui-addr", "--tlscert and --tlskey")
        } else if is_exposed(self.metrics_addr) && !(has_tls && self.metrics_token_file.is_some()) {
            let needed = "--tlscert, --tlskey and --metrics-token-file";
            ("--metrics-addr", needed)
        } else {
            return Ok(());
        };
        Err(format!(
            "{option}: other hosts can reach this address, so it needs {needed}; or use 127.0.0.1"
        ))
    }

    /// What the flags say about the sizes of the data plane's tables.
    pub fn table_sizes(&self) -> TableSizes {
        TableSizes {
            memory: self.size_tables_for,
            flows: self.flow_table_size,
            opening: self.opening_table_size,
            affinity: self.affinity_table_size,
            fragments: self.fragment_table_size,
        }
    }

    /// The socket through which the engine calls orchd's network and IPAM driver.
    pub fn plugin_socket(&self) -> PathBuf {
        protocol::engine_socket(&self.plugin_dir)
    }

    /// The socket through which the stand-in passes these calls on.
    pub fn standin_socket(&self) -> PathBuf {
        protocol::orchd_socket(&self.plugin_dir)
    }
}

/// Table sizes that suit the kernel: it keeps some entries free on each processor, and allocates
/// the memory of all entries at once.
fn table_size() -> RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1 << 10..=1 << 24)
}

/// A number without a unit would be bytes, and silently give the smallest tables.
fn parse_memory(text: &str) -> Result<u64, String> {
    let memory = parse_size(text).filter(|bytes| *bytes >= 1 << 30);
    memory.ok_or_else(|| "expected a size of at least 1g, such as 4g".to_owned())
}

/// Reads a time between what a scheduler can keep and what users would wait for.
fn parse_tick(text: &str) -> Result<Duration, String> {
    let range = Duration::from_millis(10)..=Duration::from_secs(5);
    parse_duration(text)
        .filter(|tick| range.contains(tick))
        .ok_or_else(|| format!("expected a duration from 10ms to 5s, such as 50ms, got \"{text}\""))
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    parse_duration(text)
        .filter(|timeout| !timeout.is_zero())
        .ok_or_else(|| format!("expected a duration such as 30s, got \"{text}\""))
}

/// `ADDRESS:PORT` of `tcp://ADDRESS[:PORT]`.
fn parse_tcp_url(text: &str) -> Result<String, String> {
    /// Docker's port for TLS.
    const PORT: u16 = 2376;
    let refused =
        || format!("expected tcp://ADDRESS[:PORT], such as tcp://0.0.0.0:2376, got \"{text}\"");
    let address = text.strip_prefix("tcp://").ok_or_else(refused)?;
    let address = address.trim_end_matches('/');
    if let Ok(address) = address.parse::<SocketAddr>() {
        return Ok(address.to_string());
    }
    let bare = address.trim_start_matches('[').trim_end_matches(']');
    let address: IpAddr = bare.parse().map_err(|_| refused())?;
    Ok(SocketAddr::new(address, PORT).to_string())
}

/// Accepts `unix:///path` and a bare absolute path.
fn parse_unix_url(text: &str) -> Result<PathBuf, String> {
    let path = Path::new(text.strip_prefix("unix://").unwrap_or(text));
    if path.is_absolute() {
        Ok(path.to_owned())
    } else {
        Err(format!("expected unix:///path/to/socket, got \"{text}\""))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_socket_paths_are_the_documented_ones() {
        let options = Options::try_parse_from(["orchd"]).unwrap();
        assert_eq!(options.engine_socket, Path::new("/var/run/docker.sock"));
        assert_eq!(options.api_socket(), Path::new("/run/orchd/docker.sock"));
        assert_eq!(
            options.plugin_socket(),
            Path::new("/run/docker/plugins/orchd.sock")
        );
    }

    #[test]
    fn tcp_address_for_the_api_is_accepted_only_with_certificate_files() {
        let address = |url: &str| {
            let files = ["--tlscacert", "a", "--tlscert", "b", "--tlskey", "c"];
            let options = Options::try_parse_from([&["orchd", "-H", url], &files[..]].concat());
            let options = options.ok()?;
            let (address, files) = options.remote()?;
            assert_eq!(files.key, Path::new("c"));
            Some(address.to_owned())
        };
        for (url, expected) in [
            ("tcp://0.0.0.0:2376", Some("0.0.0.0:2376")),
            ("tcp://192.0.2.1", Some("192.0.2.1:2376")),
            ("tcp://[::1]:99", Some("[::1]:99")),
            ("tcp://[::1]", Some("[::1]:2376")),
            ("tcp://", None),
            ("tcp://0.0.0.0:99999", None),
            ("0.0.0.0:2376", None),
            ("unix:///run/x.sock", None),
        ] {
            assert_eq!(address(url).as_deref(), expected, "{url}");
        }
        for bare in [
            &["-H", "tcp://0.0.0.0:2375"][..],
            &["--tlscert", "b"],
            &["--tlsverify"],
        ] {
            assert!(Options::try_parse_from([&["orchd"], bare].concat()).is_err());
        }
    }

    #[test]
    fn metrics_and_page_beyond_loopback_need_their_protection() {
        let tls = "--tlscert a --tlskey b";
        for (words, is_accepted) in [
            ("--metrics-addr 127.0.0.1:1 --ui-addr [::1]:2".into(), true),
            ("--ui-addr 0.0.0.0:2".into(), false),
            (format!("--ui-addr 0.0.0.0:2 {tls}"), true),
            (format!("--metrics-addr 192.0.2.1:1 {tls}"), false),
            ("--metrics-addr [::]:1 --metrics-token-file c".into(), false),
            (
                format!("--metrics-addr [::]:1 --metrics-token-file c {tls}"),
                true,
            ),
            (format!("-H tcp://0.0.0.0 --read-token-file c {tls}"), true),
            (format!("-H tcp://0.0.0.0 {tls}"), false),
            (tls.to_owned(), false),
        ] {
            let options = Options::try_parse_from(["orchd"].into_iter().chain(words.split(' ')));
            let accepted = options.is_ok_and(|options| options.check_exposure().is_ok());
            assert_eq!(accepted, is_accepted, "{words}");
        }
    }

    #[test]
    fn table_sizes_out_of_range_are_refused() {
        let sizes = |arguments: &[&str]| {
            let options = Options::try_parse_from([&["orchd"], arguments].concat());
            options.map(|options| options.table_sizes())
        };
        assert_eq!(sizes(&[]).unwrap(), TableSizes::default());
        let small = sizes(&["--flow-table-size", "4096"]).unwrap();
        assert_eq!((small.flows, small.opening), (Some(4096), None));
        let memory = |text| sizes(&["--size-tables-for", text]).map(|sizes| sizes.memory);
        assert_eq!(memory("2g").unwrap(), Some(2 << 30));
        assert!(memory("2").is_err() && memory("much").is_err());
        assert!(sizes(&["--flow-table-size", "0"]).is_err());
        assert!(sizes(&["--opening-table-size", "99999999"]).is_err());
    }

    #[test]
    fn tick_out_of_range_is_refused() {
        let tick = |text: &str| {
            let options = Options::try_parse_from(["orchd", "--tick", text]);
            options.map(|options| options.tick.as_millis()).ok()
        };
        assert_eq!(
            Options::try_parse_from(["orchd"]).unwrap().tick.as_millis(),
            50
        );
        assert_eq!((tick("100ms"), tick("1s")), (Some(100), Some(1000)));
        for wrong in ["9ms", "6s", "50", "s", "ms", "-1s", "18446744073709551615s"] {
            assert_eq!(tick(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn engine_address_that_is_no_unix_socket_is_refused() {
        for url in ["tcp://1.2.3.4:2375", "relative.sock", ""] {
            assert!(
                Options::try_parse_from(["orchd", "--engine", url]).is_err(),
                "{url}"
            );
        }
    }
}
