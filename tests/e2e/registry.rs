//! Nodes pull images from a registry that requires a login, with the login of the user.

mod stores;
mod tags;

use std::fs::{self, File};
use std::io::{self, Read as _};

use anyhow::{Result, ensure};
use orch_lab::lab::{self, Daemon, Host};
use orch_lab::story::stage::{SOON, Stage};
use serde_json::{Value, json};
use xtask_base::cmd::{Background, Cmd};
use xtask_base::wait;

use crate::support::harness::in_swarm;

/// The registry's address. By default, Docker Engine accepts a registry without TLS only at a
/// loopback address.
const ADDRESS: &str = "127.0.0.1:5000";
const IMAGE: &str = "127.0.0.1:5000/private:1";
/// The registry's only user, `pull`, with the password `letmein` as a bcrypt hash.
const USERS: &str = "pull:$2y$05$abcdefghijklmnopqrstuuKwWV7ESJpzKzf9FQg57dBvMuv92X9HS\n";

/// Starts a registry on `host`. Those with the same `store` have the same images.
fn start(host: Host, store: Host) -> Result<Background> {
    let folder = host.state().join("registry");
    fs::create_dir_all(&folder)?;
    let users = folder.join("users");
    fs::write(&users, USERS)?;
    let config = json!({
        "version": "0.1",
        "log": {"level": "error"},
        "storage": {"filesystem": {"rootdirectory": store.state().join("registry/data")}},
        "http": {"addr": ADDRESS},
        "auth": {"htpasswd": {"realm": "lab", "path": users}},
    });
    let file = folder.join("config.yml");
    // The registry reads its configuration as YAML, and JSON is valid YAML.
    fs::write(&file, config.to_string())?;
    let quiet = r#"echo $$ >"$2"; exec docker-registry serve "$1" >/dev/null 2>&1"#;
    let registry = host.cmd("sh")?.args(["-c", quiet, "sh"]).arg(&file);
    registry.arg(folder.join("pid")).background()
}

/// A `docker` command with a configuration folder of its own, so that no other client has the login
/// that is stored there.
fn docker(host: Host, daemon: Daemon) -> Cmd {
    let home = host.state().join("registry/home");
    lab::docker(host, daemon).env("DOCKER_CONFIG", home)
}

/// Logs in as soon as the host's registry answers.
fn log_in(host: Host) -> Result<()> {
    let login = format!("login -u pull -p letmein {ADDRESS}");
    wait::until("the registry", SOON, || {
        let output = docker(host, Daemon::Engine).words(&login).output()?;
        ensure!(output.success(), "{}", output.shown());
        Ok(())
    })
}

/// Builds [`IMAGE`] with BuildKit. containerd's store would push an imported image as a bare OCI
/// manifest, for which engines report no platform.
fn build(host: Host) -> Result<()> {
    let context = host.state().join("registry/private");
    lab::projects::enable_plugins(&context)?;
    fs::write(context.join("Dockerfile"), "FROM busybox:1.35\n")?;
    let docker = lab::docker(host, Daemon::Engine).env("DOCKER_CONFIG", context.join(".docker"));
    let build = docker.words("build --quiet --tag").arg(IMAGE);
    build.arg(&context).ok().map(drop)
}

/// Checks that users see the progress while a large image is pulled over a slow line.
fn show_progress(stage: &Stage, host: Host) -> Result<()> {
    const LARGE: &str = "127.0.0.1:5000/large:1";
    let context = host.state().join("registry/large");
    fs::create_dir_all(&context)?;
    fs::write(
        context.join("Dockerfile"),
        "FROM busybox:1.35\nCOPY data /\n",
    )?;
    // Random data cannot be compressed, so the pull has to transfer all 30 MB.
    let mut noise = File::open("/dev/urandom")?.take(30_000_000);
    io::copy(&mut noise, &mut File::create(context.join("data"))?)?;
    let build = docker(host, Daemon::Engine).words("build --quiet --tag");
    build.arg(LARGE).arg(&context).ok()?;
    for words in ["push", "rmi"] {
        docker(host, Daemon::Engine).words(words).arg(LARGE).ok()?;
    }
    let slow = "qdisc add dev lo root tbf rate 80mbit burst 1mb latency 100ms";
    host.cmd("tc")?.words(slow).ok()?;
    let create = "service create --detach --no-resolve-image --with-registry-auth --name large";
    let create = docker(host, Daemon::Orchd).words(create).arg(LARGE);
    create.words("sleep 1000000").ok()?;
    stage.orchctl_until(
        host,
        "service ps large",
        "`service ps` shows the progress of the image",
        |text| {
            ensure!(text.contains("% of its image"), "{text}");
            Ok(())
        },
    )?;
    stage.running("large", 1)?;
    host.cmd("tc")?.words("qdisc del dev lo root").ok()?;
    stage.orchctl(host, "service rm large").map(drop)
}

