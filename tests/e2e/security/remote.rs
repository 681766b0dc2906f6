//! The API over TCP: the stock `docker` on another machine, with a client certificate.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{self, CLIENT, Daemon, Host, host::cmd_on};
use orch_lab::story::stage::{Stage, contains};
use xtask_base::cmd::Cmd;

use crate::guide::page::Page;

const PORT: u16 = 2376;

/// A remote user's session, in which every line must succeed. Some commands stream data in both
/// directions, and each direction ends separately.
const SESSION: &str = r#"
set -ex
docker version --format '{{.Server.Version}} {{.Server.APIVersion}}'
docker network create --driver overlay --attachable far
docker service create --quiet --name web --network far \
    busybox:1.35 sh -c 'echo said; exec sleep 999'
docker service ls
test "$(docker service logs --raw web)" = said
test "$(seq 100000 | docker run --interactive --rm --network far busybox:1.35 wc -l)" = 100000
box=$(docker run --detach --network far busybox:1.35 sleep 999)
test "$(echo word | docker exec --interactive "$box" cat)" = word
docker exec "$box" nslookup tasks.web
tar --create --directory / etc/hostname | docker cp - "$box":/tmp
docker cp "$box":/tmp/etc/hostname - | tar --list
docker events --since 1 --until "$(date +%s)" --filter type=service
docker rm --force "$box"
docker service rm web
docker network rm far
docker network create --driver overlay --attachable near
docker run --detach --name box --network near busybox:1.35 sleep 999
docker rm --force box
test "$(docker network prune --force | sed 1d)" = near
"#;

/// Creates a certificate authority, and certificates for a host and its clients, as the guide does.
fn make_certificates(host: Host, folder: &Path) -> Result<()> {
    fs::create_dir_all(folder)?;
    let page = Page::read("engine-api.md")?;
    let (_, script) = page.files.first().context("the page has a script")?;
    let address = format!("IP:{}", host.address());
    let make = Cmd::new("sh").args(["-c", script, "sh", &address]);
    make.dir(folder).ok().map(drop)
}

/// Restarts orchd with options by which its API is also available over TCP.
fn serve(host: Host, folder: &Path) -> Result<()> {
    make_certificates(host, folder)?;
    let file = |name: &str| folder.join(name).display().to_string();
    host.end(Daemon::Orchd, "TERM")?;
    let options = [
        format!("--host=tcp://0.0.0.0:{PORT}"),
        "--tlsverify".to_owned(),
        format!("--tlscacert={}", file("ca.pem")),
        format!("--tlscert={}", file("server-cert.pem")),
        format!("--tlskey={}", file("server-key.pem")),
    ];
    lab::start_with(host, &options)
}

/// A command on the machine outside the cluster, on which `docker` uses this host's API over TCP.
fn outside(host: Host, program: &str) -> Result<Cmd> {
    let address = format!("tcp://{}:{PORT}", host.address());
    let command = cmd_on(CLIENT, program)?.env("DOCKER_HOST", address);
    Ok(command.env_remove("DOCKER_CONTEXT"))
}

pub fn docker_cli_needs_a_trusted_client_certificate_to_use_the_api_over_tcp(
    stage: &Stage,
) -> Result<()> {
    let n1 = stage.host(1)?;
    let folder = n1.state().join("tls");
    serve(n1, &folder)?;
    let script = outside(n1, "sh")?.args(["-c", SESSION]);
    let session = script
        .env("DOCKER_TLS_VERIFY", "1")
        .env("DOCKER_CERT_PATH", &folder)
        .output()?;
    ensure!(session.success(), "{}", session.shown());
    contains(&session.stdout, &["1.51", "1/1", "hostname"])?;

    let plain = outside(n1, "docker")?.arg("info").output()?.shown();
    contains(&plain, &["Client sent an HTTP request to an HTTPS server"])?;
    let other = n1.state().join("other");
    make_certificates(n1, &other)?;
    let stranger = outside(n1, "docker")?.arg("--tlsverify");
    let stranger = stranger.arg("--tlscacert").arg(folder.join("ca.pem"));
    let stranger = stranger.arg("--tlscert").arg(other.join("cert.pem"));
    let stranger = stranger.arg("--tlskey").arg(other.join("key.pem"));
    let refused = stranger.arg("info").output()?.shown();
    contains(&refused, &["remote error: tls"])
}
