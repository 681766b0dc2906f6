//! Every route with the role that it needs. A request that is not listed is for admins only.
//!
//! The role here lets a request in. Whether a change is allowed on a certain object is for the
//! leader to decide ([`orch_core::control::Actor`]).

mod cluster;
mod engine;
mod web_ui;

use std::borrow::Cow;

use http::Method;
use orch_core::objects::FileKind;
use orch_core::objects::token::Role;
use percent_encoding::percent_decode_str;

/// A method and a path, with the rules for them.
#[derive(Debug, Clone, Copy)]
pub struct Route {
    /// `METHOD PATH`. `{name}` stands for one segment, and `{*name}` for one or more.
    pub pattern: &'static str,
    /// The lowest role that may call it.
    pub role: Role,
    /// Its name in the audit log.
    pub action: &'static str,
    pub effect: Effect,
    /// What the first parameter names, if callers with a list of stacks may call it.
    pub target: Option<Target>,
    /// The type in `access::fields` whose listed fields are all that roles below this one get.
    pub fields: Option<(&'static str, Role)>,
    /// Whether the token of `--read-token-file` may call it.
    pub is_for_read_token: bool,
    /// Whether a viewer with the grant for logs may call it.
    pub is_for_logs: bool,
    /// What it does, if a manager carries it to a container on another node.
    pub remote: Option<Action>,
}

/// What a request does. All but reads are audited when they succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    Read,
    Change,
    /// Runs or reaches a process or the files of a container.
    Shell,
}

/// The kind of object in a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    Service,
    Task,
    Network,
    File(FileKind),
    Stack,
    Container,
    Exec,
}

/// A request about a container that may be on another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Inspect,
    Logs,
    Top,
    Stats,
    StatFile,
    CopyOut,
    CopyIn,
    CreateExec,
    StartExec,
    Attach,
    AttachWebSocket,
    Signal,
    /// Resizes a terminal, or waits for the end of a container. Clients do that beside an attach or
    /// an exec.
    Accompany,
    InspectExec,
    /// Inspects the container's image. Only managers use this path: engines do not have it.
    InspectImage,
}

const fn route(pattern: &'static str, role: Role, action: &'static str, effect: Effect) -> Route {
    Route {
        pattern,
        role,
        action,
        effect,
        target: None,
        fields: None,
        is_for_read_token: false,
        is_for_logs: false,
        remote: None,
    }
}

/// A read that viewers may make, who get the listed fields of the type `fields`.
const fn view(pattern: &'static str, action: &'static str, fields: &'static str) -> Route {
    Route {
        fields: Some((fields, Role::Deployer)),
        ..read(pattern, Role::Viewer, action)
    }
}

const fn read(pattern: &'static str, role: Role, action: &'static str) -> Route {
    route(pattern, role, action, Effect::Read)
}

const fn change(pattern: &'static str, role: Role, action: &'static str) -> Route {
    route(pattern, role, action, Effect::Change)
}

const fn shell(pattern: &'static str, role: Role, action: &'static str) -> Route {
    route(pattern, role, action, Effect::Shell)
}

impl Route {
    const fn of(self, target: Target) -> Self {
        Self {
            target: Some(target),
            ..self
        }
    }

    const fn with_read_token(self) -> Self {
        Self {
            is_for_read_token: true,
            ..self
        }
    }

    const fn for_logs(self) -> Self {
        Self {
            is_for_logs: true,
            ..self
        }
    }

    const fn carried(self, action: Action) -> Self {
        Self {
            remote: Some(action),
            ..self
        }
    }

