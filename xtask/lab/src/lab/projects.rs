//! Compose projects on the lab's hosts, and the images that the tests' projects need.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::json;
use xtask_base::cmd::{Cmd, quote};
use xtask_base::wait::secs;
use xtask_base::{compose, workspace};

use super::Kind;
use super::full::debian;
use super::host::Host;
use super::images::{Image, add_programs, busybox};

/// Where a host has its projects, and the configuration with which `docker` finds its plugins.
const PROJECTS: &str = "/run/projects";

/// Debian's nginx.
pub const NGINX: Image = Image {
    name: "nginx:1",
    file: "nginx-1-v1.tar",
    command: r#"CMD ["nginx", "-e", "stderr", "-g", "daemon off;"]"#,
    fill: nginx,
};

/// Debian's PostgreSQL. Like the public image, it has a `VOLUME`, and runs the scripts in
/// `/docker-entrypoint-initdb.d` when that is empty.
pub const POSTGRES: Image = Image {
    name: "postgres:latest",
    file: "postgres-v2.tar",
    command: "CMD [\"start-postgres\"]\nVOLUME /var/lib/postgresql/data\nSTOPSIGNAL SIGINT",
    fill: postgres,
};

/// Stands in for the base image of the packaged PostgreSQL stack. It has that stack's packages
/// already, because a build in the lab cannot download them. Making it takes minutes.
pub const PATRONI_BASE: Image = Image {
    name: "debian:13-slim",
    file: "patroni-base-v1.tar",
    command: r#"CMD ["sh"]"#,
    fill: patroni_base,
};

const START_POSTGRES: &str = r#"#!/bin/sh
set -e
export PGDATA=/var/lib/postgresql/data
if [ "$(id -u)" = 0 ]; then
    chown -R postgres $PGDATA && chmod 700 $PGDATA
    exec su postgres -c "exec $0"
fi
if [ ! -e $PGDATA/PG_VERSION ]; then
    initdb --no-sync --locale=C --auth=trust >/dev/null
    echo "host all all all trust" >>$PGDATA/pg_hba.conf
    for script in /docker-entrypoint-initdb.d/*.sql; do
        [ ! -e "$script" ] || postgres --single -j postgres <"$script" >/dev/null
    done
fi
exec postgres -c 'listen_addresses=*' -c unix_socket_directories= -c shared_buffers=16MB
"#;

/// A project in a directory of a host.
#[derive(Debug, Clone)]
pub struct Project {
    host: Host,
    directory: String,
}

impl Project {
    /// Copies a directory of the repository to the host. Its last component names the project.
    pub fn copy(host: Host, source: &str) -> Result<Self> {
        let name = source.rsplit('/').next().unwrap_or(source);
        enable_plugins(&host.path(PROJECTS)?)?;
        Cmd::new("cp")
            .arg("-r")
            .arg(workspace::root().join(source))
            .arg(host.path(PROJECTS)?)
            .ok()?;
        Ok(Self {
            host,
            directory: format!("{PROJECTS}/{name}"),
        })
    }

    /// A shell script in the project's directory.
    pub fn shell(&self, script: &str) -> Result<Cmd> {
        let prepare = format!(
            "set -e; cd {}; export DOCKER_CONFIG={PROJECTS}/.docker",
            quote(&self.directory)
        );
        let shell = self
            .host
            .cmd("sh")?
            .arg("-c")
            .arg(format!("{prepare}\n{script}"));
        // A full host has its programs and sockets at the usual paths.
        let variables = super::variables(self.host)
            .into_iter()
            .filter(|_| self.host.kind() == Kind::Thin);
        Ok(variables
            .fold(shell, |shell, (name, value)| shell.env(name, value))
            .limit(secs(600)))
    }
}

/// Makes a value for `DOCKER_CONFIG` with which a shell on this machine finds Compose and buildx.
pub fn docker_config() -> Result<String> {
    enable_plugins(Path::new(super::RUN))?;
    Ok(format!("{}/.docker", super::RUN))
}

/// Lets the `docker` of a user with this home directory find Compose and buildx.
pub fn enable_plugins(home: &Path) -> Result<()> {
    fs::create_dir_all(home.join(".docker"))?;
    let plugins = json!({"cliPluginsExtraDirs": compose::plugin_directories()});
    Ok(fs::write(
        home.join(".docker/config.json"),
        plugins.to_string(),
    )?)
}

/// Makes the tar files of these images and of the writer, unless they exist.
pub fn prepare() -> Result<()> {
    NGINX.prepare()?;
    super::volumes::MMAP_WRITER.prepare()?;
    POSTGRES.prepare()
}

fn patroni_base(tree: &Path) -> Result<()> {
    fs::remove_dir_all(tree)?;
    debian::make_with(
        tree,
        "postgresql-17,patroni,python3-etcd,etcd-server,etcd-client,curl",
    )?;
    // PostgreSQL's JIT compiler and Debian's own database are half of the image.
    let trim = "rm -rf etc/apt/sources.list dev/* var/lib/postgresql/17 usr/lib/*/libLLVM* \
                usr/lib/*/libz3* usr/lib/postgresql/17/lib/llvmjit* usr/lib/postgresql/17/lib/bitcode";
    Cmd::new("sh").args(["-c", trim]).dir(tree).ok().map(drop)
}

fn nginx(tree: &Path) -> Result<()> {
    busybox(tree)?;
    for directory in ["etc/nginx/conf.d", "var/lib/nginx", "run"] {
        fs::create_dir_all(tree.join(directory))?;
    }
    let config = "user root; events {} http { access_log /dev/stdout; include conf.d/*.conf; }\n";
    fs::write(tree.join("etc/nginx/nginx.conf"), config)?;
    add_programs(tree, &[("nginx", "nginx")])
}

fn postgres(tree: &Path) -> Result<()> {
    busybox(tree)?;
    let version = fs::read_dir("/usr/lib/postgresql")?
        .next()
        .context("PostgreSQL is missing")??
        .file_name();
    let [lib, share] =
        ["lib", "share"].map(|kind| format!("/usr/{kind}/postgresql/{}", version.display()));
    // The programs find their files relative to their own paths.
    let mut copy = Cmd::new("cp").words("-rL --parents -t").arg(tree);
    for program in ["postgres", "initdb", "psql", "pg_isready"] {
        let path = format!("{lib}/bin/{program}");
        add_programs(tree, &[(&path, program)])?;
        fs::remove_file(tree.join("usr/local/bin").join(program))?;
        symlink(&path, tree.join("bin").join(program))?;
        copy = copy.arg(path);
    }
    let modules =
        ["plpgsql", "dict_snowball", "amcheck"].map(|module| format!("{lib}/lib/{module}.so"));
    copy.args(modules)
        .args([&share, "/usr/share/zoneinfo/UTC"])
        .ok()?;
    fs::create_dir_all(tree.join("var/lib/postgresql/data"))?;
    fs::write(
        tree.join("etc/passwd"),
        "root:x:0:0::/root:/bin/sh\npostgres:x:70:70::/tmp:/bin/sh\n",
    )?;
    fs::write(tree.join("etc/group"), "root:x:0:\npostgres:x:70:\n")?;
    fs::write(tree.join("bin/start-postgres"), START_POSTGRES)?;
    Cmd::new("chmod")
        .arg("1777")
        .args([tree.join("tmp")])
        .ok()?;
    Cmd::new("chmod")
        .arg("755")
        .arg(tree.join("bin/start-postgres"))
        .ok()
        .map(drop)
}
