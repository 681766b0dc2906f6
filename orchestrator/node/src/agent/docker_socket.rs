//! Decides which Docker API tasks get.
//!
//! A task that mounts the engine's socket expects a swarm there: proxies and dashboards look for
//! services. But the engine itself is in no swarm, so the task gets the socket of orchd's API
//! instead, or one with the role that its label names.

use std::path::{Component, Path, PathBuf};

use orch_core::objects::mount::MountSource;
use orch_core::objects::task::ContainerSpec;
use orch_core::objects::token::Role;

use crate::options::Options;

/// Where every program expects the engine's socket.
const USUAL: &str = "/run/docker.sock";

/// The sockets of this host.
#[derive(Debug, Clone)]
pub struct DockerSocket {
    /// The engine's socket.
    pub engine: PathBuf,
    /// The socket of orchd's API.
    pub api: PathBuf,
    /// The sockets with limited roles.
    pub roles: Vec<(Role, PathBuf)>,
}

impl DockerSocket {
    /// The sockets of a host with these options.
    pub fn of(options: &Options) -> Self {
        Self {
            engine: options.engine_socket.clone(),
            api: options.api_socket(),
            roles: options.role_sockets().into(),
        }
    }

    /// Gives a container orchd's API where it mounts the engine's socket, unless its options say
    /// that it wants the engine.
    pub fn provide(&self, container: &mut ContainerSpec) {
        let options = container.options();
        if options.engine_socket {
            return;
        }
        let (sockets, given) = (self.full(), self.of_role(options.api_role));
        for mount in &mut container.mounts {
            if let MountSource::Bind { path, .. } = &mut mount.source
                && sockets.contains(&plain(Path::new(path)))
            {
                *path = given.display().to_string();
            }
        }
    }

    /// Whether a container gets a socket with full access, by itself or in a mounted directory.
    pub fn is_exposed_to(&self, container: &ContainerSpec) -> bool {
        let mut container = container.clone();
        self.provide(&mut container);
        let sockets = self.full();
        container.mounts.iter().any(|mount| {
            matches!(&mount.source, MountSource::Bind { path, .. }
                if sockets.iter().any(|socket| socket.starts_with(plain(Path::new(path)))))
        })
    }

    fn full(&self) -> [PathBuf; 3] {
        [Path::new(USUAL), &self.engine, &self.api].map(plain)
    }

    fn of_role(&self, role: Option<Role>) -> &Path {
        let limited = self.roles.iter().find(|(known, _)| Some(*known) == role);
        limited.map_or(&self.api, |(_, path)| path)
    }
}

/// The same spelling for every form of a path: without `.`, `..` and doubled slashes, and with
/// `/run` for `/var/run`, which is a link to it.
fn plain(path: &Path) -> PathBuf {
    let mut plain = PathBuf::from("/");
    for part in path.components() {
        match part {
            Component::Normal(name) => plain.push(name),
            Component::ParentDir => drop(plain.pop()),
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    match plain.strip_prefix("/var/run") {
        Ok(rest) => Path::new("/run").join(rest),
        Err(_) => plain,
    }
}

#[cfg(test)]
mod tests {
    use orch_core::objects::mount::{Mount, Submounts};
    use orch_core::objects::options::container::{API_ROLE, ENGINE_SOCKET};

    use super::*;

    /// What a container that mounts `path` gets there.
    fn given(path: &str, labels: &[(&str, &str)]) -> String {
        let labels_of_viewer = labels == [(API_ROLE, "viewer")];
        let labels = labels.iter();
        let labels = labels.map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let mut container = ContainerSpec {
            labels: labels.collect(),
            mounts: vec![Mount {
                target: "/var/run/docker.sock".to_owned(),
                read_only: true,
                source: MountSource::Bind {
                    path: path.to_owned(),
                    propagation: None,
                    non_recursive: false,
                    create: false,
                    submounts: Submounts::default(),
                },
            }],
            ..ContainerSpec::default()
        };
        let sockets = DockerSocket {
            engine: "/srv/engine.sock".into(),
            api: "/run/orchd/docker.sock".into(),
            roles: vec![(Role::Viewer, "/run/orchd/roles/viewer.sock".into())],
        };
        let is_harmless = labels_of_viewer && path.ends_with("docker.sock")
            || ["/run/other.sock", "/srv/docker.sock"].contains(&path);
        assert_eq!(sockets.is_exposed_to(&container), !is_harmless, "{path}");
        sockets.provide(&mut container);
        let MountSource::Bind { path, .. } = container.mounts.remove(0).source else {
            panic!("another mount");
        };
        path
    }

    #[test]
    fn mounted_engine_socket_is_replaced_by_orchds_in_every_spelling_of_its_path() {
        for path in [
            "/var/run/docker.sock",
            "/run/docker.sock",
            "//var/run/docker.sock",
            "/var/run/./docker.sock",
            "/var/lib/../run/docker.sock",
            "/srv/engine.sock",
        ] {
            assert_eq!(given(path, &[]), "/run/orchd/docker.sock", "{path}");
        }
        for path in ["/var/run", "/run/other.sock", "/srv/docker.sock", "/"] {
            assert_eq!(given(path, &[]), path);
        }
    }

    #[test]
    fn container_with_a_role_gets_that_socket_in_place_of_every_full_one() {
        for path in ["/var/run/docker.sock", "/run/orchd/docker.sock"] {
            assert_eq!(
                given(path, &[(API_ROLE, "viewer")]),
                "/run/orchd/roles/viewer.sock"
            );
            assert_eq!(
                given(path, &[(API_ROLE, "admin")]),
                "/run/orchd/docker.sock"
            );
        }
        assert_eq!(given("/run", &[(API_ROLE, "viewer")]), "/run");
    }

    #[test]
    fn container_can_request_the_engines_own_socket() {
        let path = "/var/run/docker.sock";
        assert_eq!(given(path, &[(ENGINE_SOCKET, "true")]), path);
        let swarm = given(path, &[(ENGINE_SOCKET, "false")]);
        assert_eq!(swarm, "/run/orchd/docker.sock");
    }
}
