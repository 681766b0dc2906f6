//! The services and the Compose project that the old release creates.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use orch_lab::lab::projects::Project;
use orch_lab::story::stage::{Stage, contains};
use xtask_base::wait::{self, secs};

use crate::HOSTS;
use crate::load::{PORT, PUBLISHED};

/// The length of the lease of the service `leased`, which runs on the worker.
pub const LEASE: Duration = secs(60);
/// Services in their second version.
pub const UPDATED: [&str; 2] = ["first", "second"];
/// The project's files in a named volume, in a data directory and in an anonymous volume.
const FILES: [&str; 3] = ["named/file", "uploads/file", "anonymous/file"];

/// What runs before the upgrade.
pub struct Workloads {
    /// On n1, whose own `orchctl` gives the commands.
    project: Project,
    tasks: BTreeSet<Identity>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Identity {
    name: String,
    task: String,
    container: String,
}

impl Workloads {
    /// The tasks only sleep: [`crate::load::Load`] starts servers and clients in their containers.
    pub fn create(stage: &Stage) -> Result<Self> {
        let n1 = stage.host(1)?;
        let project = Project::copy(n1, "tests/upgrade/site")?;
        let (lease, files) = (wait::patient(LEASE).as_secs(), FILES.join(" "));
        let script = format!(
            r#"orchctl network create --driver overlay --attachable net
            create() {{ orchctl service create --quiet --init --update-monitor 1ms "$@"; }}
            create --name web --mode global --network net --publish {PUBLISHED}:{PORT} \
                busybox:1.35 sleep 1d
            create --name client --mode global --network net --env 'NODE={{{{.Node.Hostname}}}}' \
                busybox:1.35 sh -c 'echo on-$NODE; exec sleep 1d'
            for name in {updated}; do
                create --name $name --env VERSION=1 busybox:1.35 sleep 1d
                orchctl service update --quiet --env-add VERSION=2 $name
            done
            printf 'RESTIC_REPOSITORY=/srv/offsite\nRESTIC_PASSWORD=secret\n' |
                orchctl secret create offsite -
            create --name leased --network net --constraint node.hostname==n4 \
                --mount src=leased,dst=/data --label orch.volumes=move \
                --label orch.volumes.consistency=none --label orch.volumes.backup.to=offsite \
                --label orch.volumes.backup=@daily --label orch.volumes.recover.max-loss=24h \
                --label orch.volumes.recover.after={lease}s busybox:1.35 sleep 1d
            orchctl compose up --wait
            echo kept | orchctl compose exec -T web tee {files}"#,
            updated = UPDATED.join(" "),
        );
        stage.typed(n1, &project, &script)?;
        let tasks = running(stage)?;
        Ok(Self { project, tasks })
    }

    /// Checks that no task was replaced, not even by the project's next `up`.
    pub fn are_unchanged(&self, stage: &Stage) -> Result<()> {
        stage.typed(stage.host(1)?, &self.project, "orchctl compose up --wait")?;
        let (before, after) = (&self.tasks, &running(stage)?);
        ensure!(before == after, "{before:#?} became {after:#?}");
        stage.holds("all tasks and containers are those from before", Ok(()))?;
        self.project_has_its_data(stage)
    }

    /// Creates and changes specs, and moves a volume.
    pub fn accept_changes(&self, stage: &Stage) -> Result<()> {
        let n1 = stage.host(1)?;
        let script = "orchctl service create --quiet --name late --mode global redis:7
            orchctl service update --quiet --constraint-rm node.hostname==n4 leased
            orchctl volume move leased --to n2
            orchctl compose stop
            orchctl compose start";
        contains(&stage.typed(n1, &self.project, script)?, &["moved to n2"])?;
        stage.running("late", HOSTS.into())?;
        self.project_has_its_data(stage)
    }

    fn project_has_its_data(&self, stage: &Stage) -> Result<()> {
        stage.running("site_web", 1)?;
        for file in FILES {
            let grep = format!("orchctl compose exec -T web grep -x kept {file}");
            stage.typed(stage.host(1)?, &self.project, &grep)?;
        }
        stage.holds("the project has its data", Ok(()))
    }
}

/// The tasks of all services that no command changes.
fn running(stage: &Stage) -> Result<BTreeSet<Identity>> {
    let all = usize::from(HOSTS);
    let mut found = BTreeSet::new();
    for (service, count) in [
        ("web", all),
        ("client", all),
        ("leased", 1),
        ("site_web", 1),
    ] {
        let tasks = stage.running(service, count)?.into_iter();
        found.extend(tasks.map(|task| Identity {
            name: task.name,
            task: task.id,
            container: task.container,
        }));
    }
    Ok(found)
}
