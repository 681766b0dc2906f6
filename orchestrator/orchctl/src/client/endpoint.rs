//! Chooses the daemon: by flags, the environment and docker's contexts.

use std::path::{Path, PathBuf};

use super::{
    Error, Host,
    context::{self, DockerConfig},
};
use crate::args::ConnectionFlags;

/// A daemon, and how to connect to it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Endpoint {
    /// Where it listens.
    pub host: Host,
    /// The other managers of its cluster.
    pub fallbacks: Vec<Host>,
    /// Files for TLS over tcp; `None` means no TLS.
    pub tls: Option<TlsFiles>,
    /// The context that this comes from, for errors.
    pub context: Option<String>,
}

/// Files for TLS, in PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The authority that must have signed the daemon's certificate; `None` accepts any
    /// certificate.
    pub ca: Option<PathBuf>,
    /// The client's certificate and key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

/// How the user has named a daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Choice {
    /// Its address.
    Address(String),
    /// A context.
    Context(String),
}

impl Choice {
    /// Follows the order in [`crate::args::PRECEDENCE`], which users see in the help.
    pub fn of(
        flags: &ConnectionFlags,
        env: &impl Fn(&str) -> Option<String>,
        config: &DockerConfig,
    ) -> Result<Self, Error> {
        if let Some(host) = &flags.host {
            return Ok(Self::Address(host.clone()));
        }
        if let Some(context) = &flags.context {
            return Ok(Self::Context(context.clone()));
        }
        if let Some(host) = env("ORCH_HOST") {
            return Ok(Self::Address(host));
        }
        let context = match env("ORCH_CONTEXT").or_else(|| env("DOCKER_CONTEXT")) {
            Some(name) => Some(name),
            None => config.current_context()?,
        };
        let context = context.unwrap_or_else(|| context::DEFAULT.to_owned());
        Ok(Self::Context(context))
    }
}

impl Endpoint {
    /// The daemon that [`Choice::of`] selects, with its TLS files.
    pub fn choose(
        flags: &ConnectionFlags,
        env: &impl Fn(&str) -> Option<String>,
    ) -> Result<Self, Error> {
        let config = DockerConfig::locate(env);
        match Choice::of(flags, env, &config)? {
            Choice::Address(host) => Self::at(&host, flags, &config, env),
            Choice::Context(name) if name == context::DEFAULT => Ok(Self::default()),
            Choice::Context(name) => Self::of_context(name, flags, &config),
        }
    }

    fn at(
        address: &str,
        flags: &ConnectionFlags,
        config: &DockerConfig,
        env: &impl Fn(&str) -> Option<String>,
    ) -> Result<Self, Error> {
        let verify = env("DOCKER_TLS_VERIFY").is_some();
        let folder = env("DOCKER_CERT_PATH").map_or_else(|| config.join(""), PathBuf::from);
        let wanted = verify || env("DOCKER_TLS").is_some();
        Ok(Self {
            host: Host::parse(address)?,
            fallbacks: Vec::new(),
            tls: flags
                .tls_files(&folder, verify)
                .or_else(|| wanted.then(|| TlsFiles::in_folder(&folder, verify))),
            context: None,
        })
    }

    fn of_context(
        name: String,
        flags: &ConnectionFlags,
        config: &DockerConfig,
    ) -> Result<Self, Error> {
        let context = config.context(&name)?;
        let host = match context.host.as_str() {
            "" => Host::default(),
            host => Host::parse(host)?.with_sudo(context.may_sudo),
        };
        let verify = !context.skip_tls_verify;
        let own = match &context.tls {
            Some(folder) => Some(TlsFiles::in_folder(folder, verify)),
            // As docker has it: without files, only a context that skips the check speaks TLS.
            None => (!verify).then_some(TlsFiles {
                ca: None,
                identity: None,
            }),
        };
        let others = context
            .managers
            .iter()
            .filter(|manager| **manager != context.host);
        Ok(Self {
            host,
            fallbacks: others
                .map(|manager| Host::parse(manager).map(|host| host.with_sudo(context.may_sudo)))
                .collect::<Result<_, _>>()?,
            tls: flags.tls_files(&config.join(""), false).or(own),
            context: Some(name),
        })
    }
}

impl TlsFiles {
    /// The files by the names that docker gives them. A client may have no certificate.
    fn in_folder(folder: &Path, verify: bool) -> Self {
        let (certificate, key) = (folder.join("cert.pem"), folder.join("key.pem"));
        Self {
            ca: verify.then(|| folder.join("ca.pem")),
            identity: (certificate.exists() && key.exists()).then_some((certificate, key)),
        }
    }
}

