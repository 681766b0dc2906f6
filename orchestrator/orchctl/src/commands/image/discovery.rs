//! Finds the Docker Engines from which a command takes images.
//!
//! Docker's own settings come first. But they may name the cluster, so the search continues with
//! the engines that this machine may have.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use orch_api_types::orch::Caller;
use orch_content::image::Platform;
use serde::Deserialize;

use super::Engine;
use crate::args::ConnectionFlags;
use crate::client::{Client, DEFAULT_CONTEXT, DockerConfig, Endpoint, Error, Host, environment};
use crate::output;

/// The variable that replaces the search: [`MANAGER`], a context or an address.
const SETTING: &str = "ORCH_BUILD_ENGINE";
const MANAGER: &str = "manager";
const DOCKER_SOCKET: &str = "/var/run/docker.sock";
/// Docker Desktop's socket accepts connections while its engine sleeps, and wakes it.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The response to `GET /version`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Version {
    os: String,
    arch: String,
    #[serde(rename = "Platform")]
    product: Product,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Product {
    name: String,
}

/// This machine's engine, if the manager is elsewhere and there is one; then the manager's, unless
/// the caller's role does not allow that. So there may be none.
pub async fn engines(manager: &Client) -> Result<Vec<Engine>> {
    let endpoint = manager.endpoint().await?;
    let local = match environment(SETTING).as_deref() {
        Some(MANAGER) => None,
        Some(name) => Some(named(name).await.with_context(|| {
            format!("cannot use {SETTING}: name a running Docker Engine, or \"{MANAGER}\"")
        })?),
        None if matches!(endpoint.host, Host::Unix(_)) => None,
        None => search(&endpoint.host).await,
    };
    let mut engines = Vec::from_iter(local);
    // Docker has no roles.
    let caller = manager.get_orch("/caller").json::<Caller>().await;
    if caller.map_or(true, |caller| caller.may_use_engine) {
        engines.push(Engine {
            endpoint,
            client: manager.clone(),
            is_managers: true,
            platform: None,
        });
    }
    Ok(engines)
}

async fn named(name: &str) -> Result<Engine> {
    let engine = connect(resolve(name, &environment)?).await?;
    engine.with_context(|| format!("{name} is orchd"))
}

async fn search(manager: &Host) -> Option<Engine> {
    let selected = selected(&environment).unwrap_or_else(|error| {
        output::warn_once(&format!(
            "cannot use the engine that Docker has selected: {error}"
        ));
        None
    });
    let mut tried = vec![manager.clone()];
    for endpoint in selected.clone().into_iter().chain(usual(&environment)) {
        let host = endpoint.host.clone();
        if tried.contains(&host) {
            continue;
        }
        let is_selected = selected.as_ref() == Some(&endpoint);
        match connect(endpoint).await {
            Ok(Some(engine)) => return Some(engine),
            Err(error) if is_selected || !is_absent(&error) => {
                output::warn_once(&format!("cannot use the Docker Engine at {host}: {error}"));
            }
            Ok(None) | Err(_) => {}
        }
        tried.push(host);
    }
    None
}

fn is_absent(error: &anyhow::Error) -> bool {
    let kind = error.downcast_ref().map(std::io::Error::kind);
    matches!(
        kind,
        Some(ErrorKind::NotFound | ErrorKind::ConnectionRefused)
    )
}

/// `None` if orchd responds there.
async fn connect(endpoint: Endpoint) -> Result<Option<Engine>> {
    ensure!(
        !matches!(endpoint.host, Host::Ssh(_)),
        "only the manager's engine can be used over SSH"
    );
    let client = Client::new(endpoint.clone())?;
    let response = tokio::time::timeout(TIMEOUT, client.get("/version").json()).await;
    let version: Version = match response {
        Err(_) => bail!("it does not respond"),
        // The rest of that message is about orchd.
        Ok(Err(Error::Connect { source, .. })) => return Err(anyhow!(source)),
        Ok(version) => version?,
    };
    Ok((version.product.name != "orchd").then(|| Engine {
        endpoint,
        client,
        is_managers: false,
        platform: Some(Platform::of_machine(&version.os, &version.arch)),
    }))
}

