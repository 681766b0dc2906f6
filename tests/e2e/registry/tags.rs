//! Moved tags reach all replicas, and a registry outage takes no service down.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Result, ensure};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{self, Daemon, Host};
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::cmd::Cmd;
use xtask_base::wait::{self, secs};

use super::{docker, log_in, start};
use crate::support::harness::in_swarm;

const APP: &str = "127.0.0.1:5000/app:latest";
/// Docker's CLI 29 sends `--image` as older ones do with this flag: without a digest.
const UPDATE: &str = "service update --detach --no-resolve-image";
const SDK: &str = "import docker, sys
docker.from_env().services.get('app').update(image=sys.argv[1], force_update=True)";

/// The usual upgrade, during which a followed log must go on with the new task.
const FOLLOWED_UPGRADE: &str = r#"timeout 120 orchctl compose logs -f >followed 2>&1 & logs=$!
    await() { until grep -q "started $1" followed; do kill -0 $logs; sleep 0.1; done; }
    await v1; orchctl compose pull; orchctl compose up -d; await v2; kill $logs"#;

struct Scene<'a> {
    stage: &'a Stage,
    n1: Host,
}

#[test]
fn moved_tag_is_fetched_and_a_registry_outage_takes_no_service_down() -> Result<()> {
    in_swarm(2, |stage: &Stage| {
        let (n1, n2) = (stage.host(1)?, stage.host(2)?);
        let (of_n1, of_n2) = (start(n1, n1)?, start(n2, n1)?);
        log_in(n1)?;
        log_in(n2)?;
        let scene = Scene { stage, n1 };
        scene.follow_the_tag()?;
        scene.hanging_engine()?;
        scene.push("v4")?;
        drop(of_n1);
        scene.keep_the_digest()?;
        scene.unresolved_tag(n2)?;
        drop(of_n2);
        let _of_n1 = start(n1, n1)?;
        log_in(n1)?;
        scene.failed_pull()?;
        scene.fetch_from_the_manager()
    })
}

#[test]
fn compose_deploys_a_moved_tag_only_after_a_pull() -> Result<()> {
    in_swarm(1, |stage: &Stage| {
        let n1 = stage.host(1)?;
        // The other scenarios with a registry have containerd's store.
        lab::switch_image_store(n1)?;
        let _registry = start(n1, n1)?;
        log_in(n1)?;
        let (scene, project) = (
            Scene { stage, n1 },
            Project::copy(n1, "tests/e2e/compose/projects/pulled")?,
        );
        // The project has a configuration of its own for the docker CLI.
        stage.typed(
            n1,
            &project,
            "docker -H $ENGINE_HOST login -u pull -p letmein 127.0.0.1:5000",
        )?;
        let version_after = |commands: &str| {
            let script =
                format!("{commands}; orchctl compose exec -T app sh -c 'echo runs $VERSION'");
            stage.typed(n1, &project, &script)
        };
        scene.push("v1")?;
        contains(&version_after("orchctl compose up -d")?, &["runs v1"])?;
        scene.push("v2")?;
        contains(&version_after("orchctl compose up -d")?, &["runs v1"])?;
        contains(&version_after(FOLLOWED_UPGRADE)?, &["runs v2"])?;
        contains(
            &version_after("orchctl compose up -d")?,
            &["up to date", "runs v2"],
        )
    })
}

