//! The requests that the table of routes lets go to a container of another host. All others never
//! leave their host.

use http::Method;

pub use crate::access::table::Action;
use crate::access::table::{self, Target};

const CONTAINERS: &str = "containers";
const EXEC: &str = "exec";
const IMAGE: &str = "image";

/// Characters of an engine's ids.
const ID: usize = 64;

impl Action {
    /// Its name in the log; `None` for those that only accompany another one.
    pub fn logged(self) -> Option<&'static str> {
        Some(match self {
            Self::Inspect => "inspect",
            Self::Logs => "logs",
            Self::Top => "top",
            Self::Stats => "stats",
            Self::StatFile => "stat",
            Self::CopyOut => "cp out",
            Self::CopyIn => "cp in",
            Self::CreateExec => "exec create",
            Self::StartExec => "exec",
            Self::Attach | Self::AttachWebSocket => "attach",
            Self::Signal => "kill",
            Self::Accompany | Self::InspectExec | Self::InspectImage => return None,
        })
    }

    /// Whether it connects the client with a process.
    pub fn is_shell(self) -> bool {
        matches!(self, Self::StartExec | Self::Attach | Self::AttachWebSocket)
    }
}

/// A request of the list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Asked {
    pub action: Action,
    /// The container, as the client has named it.
    pub container: String,
    /// The engine's id of the exec, if the request is about one.
    pub exec: Option<String>,
    verb: &'static str,
}

impl Asked {
    /// `None` for other requests, and for execs whose ids are not from [`exec_id`].
    pub fn parse(method: &Method, path: &str) -> Option<Self> {
        let found = table::find(table::api().filter(|it| it.remote.is_some()), method, path)?;
        let (action, name) = (found.route.remote?, found.parameter.as_str());
        let (_, verb) = found.route.pattern.split_once("}/")?;
        let (exec, container) = match found.route.target == Some(Target::Exec) {
            true => {
                let ids = name.split_at_checked(ID);
                let (exec, container) = ids.filter(|(one, other)| is_id(one) && is_id(other))?;
                (Some(exec.to_owned()), container)
            }
            false => (None, name),
        };
        Some(Self {
            action,
            container: container.to_owned(),
            exec,
            verb,
        })
    }

    /// The request for the image of a container.
    pub fn image_of(container: String) -> Self {
        Self {
            action: Action::InspectImage,
            container,
            exec: None,
            verb: IMAGE,
        }
    }

    /// The path for the orchd of the host that has the container with this id.
    pub fn path_for_host(&self, container: &str) -> String {
        match &self.exec {
            Some(exec) => format!("/{EXEC}/{}/{}", exec_id(exec, container), self.verb),
            None => self.path_for_engine(container),
        }
    }

    /// The path for the engine that has the container with this id.
    pub fn path_for_engine(&self, container: &str) -> String {
        match &self.exec {
            Some(exec) => format!("/{EXEC}/{exec}/{}", self.verb),
            None => format!("/{CONTAINERS}/{container}/{}", self.verb),
        }
    }
}

/// The id that clients get for an exec on another host. It has the container's id too, so every
/// manager finds the host without remembering anything. Portainer accepts only hexadecimal digits.
pub fn exec_id(exec: &str, container: &str) -> String {
    format!("{exec}{container}")
}

/// Whether a text is a whole id of an engine.
pub fn is_id(text: &str) -> bool {
    text.len() == ID && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_outside_the_list_are_not_carried() {
        let own_exec = format!("/exec/{}/start", "e".repeat(ID));
        for (method, path) in [
            (Method::DELETE, "/containers/a/json"),
            (Method::POST, "/containers/a/stop"),
            (Method::POST, "/containers/create"),
            (Method::GET, "/containers/a/export"),
            (Method::GET, "/containers/a/json/../../json"),
            (Method::GET, "/images/a/json"),
            (Method::POST, &own_exec),
        ] {
            assert_eq!(Asked::parse(&method, path), None, "{path}");
        }
    }

    #[test]
    fn exec_id_leads_to_its_container_and_to_the_engines_id() {
        let (exec, container) = ("e".repeat(ID), "c".repeat(ID));
        let path = format!("/exec/{}/start", exec_id(&exec, &container));
        let asked = Asked::parse(&Method::POST, &path).unwrap();
        assert_eq!(asked.container, container);
        assert_eq!(asked.path_for_host(&container), path);
        assert_eq!(
            asked.path_for_engine(&container),
            format!("/exec/{exec}/start")
        );
    }
}
