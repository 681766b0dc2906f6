//! A project is deployed from a machine outside the cluster, with and without its own engine.

use anyhow::{Result, ensure};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{self, Daemon, Host, Options};
use orch_lab::story::stage::contains;

use super::project;
use crate::guide::reader::Reader;
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

#[test]
fn project_is_built_on_the_laptop_or_else_on_the_manager() -> Result<()> {
    let options = Options {
        bystanders: 1,
        ..Options::swarm(3)
    };
    in_lab_with(options, &[Fault::MissingTasks], |stage| {
        let (manager, laptop) = (stage.host(1)?, stage.host(3)?);
        Reader::new(stage.cluster.hosts())?;
        let project = project(laptop, "site")?;
        let typed = |script: &str| {
            let script = format!("unset DOCKER_HOST ORCH_HOST; {script}");
            stage.typed(laptop, &project, &script)
        };
        let has_built = |host| {
            anyhow::Ok(
                stage
                    .engine(host, &["image", "ls"])?
                    .stdout
                    .lines()
                    .any(|line| line.starts_with("site-web")),
            )
        };
        let answer = |replica| {
            typed(&format!(
                "orchctl compose exec --index {replica} web cat /www/build /www/conf/setting"
            ))
        };
        typed(&format!(
            "orchctl context create prod --docker host=ssh://root@{}; orchctl context use prod",
            manager.address()
        ))?;

        typed("orchctl compose up -d web")?;
        ensure!(has_built(laptop)? && !has_built(manager)?);
        (1..=2).try_for_each(|replica| contains(&answer(replica)?, &["first build", "one"]))?;

        laptop.end(Daemon::Engine, "TERM")?;
        typed("echo 'second build' >web/build; orchctl compose up -d --build web")?;
        ensure!(has_built(manager)?);
        (1..=2).try_for_each(|replica| contains(&answer(replica)?, &["second build", "one"]))?;

        // The laptop still has the first build, which must not come back.
        lab::start(laptop, Daemon::Engine)?;
        contains(
            &typed("! orchctl compose up -d web")?,
            &["is older than", "--build", "--no-build"],
        )?;
        contains(
            &typed("orchctl compose up -d --no-build web")?,
            &["up to date"],
        )?;
        contains(
            &typed("orchctl compose run --rm -T web cat /www/build </dev/null")?,
            &["second build"],
        )?;
        let fresh_runner = "docker -H $ENGINE_HOST image rm site-web; echo 'third build' >web/build; orchctl compose up -d web";
        contains(&typed(fresh_runner)?, &["replaces the deployed one"])?;
        contains(&answer(1)?, &["third build"])
    })
}

/// Makes a host's engine report the architecture `i686`, so that the others are foreign to it.
fn change_architecture(host: Host) -> Result<()> {
    const WRAP: &str = r#"touch /run/dockerd; mount --bind $0 /run/dockerd
        printf '#!/bin/sh\nexec setarch i686 /run/dockerd "$@"' >/run/wrapper
        chmod +x /run/wrapper; mount --bind /run/wrapper $0"#;
    host.end(Daemon::Engine, "TERM")?;
    let dockerd = host.engine().program("dockerd");
    host.cmd("sh")?.args(["-ec", WRAP]).arg(dockerd).ok()?;
    lab::start(host, Daemon::Engine)
}

#[test]
fn foreign_laptop_finds_its_engine_and_builds_for_the_nodes() -> Result<()> {
    in_lab_with(Options::daemons(2), &[], |stage| {
        let (manager, laptop) = (stage.host(1)?, stage.host(2)?);
        change_architecture(manager)?;
        stage.orchctl(
            manager,
            &format!("swarm init --advertise-addr {}", manager.address()),
        )?;
        Reader::new(stage.cluster.hosts())?;
        let project = Project::copy(laptop, "tests/e2e/compose/foreign")?;
        let busybox = xtask_base::busybox::program();
        let script = format!("cp {} .; . ./story.sh", busybox.display());
        stage.typed(laptop, &project, &script).map(drop)
    })
}