impl Scene<'_> {
    fn follow_the_tag(&self) -> Result<()> {
        self.push("v1")?;
        self.create("--name app --mode global")?;
        let first = self.runs("app", &["v1", "v1"])?;
        self.push("v2")?;
        let warning = self.docker(&format!("{UPDATE} --image {APP} app"))?;
        contains(&warning, &["has moved", "--force"])?;
        ensure!(self.runs("app", &["v1", "v1"])? == first);
        self.docker(&format!("{UPDATE} --force app"))?;
        self.runs("app", &["v2", "v2"])?;
        self.push("v3")?;
        let python = lab::shell(self.n1, r#"exec /usr/bin/python3 -c "$0" "$1""#);
        python.args([SDK, APP]).ok()?;
        self.runs("app", &["v3", "v3"])?;
        let service = self.stage.cluster.service("app")?;
        let image = &service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"];
        ensure!(
            image == APP && service["ImageDigest"].is_string(),
            "{service}"
        );
        self.docker("service rollback --detach app")?;
        self.runs("app", &["v2", "v2"]).map(drop)
    }

    fn hanging_engine(&self) -> Result<()> {
        let before = self.runs("app", &["v2", "v2"])?;
        self.n1.signal(Daemon::Engine, "STOP")?;
        let update = lab::orchctl(self.n1).words("service update --detach app --image");
        let warning = shown(update.arg(APP));
        self.n1.signal(Daemon::Engine, "CONT")?;
        contains(&warning?, &["container engine", "keeps sha256:"])?;
        ensure!(self.runs("app", &["v2", "v2"])? == before);
        Ok(())
    }

    /// The manager's registry refuses connections.
    fn keep_the_digest(&self) -> Result<()> {
        let before = self.runs("app", &["v2", "v2"])?;
        let warning = self.docker(&format!("{UPDATE} --force --image {APP} app"))?;
        contains(&warning, &["keeps sha256:"])?;
        self.replaced("app", &["v2", "v2"], &before)
    }

    /// Only n2 reaches the registry, so it pulls the tag itself. Then its registry hangs.
    fn unresolved_tag(&self, n2: Host) -> Result<()> {
        self.create("--name edge --constraint node.hostname==n2")?;
        let first = self.runs("edge", &["v4"])?;
        let stop = n2.cmd("sh")?.args(["-c", r#"kill -STOP "$(cat "$0")""#]);
        stop.arg(n2.state().join("registry/pid")).ok()?;
        let task = self.stage.cluster.only("edge")?;
        self.stage.engine(n2, &["kill", &task.container])?;
        self.replaced("edge", &["v4"], &first)?;
        let fallbacks = || -> Result<usize> {
            let log = fs::read_to_string(n2.log(Daemon::Orchd))?;
            Ok(log.matches("using the local image").count())
        };
        ensure!(fallbacks()? == 0, "a restart waited for the registry");
        let second = self.runs("edge", &["v4"])?;
        self.docker(&format!("{UPDATE} --force edge"))?;
        self.replaced("edge", &["v4"], &second)?;
        ensure!(fallbacks()? == 1, "the update did not try the registry");
        Ok(())
    }

    /// The manager resolves the tag, but n2 cannot pull it.
    fn failed_pull(&self) -> Result<()> {
        let before = self.runs("edge", &["v4"])?;
        self.push("v5")?;
        self.docker(&format!("{UPDATE} --force edge"))?;
        wait::until("the update to pause", SOON, || {
            let status = &self.stage.cluster.service("edge")?["UpdateStatus"];
            ensure!(status["State"] == "paused", "{status}");
            Ok(())
        })?;
        ensure!(
            self.runs("edge", &["v4"])? == before,
            "the task was stopped"
        );
        // Once that task is gone, the old image is better than none.
        let task = self.stage.cluster.only("edge")?;
        self.stage
            .engine(self.stage.host(2)?, &["kill", &task.container])?;
        self.replaced("edge", &["v4"], &before)
    }

    /// n2 still has no registry, but now the manager's engine has the digest.
    fn fetch_from_the_manager(&self) -> Result<()> {
        self.docker(&format!("pull {APP}"))?;
        self.docker(&format!("{UPDATE} --force edge"))?;
        self.runs("edge", &["v5"]).map(drop)
    }

    /// Moves the tag to an image that has `version` in its environment.
    fn push(&self, version: &str) -> Result<()> {
        let engine = |words: &str| docker(self.n1, Daemon::Engine).words(words);
        let base = engine("create busybox:1.35 true").ok()?;
        let change = format!("ENV VERSION={version}");
        engine("commit --change")
            .args([&change, base.trim(), APP])
            .ok()?;
        engine("push").arg(APP).ok()?;
        engine("rmi").arg(APP).ok().map(drop)
    }

    fn create(&self, flags: &str) -> Result<String> {
        self.docker(&format!(
            "service create --detach --no-resolve-image --with-registry-auth --init \
             --restart-delay 1s --update-monitor 1ms --update-parallelism 0 {flags} {APP} sleep 1d"
        ))
    }

    fn docker(&self, words: &str) -> Result<String> {
        shown(docker(self.n1, Daemon::Orchd).words(words))
    }

    /// Waits until a service's running tasks have these versions. Returns their ids.
    fn runs(&self, service: &str, versions: &[&str]) -> Result<BTreeSet<String>> {
        let found = wait::until("these versions", SOON, || {
            let tasks = self.stage.cluster.running(service)?;
            ensure!(tasks.len() == versions.len(), "{tasks:?}");
            for (task, version) in tasks.iter().zip(versions) {
                let engine = self.stage.cluster.host_of(task)?.api(Daemon::Engine);
                let container = engine.want(&format!("/containers/{}/json", task.container))?;
                contains(
                    &container["Config"]["Env"].to_string(),
                    &[&format!("VERSION={version}")],
                )?;
            }
            Ok(tasks.into_iter().map(|task| task.id).collect())
        });
        self.stage
            .holds(&format!("{service} runs {versions:?}"), found)
    }

    fn replaced(&self, service: &str, versions: &[&str], old: &BTreeSet<String>) -> Result<()> {
        wait::until("new tasks", SOON + secs(10), || {
            let tasks = self.stage.cluster.running(service)?;
            ensure!(
                tasks.iter().all(|task| !old.contains(&task.id)),
                "{tasks:?}"
            );
            Ok(())
        })?;
        self.runs(service, versions).map(drop)
    }
}

/// Both outputs of a command that must succeed.
fn shown(command: Cmd) -> Result<String> {
    let output = command.output()?;
    ensure!(output.success(), "{}", output.shown());
    Ok(output.shown())
}
