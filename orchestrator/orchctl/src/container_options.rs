//! Plain options of containers: their flags, their keys in compose files, the fields of the API
//! that both write, and how templates name them.

use clap::Args;
use orch_api_types::{ContainerSpec, DnsConfig};
use orch_stack_file::{Diagnostic, Fields};

use crate::flags::{self, CredentialSpec, FlagError, GoDuration};

/// All fields, in the form of `commands::fields`. Templates may use those that the daemon
/// leaves out because they are empty.
pub const FIELDS: &str = r#"{
    "Image": "", "Labels": {}, "Command": [], "Args": [], "Hostname": "", "Env": [], "Dir": "",
    "User": "", "Groups": [],
    "*Privileges": {
        "*CredentialSpec": {"Config": "", "File": "", "Registry": ""},
        "*SELinuxContext": {"Disable": false, "User": "", "Role": "", "Type": "", "Level": ""},
        "*Seccomp": {"Mode": "", "Profile": ""}, "*AppArmor": {"Mode": ""},
        "NoNewPrivileges": false
    },
    "*Init": false, "StopSignal": "", "TTY": false, "OpenStdin": false, "ReadOnly": false,
    "Mounts": [{
        "Type": "", "Source": "", "Target": "", "ReadOnly": false, "Consistency": "",
        "*BindOptions": {
            "Propagation": "", "NonRecursive": false, "CreateMountpoint": false,
            "ReadOnlyNonRecursive": false, "ReadOnlyForceRecursive": false
        },
        "*VolumeOptions": {
            "NoCopy": false, "Labels": {}, "Subpath": "",
            "*DriverConfig": {"Name": "", "Options": {}}
        },
        "*ImageOptions": {"Subpath": ""},
        "*TmpfsOptions": {"SizeBytes": 0, "Mode": 0, "Options": []}, "*ClusterOptions": {}
    }],
    "*StopGracePeriod": 0,
    "*Healthcheck": {
        "Test": [], "Interval": 0, "Timeout": 0, "StartPeriod": 0, "StartInterval": 0, "Retries": 0
    },
    "Hosts": [], "*DNSConfig": {"Nameservers": [], "Search": [], "Options": []},
    "Secrets": [{"*File": TARGET, "SecretID": "", "SecretName": ""}],
    "Configs": [{"*File": TARGET, "*Runtime": {}, "ConfigID": "", "ConfigName": ""}],
    "Isolation": "", "Sysctls": {}, "CapabilityAdd": [], "CapabilityDrop": [],
    "Ulimits": [{"Name": "", "Hard": 0, "Soft": 0}], "OomScoreAdj": 0
}"#;

/// The flags, for `service create` and `service update`. Only given flags are written.
#[derive(Debug, Default, Args)]
pub struct ContainerOptions {
    /// Credential spec for managed service account (Windows only)
    #[arg(long, value_name = "CREDENTIAL-SPEC")]
    credential_spec: Option<CredentialSpec>,
    /// Overwrite the default ENTRYPOINT of the image
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Container hostname
    #[arg(long)]
    hostname: Option<String>,
    /// Use an init inside each service container to forward signals and reap processes
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    init: Option<bool>,
    /// Service container isolation mode
    #[arg(long)]
    isolation: Option<String>,
    /// Tune host's OOM preferences (-1000 to 1000)
    #[arg(long, value_name = "INT")]
    oom_score_adj: Option<i64>,
    /// Mount the container's root filesystem as read only
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    read_only: Option<bool>,
    /// Time to wait before force killing a container (ns|us|ms|s|m|h) [default: 10s]
    #[arg(long, value_name = "DURATION")]
    stop_grace_period: Option<GoDuration>,
    /// Signal to stop the container
    #[arg(long, value_name = "SIGNAL")]
    stop_signal: Option<String>,
    /// Allocate a pseudo-TTY
    #[arg(short, long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    tty: Option<bool>,
    /// Username or UID (format: <name|uid>[:<group|gid>])
    #[arg(short, long)]
    user: Option<String>,
    /// Working directory inside the container
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
}

