//! What is known about the servers in common images.

use orch_api_types::ContainerSpec;
use orch_common::stores::{DATABASES, POSTGRES, REDIS, SEARCH_ENGINES, option_values, short_name};

/// The family of a well-known server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Server {
    Postgres,
    Redis,
    /// Another database, which opens its port when it is ready.
    Database,
    /// A database that opens its port earlier.
    SlowDatabase,
    /// Keeps no data, and opens its port when it is ready.
    Stateless,
}

/// The last parts of the names of images, and the programs that are their servers.
const KNOWN: [(Server, &str, &str); 5] = [
    (Server::Postgres, POSTGRES, "postgres"),
    (
        Server::Redis,
        REDIS,
        "redis-server redis-stack-server valkey-server",
    ),
    (Server::Database, DATABASES, "mysqld mariadbd mongod"),
    (
        Server::SlowDatabase,
        SEARCH_ENGINES,
        "elasticsearch opensearch",
    ),
    (
        Server::Stateless,
        "nginx nginx-unprivileged httpd caddy traefik haproxy memcached adminer mailpit mailhog",
        "nginx httpd-foreground caddy traefik haproxy memcached",
    ),
];
/// Words that can precede a program in a command.
const WRAPPERS: &str = "sh bash -c -ec exec docker-entrypoint.sh";

fn is_in(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

fn base_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn command(container: &ContainerSpec) -> impl Iterator<Item = &str> {
    let parts = container.command.iter().chain(&container.args);
    parts.flat_map(|part| part.split_whitespace())
}

/// The values of an option in a command or in a variable such as `REDIS_ARGS`, or of a variable.
fn values<'a>(container: &'a ContainerSpec, names: &str) -> Vec<&'a str> {
    let parts = container.command.iter().chain(&container.args);
    option_values(parts.chain(&container.env), names)
}

impl Server {
    /// `None` also for a client that runs in a server's image, such as `psql`.
    pub(super) fn of(container: &ContainerSpec) -> Option<Self> {
        let name = short_name(&container.image);
        let (server, _, programs) = KNOWN.iter().find(|(_, images, _)| is_in(images, name))?;
        let has_only_options = command(container)
            .next()
            .is_some_and(|it| it.starts_with('-'));
        let mut words = command(container).map(base_name);
        let program = words.find(|word| !is_in(WRAPPERS, word));
        let is_server = program.is_none_or(|word| word.starts_with('-') || is_in(programs, word));
        (has_only_options || is_server).then_some(*server)
    }

    /// Whether a client that a node lets in after sleep finds it ready, without a health check.
    pub(super) fn is_ready_for_first_client(self, container: &ContainerSpec) -> bool {
        let are_all = |names, usual| values(container, names).iter().all(|it| *it == usual);
        match self {
            Self::Postgres => are_all("-p --port port PGPORT POSTGRESQL_PORT_NUMBER", "5432"),
            // Redis says that it is loading only to clients that may run commands.
            Self::Redis => {
                let secrets = "--requirepass --aclfile --tls-port REDIS_PASSWORD VALKEY_PASSWORD";
                are_all("--port REDIS_PORT_NUMBER", "6379") && are_all(secrets, "")
            }
            Self::Database | Self::Stateless => true,
            Self::SlowDatabase => false,
        }
    }

    /// Whether its users expect it to keep what they have stored.
    pub(super) fn keeps_data(self, container: &ContainerSpec) -> bool {
        match self {
            Self::Postgres | Self::Database | Self::SlowDatabase => true,
            Self::Redis => {
                let mut policies = values(container, "--maxmemory-policy").into_iter();
                let is_cache = policies.any(|policy| policy.starts_with("allkeys"))
                    || values(container, "--save").contains(&"");
                !is_cache || values(container, "--appendonly").contains(&"yes")
            }
            Self::Stateless => false,
        }
    }
}