impl ConnectionFlags {
    /// The files from flags, completed by those in `folder`. Only `--tls` alone leaves the daemon
    /// unverified.
    fn tls_files(&self, folder: &Path, verify: bool) -> Option<TlsFiles> {
        let identifying = self.tlscert.is_some() || self.tlskey.is_some();
        let verifying = self.tlsverify || self.tlscacert.is_some();
        if !(self.tls || identifying || verifying) {
            return None;
        }
        let found = TlsFiles::in_folder(folder, verify || verifying || !self.tls);
        let or = |typed: &Option<PathBuf>, name| typed.clone().unwrap_or(folder.join(name));
        Some(TlsFiles {
            ca: self.tlscacert.clone().or(found.ca),
            identity: match identifying {
                true => Some((or(&self.tlscert, "cert.pem"), or(&self.tlskey, "key.pem"))),
                false => found.identity,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, fs};

    use clap::Parser as _;

    use super::*;
    use crate::args::Cli;

    fn choose(line: &str, env: &[(&str, &str)]) -> Result<Endpoint, Error> {
        let words = ["orchctl"].into_iter().chain(line.split_whitespace());
        let cli = Cli::try_parse_from(words.chain(["info"])).unwrap();
        // Without `HOME`, the contexts of whoever runs the tests would count.
        let mut env: BTreeMap<&str, &str> = env.iter().copied().collect();
        env.entry("HOME").or_insert("/nonexistent");
        let env = |name: &str| env.get(name).map(|value| (*value).to_owned());
        Endpoint::choose(&cli.connection, &env)
    }

    /// A folder as `docker context create prod --docker host=tcp://prod:2376,ca=...` leaves it.
    fn docker_config() -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        let id = "6754af9632a2745e85c293e5aac0863370d9bd3330b9938c00cadfd215227d77";
        let contexts = folder.path().join("contexts");
        let (meta, tls) = (
            contexts.join("meta").join(id),
            contexts.join("tls").join(id),
        );
        fs::create_dir_all(&meta).unwrap();
        fs::create_dir_all(tls.join("docker")).unwrap();
        let text = r#"{"Name": "prod", "Metadata": {},
            "Endpoints": {"docker": {"Host": "tcp://prod:2376", "SkipTLSVerify": false}}}"#;
        fs::write(meta.join("meta.json"), text).unwrap();
        fs::write(
            folder.path().join("config.json"),
            r#"{"currentContext": "prod"}"#,
        )
        .unwrap();
        folder
    }

    #[test]
    fn daemon_is_chosen_by_the_first_setting_in_order_of_precedence() {
        let folder = docker_config();
        let config = ("DOCKER_CONFIG", folder.path().to_str().unwrap());
        let host = |line, env: &[(&'static str, &'static str)]| {
            let env: Vec<_> = env.iter().copied().chain([config]).collect();
            choose(line, &env).map(|chosen| chosen.host.to_string())
        };
        let (orch, context) = (("ORCH_HOST", "tcp://env"), ("ORCH_CONTEXT", "default"));
        assert_eq!(host("-H tcp://typed", &[orch]).unwrap(), "tcp://typed");
        assert_eq!(host("-c prod", &[orch]).unwrap(), "tcp://prod:2376");
        assert_eq!(host("", &[orch, context]).unwrap(), "tcp://env");
        let docker = ("DOCKER_CONTEXT", "prod");
        assert_eq!(
            host("", &[context, docker]).unwrap(),
            Host::default().to_string()
        );
        assert_eq!(host("", &[]).unwrap(), "tcp://prod:2376");
        let error = host("--context prdo", &[]).unwrap_err().to_string();
        assert!(error.contains("prdo (did you mean \"prod\"?)"), "{error}");
        assert_eq!(choose("", &[]).unwrap(), Endpoint::default());

        let own = DockerConfig::locate(&|_| Some(config.1.to_owned()));
        own.use_context(context::DEFAULT).unwrap();
        assert_eq!(host("", &[]).unwrap(), Host::default().to_string());
        assert_eq!(host("", &[docker]).unwrap(), "tcp://prod:2376");
    }

    #[test]
    fn tls_verifies_the_daemon_unless_only_the_flag_tls_is_given() {
        let ca = |line, env: &[(&str, &str)]| {
            let tls = choose(&format!("-H tcp://n {line}"), env).unwrap().tls;
            tls.map(|tls| tls.ca.map(|path| path.display().to_string()))
        };
        let verify = ("DOCKER_TLS_VERIFY", "1");
        assert_eq!(ca("", &[]), None);
        assert_eq!(ca("--tls", &[]), Some(None));
        assert_eq!(
            ca("--tls", &[verify, ("DOCKER_CERT_PATH", "/c")]),
            Some(Some("/c/ca.pem".into()))
        );
        assert_eq!(
            ca("--tlsverify", &[("HOME", "/h")]),
            Some(Some("/h/.docker/ca.pem".into()))
        );
        assert_eq!(
            ca("--tlscacert own.pem", &[verify]),
            Some(Some("own.pem".into()))
        );
        assert_eq!(
            ca("--tlscert c --tlskey k", &[("HOME", "/h")]),
            Some(Some("/h/.docker/ca.pem".into()))
        );
    }

    #[test]
    fn tls_files_of_the_current_context_are_used() {
        let folder = docker_config();
        let chosen = choose("", &[("DOCKER_CONFIG", folder.path().to_str().unwrap())]).unwrap();
        let ca = chosen.tls.unwrap().ca.unwrap();
        assert!(ca.ends_with("docker/ca.pem") && ca.starts_with(folder.path()));
        assert_eq!(chosen.context.as_deref(), Some("prod"));
    }
}