#[test]
fn node_pulls_images_with_the_users_login_only_if_with_registry_auth_is_given() -> Result<()> {
    in_swarm(1, |stage: &Stage| {
        let n1 = stage.host(1)?;
        let _registry = start(n1, n1)?;
        log_in(n1)?;
        build(n1)?;
        for words in ["push", "rmi"] {
            let engine = docker(n1, Daemon::Engine).words(words);
            engine.arg(IMAGE).ok()?;
        }
        let create = |flags: &str, name: &str| {
            let words = format!("service create --detach --no-resolve-image {flags} --name {name}");
            let create = docker(n1, Daemon::Orchd).words(&words).arg(IMAGE);
            create.words("sleep 1000000").ok()
        };
        create("", "stranger")?;
        stage.orchctl_until(
            n1,
            "service ps --no-trunc stranger",
            "the registry refuses a pull without a login",
            |text| {
                ensure!(text.contains("no basic auth credentials"), "{text}");
                Ok(())
            },
        )?;
        stage.orchctl(n1, "service rm stranger")?;
        create("--with-registry-auth", "known")?;
        stage.running("known", 1)?;
        // orchctl uses the login that `docker` has stored, and adds the digest to the image's name.
        let home = n1.state().join("registry/home");
        let words = "service create --detach --with-registry-auth --name pinned";
        let pinned = lab::orchctl(n1)
            .words(words)
            .arg(IMAGE)
            .words("sleep 1000000");
        pinned.env("DOCKER_CONFIG", home).ok()?;
        stage.running("pinned", 1)?;
        let image = "service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Image}} pinned";
        let image = stage.orchctl(n1, image)?;
        ensure!(image.starts_with(&format!("{IMAGE}@sha256:")), "{image}");
        let shown = docker(n1, Daemon::Orchd)
            .words("service inspect known")
            .ok()?;
        ensure!(
            !shown.contains("letmein") && !shown.to_lowercase().contains("auth"),
            "{shown}"
        );
        deploy_again(stage, n1)?;
        show_progress(stage, n1)
    })
}

/// Deploys the same stack twice with orchctl, and then with Docker's client. Only the first
/// deployment looks up the image's tag. The second one must keep the service's spec with the known
/// digest, and no task may be replaced.
fn deploy_again(stage: &Stage, host: Host) -> Result<()> {
    let folder = host.state().join("registry");
    let file = folder.join("compose.yml");
    let web = json!({ "image": IMAGE, "command": "sleep 1000000" });
    fs::write(
        &file,
        json!({ "version": "3", "services": { "web": web } }).to_string(),
    )?;
    let deploy = |command: Cmd, resolve: &str| {
        let command = command.words("stack deploy --with-registry-auth --resolve-image");
        let command = command.arg(resolve).arg("-c").arg(&file).arg("again");
        command.env("DOCKER_CONFIG", folder.join("home")).ok()
    };
    deploy(lab::orchctl(host), "always")?;
    let spec = || -> Result<Value> {
        let shown = stage.orchctl(host, "service inspect again_web")?;
        Ok(serde_json::from_str::<Value>(&shown)?[0]["Spec"].take())
    };
    let first = stage.running("again_web", 1)?.remove(0);
    let known = spec()?;
    let platforms = known.pointer("/TaskTemplate/Placement/Platforms");
    ensure!(platforms.is_some(), "{known}");
    deploy(lab::orchctl(host), "changed")?;
    let now = spec()?;
    ensure!(now == known, "{known}\n{now}");
    // Docker's client removes the image's platforms from the service's spec. This alone must not
    // replace the task.
    deploy(docker(host, Daemon::Orchd), "changed")?;
    stage.orchctl(host, "service update --detach=false --quiet again_web")?;
    let now = stage.running("again_web", 1)?.remove(0);
    ensure!(
        now.id == first.id,
        "a task was replaced although nothing has changed"
    );
    stage.orchctl(host, "stack rm again").map(drop)
}