    /// The first parameter, if a request fits: empty if there is none.
    fn fit<'a>(&self, method: &str, path: &'a str) -> Option<&'a str> {
        let mut pattern = self.pattern.strip_prefix(method)?.strip_prefix(' ')?;
        let (mut rest, mut first) = (path, None);
        while let Some((literal, after)) = pattern.split_once('{') {
            rest = rest.strip_prefix(literal)?;
            let (name, after) = after.split_once('}')?;
            let (value, has_slashes) = match name.starts_with('*') {
                true => (rest.strip_suffix(after)?, true),
                false => (rest.split('/').next()?, false),
            };
            if !is_plain(value, has_slashes) {
                return None;
            }
            (pattern, rest) = (after, &rest[value.len()..]);
            first.get_or_insert(value);
        }
        (rest == pattern).then(|| first.unwrap_or_default())
    }
}

/// The engine decodes and cleans a path before it routes it. A parameter must not become another
/// path that way.
fn is_plain(value: &str, has_slashes: bool) -> bool {
    let value = decode(value);
    (has_slashes || !value.contains('/'))
        && value
            .split('/')
            .all(|segment| !["", ".", ".."].contains(&segment))
}

fn decode(text: &str) -> Cow<'_, str> {
    percent_decode_str(text).decode_utf8_lossy()
}

/// A request that is in the table.
#[derive(Debug, Clone)]
pub struct Match {
    pub route: &'static Route,
    /// The first parameter as it is in the path; empty if there is none.
    pub parameter: String,
}

impl Match {
    /// The first parameter, decoded.
    pub fn name(&self) -> Cow<'_, str> {
        decode(&self.parameter)
    }

    /// The same path for another object.
    pub fn path_with(&self, path: &str, id: &str) -> String {
        let (_, pattern) = self.route.pattern.split_once(' ').unwrap_or_default();
        let start = pattern.find('{').unwrap_or_default();
        format!(
            "{}{id}{}",
            &path[..start],
            &path[start + self.parameter.len()..]
        )
    }
}

/// The routes of the Engine API and below `/orch/`.
pub fn api() -> impl Iterator<Item = &'static Route> {
    cluster::ROUTES.iter().chain(engine::ROUTES)
}

/// The routes of the web UI that need a login.
pub fn web_ui() -> impl Iterator<Item = &'static Route> {
    web_ui::ROUTES.iter()
}

/// The first of `routes` that a request fits. `path` has no API version.
pub fn find(
    mut routes: impl Iterator<Item = &'static Route>,
    method: &Method,
    path: &str,
) -> Option<Match> {
    routes.find_map(|route| {
        let parameter = route.fit(method.as_str(), path)?.to_owned();
        Some(Match { route, parameter })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn action(path: &str) -> Option<&'static str> {
        find(api(), &Method::GET, path).map(|found| found.route.action)
    }

    #[test]
    fn paths_that_the_engine_would_read_differently_are_not_listed() {
        assert_eq!(action("/networks/n1.example"), Some("network.inspect"));
        assert_eq!(
            action("/distribution/host:5000%2Fa/b:1/json"),
            Some("image.resolve")
        );
        for path in [
            "/networks/..",
            "/networks/%2e%2E",
            "/networks/..%2Fcontainers%2Fjson",
            "/distribution/../containers/json",
            "/distribution/%2E%2E%2Fcontainers/json",
            "/distribution//json",
            "/%73ervices",
            "/v1.41/services",
            "//services",
            "/services/",
            "",
        ] {
            assert_eq!(action(path), None, "{path}");
        }
    }

    #[test]
    fn no_route_hides_another() {
        for route in api() {
            let (method, path) = route.pattern.split_once(' ').unwrap();
            let found = find(api(), &method.parse().unwrap(), path).unwrap();
            assert_eq!(found.route.pattern, route.pattern);
        }
    }

    #[test]
    fn viewers_get_listed_fields_from_every_route_of_the_api() {
        let open = api().filter(|route| route.role == Role::Viewer && route.fields.is_none());
        let open = Vec::from_iter(open.map(|route| route.action));
        assert_eq!(
            open,
            [
                "ping", "ping", "ping", "caller", "metrics", "metrics", "ui.link"
            ]
        );
    }
}