/// The engine of `DOCKER_HOST`, or else that of Docker's context. A context on another machine is
/// taken for a cluster.
fn selected(env: &impl Fn(&str) -> Option<String>) -> Result<Option<Endpoint>, Error> {
    if let Some(address) = env("DOCKER_HOST") {
        return resolve(&address, env).map(Some);
    }
    let context = match env("DOCKER_CONTEXT") {
        Some(name) => Some(name),
        None => DockerConfig::locate(env).dockers_context()?,
    };
    let context = context.filter(|name| name != DEFAULT_CONTEXT);
    let endpoint = context.map(|name| resolve(&name, env)).transpose()?;
    Ok(endpoint.filter(is_socket))
}

/// The sockets of Docker Engine, of its rootless mode and of Docker Desktop, then those of all
/// contexts, such as Colima's.
fn usual(env: &impl Fn(&str) -> Option<String>) -> Vec<Endpoint> {
    let below = |variable: &str, path: &str| Some(PathBuf::from(env(variable)?).join(path));
    let sockets = [
        Some(PathBuf::from(DOCKER_SOCKET)),
        below("XDG_RUNTIME_DIR", "docker.sock"),
        below("HOME", ".docker/desktop/docker.sock"),
        below("HOME", ".docker/run/docker.sock"),
    ];
    let contexts = DockerConfig::locate(env).contexts().unwrap_or_default();
    let contexts = contexts
        .iter()
        .filter_map(|context| resolve(&context.name, env).ok());
    let sockets = sockets.into_iter().flatten().map(at_socket);
    sockets.chain(contexts.filter(is_socket)).collect()
}

/// The endpoint of an address or a context. A context's name cannot have a colon.
fn resolve(name: &str, env: &impl Fn(&str) -> Option<String>) -> Result<Endpoint, Error> {
    if name == DEFAULT_CONTEXT {
        return Ok(at_socket(DOCKER_SOCKET.into()));
    }
    let mut flags = ConnectionFlags::default();
    if name.contains(':') {
        flags.host = Some(name.to_owned());
    } else {
        flags.context = Some(name.to_owned());
    }
    Endpoint::choose(&flags, env)
}

fn at_socket(socket: PathBuf) -> Endpoint {
    Endpoint {
        host: Host::Unix(socket),
        ..Endpoint::default()
    }
}

fn is_socket(endpoint: &Endpoint) -> bool {
    matches!(endpoint.host, Host::Unix(_))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Package;
    use crate::flags::DockerEndpoint;

    #[test]
    fn dockers_settings_select_the_engine_unless_they_name_a_remote_context() {
        let directory = tempfile::tempdir().unwrap();
        let base =
            |name: &str| (name == "DOCKER_CONFIG").then(|| directory.path().display().to_string());
        let config = DockerConfig::locate(&base);
        for (name, host) in [("colima", "unix:///colima"), ("prod", "ssh://prod")] {
            let endpoint = DockerEndpoint {
                host: host.to_owned(),
                ..DockerEndpoint::default()
            };
            config.put(name, Package::new(&endpoint).unwrap()).unwrap();
        }
        let settings = r#"{"currentContext": "colima"}"#;
        std::fs::write(config.join("config.json"), settings).unwrap();
        config.use_context("prod").unwrap();
        for (variable, value, expected) in [
            ("ORCH_CONTEXT", "prod", Some("unix:///colima")),
            (
                "DOCKER_HOST",
                "tcp://docker:2375",
                Some("tcp://docker:2375"),
            ),
            ("DOCKER_CONTEXT", "prod", None),
            ("DOCKER_CONTEXT", "default", None),
        ] {
            let env = |name: &str| base(name).or((name == variable).then(|| value.to_owned()));
            let host = selected(&env).unwrap().map(|found| found.host.to_string());
            assert_eq!(host.as_deref(), expected, "{variable}={value}");
        }
        let hosts = Vec::from_iter(usual(&base).iter().map(|found| found.host.to_string()));
        assert_eq!(hosts, ["unix:///var/run/docker.sock", "unix:///colima"]);
    }
}