impl ContainerOptions {
    /// Writes the given flags into a spec.
    pub fn apply(&self, spec: &mut ContainerSpec) -> Result<(), FlagError> {
        let score = self.oom_score_adj;
        if let Some(score) = score.filter(|score| !(-1000..=1000).contains(score)) {
            return Err(FlagError::new(format!(
                "--oom-score-adj must be between -1000 and 1000: {score}"
            )));
        }
        set(&mut spec.oom_score_adj, score);
        set(&mut spec.hostname, self.hostname.clone());
        set(&mut spec.isolation, self.isolation.clone());
        set(&mut spec.stop_signal, self.stop_signal.clone());
        set(&mut spec.user, self.user.clone());
        set(&mut spec.dir, self.workdir.clone());
        set(&mut spec.read_only, self.read_only);
        set(&mut spec.tty, self.tty);
        spec.init = self.init.or(spec.init);
        let grace = flags::nanos("--stop-grace-period", self.stop_grace_period)?;
        spec.stop_grace_period = grace.or(spec.stop_grace_period);
        let credentials = self.credential_spec.as_ref().map(|given| given.0.clone());
        set(&mut spec.privileges.credential_spec, credentials);
        if let Some(entrypoint) = &self.entrypoint {
            spec.command = split_words("--entrypoint", entrypoint)?;
        }
        Ok(())
    }
}

/// Reads the plain options of a compose file's service.
pub fn read(fields: &mut Fields<'_>) -> Result<ContainerSpec, Diagnostic> {
    let mut text = |key| -> Result<String, Diagnostic> {
        Ok(fields.text(key)?.unwrap_or_default().to_owned())
    };
    Ok(ContainerSpec {
        hostname: text("hostname")?,
        user: text("user")?,
        dir: text("working_dir")?,
        stop_signal: text("stop_signal")?,
        isolation: text("isolation")?,
        tty: fields.flag("tty")?.unwrap_or(false),
        open_stdin: fields.flag("stdin_open")?.unwrap_or(false),
        init: fields.flag("init")?,
        read_only: fields.flag("read_only")?.unwrap_or(false),
        groups: owned(fields.texts("group_add")?),
        dns_config: DnsConfig {
            nameservers: owned(fields.texts("dns")?),
            search: owned(fields.texts("dns_search")?),
            options: owned(fields.texts("dns_opt")?),
        },
        command: words(fields, "entrypoint")?,
        args: words(fields, "command")?,
        stop_grace_period: nanos(fields, "stop_grace_period")?,
        oom_score_adj: fields.parsed("oom_score_adj")?.unwrap_or_default(),
        ..ContainerSpec::default()
    })
}

/// Writes the value, if there is one.
pub fn set<T>(field: &mut T, typed: Option<T>) {
    if let Some(value) = typed {
        *field = value;
    }
}

/// The words of a flag that is a command line.
pub fn split_words(flag: &str, text: &str) -> Result<Vec<String>, FlagError> {
    flags::split_words(text)
        .ok_or_else(|| FlagError::new(format!("invalid value for {flag}: a quote is not closed")))
}

/// A command in a file: a list, or a command line.
fn words(fields: &mut Fields<'_>, key: &'static str) -> Result<Vec<String>, Diagnostic> {
    match fields.node(key).and_then(|node| node.as_text()) {
        Some(text) => {
            let words = flags::split_words(text);
            words.ok_or_else(|| fields.fault_in(key, "has a quote that is not closed"))
        }
        None => Ok(owned(fields.texts(key)?)),
    }
}

/// A time in a file, such as `1m30s`, in nanoseconds.
pub fn nanos(fields: &mut Fields<'_>, key: &'static str) -> Result<Option<u64>, Diagnostic> {
    let time: Option<GoDuration> = fields.parsed(key)?;
    let nanos = time.map(|time| {
        let nanos = u64::try_from(time.0);
        nanos.map_err(|_| fields.fault_in(key, "cannot be negative"))
    });
    nanos.transpose()
}

/// Copies texts of a file.
pub fn owned(texts: Vec<&str>) -> Vec<String> {
    texts.into_iter().map(str::to_owned).collect()
}
