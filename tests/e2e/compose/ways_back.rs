//! Whatever a restore replaces can come back: from its node, or else from the repository.

use anyhow::{Result, ensure};
use orch_lab::lab::projects::{POSTGRES, Project};
use orch_lab::lab::{self, Daemon, Host, Options, host, volumes};
use orch_lab::story::stage::{Stage, contains};
use xtask_base::wait::{self, secs};

use crate::support::faults::Fault;
use crate::support::harness::{in_lab_with, in_swarm};
use crate::volumes::Operator;

/// Takes orders until there are 30 more than before, and goes on in the background.
const BEGIN_SELLING: &str = r#"orchctl compose exec -T app sh -c \
        'echo $(($(ls /uploads | wc -l) + 30)) >/tmp/goal'
    orchctl compose exec -d app sh -c 'eval "$SELL"'
    orchctl compose exec -T app sh -c \
        'until [ $(ls /uploads | wc -l) -ge $(cat /tmp/goal) ]; do sleep 0.1; done'"#;
const END_SELLING: &str = "orchctl compose exec -T app sh -c 'touch /tmp/stop
    while [ -e /tmp/stop ]; do sleep 0.1; done'";
const COUNT: &str = "echo $(orchctl compose exec -T app sh -c 'ls /uploads | wc -l') \
    $(orchctl compose exec -T app psql -Atc 'select count(*) from orders') \
    $(orchctl compose exec -T cache redis-cli dbsize)";

#[derive(Debug, PartialEq, Eq)]
struct Orders {
    files: u32,
    rows: u32,
    keys: u32,
}

/// A project's directory on a manager.
struct Checkout<'a> {
    stage: &'a Stage,
    manager: Host,
    project: Project,
}

impl<'a> Checkout<'a> {
    fn new(stage: &'a Stage, number: usize, name: &str) -> Result<Self> {
        let manager = stage.host(number)?;
        let project = Project::copy(manager, &format!("tests/e2e/compose/{name}"))?;
        Ok(Self {
            stage,
            manager,
            project,
        })
    }

    fn run(&self, script: &str) -> Result<String> {
        self.stage.typed(self.manager, &self.project, script)
    }

    fn add_repository(&self) -> Result<String> {
        let (stage, manager) = (self.stage, self.manager);
        let repository = manager.state().join("repository").display().to_string();
        Operator { stage, manager }.add_repository(&repository, "")?;
        Ok(repository)
    }

    fn orders(&self) -> Result<Orders> {
        let counts = self.project.shell(COUNT)?.ok()?;
        let counts = Result::<Vec<u32>, _>::from_iter(counts.split_whitespace().map(str::parse))?;
        let [files, rows, keys] = counts[..] else {
            anyhow::bail!("these are not three counts: {counts:?}");
        };
        Ok(Orders { files, rows, keys })
    }

    fn has(&self, expected: &Orders) -> Result<()> {
        let found = self.orders()?;
        ensure!(found == *expected, "{found:?} instead of {expected:?}");
        Ok(())
    }

    fn await_uploads(&self) -> Result<()> {
        wait::until("the replaced data to be uploaded", secs(120), || {
            let list = self.project.shell("orchctl compose backup ls")?.ok()?;
            ensure!(!list.contains("not uploaded"), "{list}");
            contains(&list, &["replaced data"])
        })
    }
}

#[test]
fn orders_survive_a_restore_its_undo_after_down_and_the_loss_of_the_cluster() -> Result<()> {
    let options = Options {
        bystanders: 1,
        ..Options::swarm(3)
    };
    in_lab_with(
        options,
        &[Fault::CutLink, Fault::MembershipChange],
        |stage| {
            lab::on_all(stage.cluster.hosts(), |host| POSTGRES.import_into(host))?;
            let shop = Checkout::new(stage, 1, "sales")?;
            let repository = shop.add_repository()?;
            // The cluster's backup is older than the project.
            shop.run(&format!(
                "echo RESTIC_REPOSITORY={repository}.swarm >{repository}.env
            echo RESTIC_PASSWORD=own >>{repository}.env
            orchctl swarm backup-schedule set --schedule @yearly \
                --repository-file {repository}.env
            orchctl swarm backup-schedule rm
            orchctl compose up --wait
            {BEGIN_SELLING}
            orchctl compose backup --name busy
            {END_SELLING}
            {BEGIN_SELLING}
            {END_SELLING}"
            ))?;
            let all = shop.orders()?;
            ensure!(all.files == all.rows && all.rows == all.keys, "{all:?}");

            shop.run("orchctl compose restore busy --yes")?;
            let saved = shop.orders()?;
            // Redis saves before the freeze.
            let fits = saved.rows <= saved.files && saved.files <= saved.rows + 1;
            ensure!(
                fits && saved.keys >= 29 && saved.files + 30 <= all.files,
                "{saved:?}"
            );

            // After `down`, no task mounts the volumes with the replaced rows and keys.
            shop.await_uploads()?;
            shop.run("orchctl compose down; orchctl compose up --wait")?;
            shop.run("orchctl compose restore --undo --yes")?;
            shop.has(&all)?;

            shop.run("orchctl compose backup")?;
            for number in [1, 2] {
                stage.host(number)?.kill(Daemon::Orchd)?;
                host::set_link(stage.host(number)?, false)?;
            }
            lab::start(stage.host(3)?, Daemon::Orchd)?;
            let shop = Checkout::new(stage, 3, "sales")?;
            let address = shop.manager.address();
            shop.run(&format!(
                "orchctl swarm restore --from {repository}.env --advertise-addr {address}
            orchctl volume recover --all --from offsite --yes
            orchctl compose up --wait"
            ))?;
            shop.has(&all)
        },
    )
}

/// The disk has room for three copies of the volume, beside what orchd keeps free.
#[test]
fn uploaded_copies_give_way_to_a_backup_and_stay_within_reach_of_undo() -> Result<()> {
    in_swarm(1, |stage| {
        let attic = Checkout::new(stage, 1, "attic")?;
        let repository = attic.add_repository()?;
        stage.engine(attic.manager, &["volume", "create", "boxes"])?;
        let mount = "cd ..; mount -t tmpfs -o size=390m small $PWD; mkdir $PWD/_data";
        volumes::inside(attic.manager, "boxes", mount)?;
        let label = |text| format!("orchctl compose exec -T app sh -c 'echo {text} >/boxes/label'");
        let has_label = |text| {
            let read = attic.run("echo is $(orchctl compose exec -T app cat /boxes/label)")?;
            contains(&read, &[&format!("is {text}")])
        };
        attic.run(
            "orchctl compose up --wait
            orchctl compose exec -T app sh -c 'head -c 40000000 /dev/urandom >/boxes/big'
            orchctl compose backup --name full",
        )?;
        for text in ["first", "second"] {
            attic.run(&format!(
                "{}; orchctl compose restore full --yes",
                label(text)
            ))?;
        }
        attic.await_uploads()?;
        attic.run("orchctl compose backup")?;
        let copies =
            attic.run("echo $(orchctl volume inspect --format '{{len .Copies}}' boxes) copy")?;
        contains(&copies, &["1 copy"])?;

        for text in ["second", "first"] {
            attic.run("orchctl compose restore --undo --yes")?;
            has_label(text)?;
        }
        let restic = format!("RESTIC_PASSWORD=secret restic --no-lock -r {repository}");
        let plain = attic.run(&format!(
            "{restic} dump latest --tag replaced=boxes /_data/big | wc -c"
        ))?;
        contains(&plain, &["40000000"])
    })
}
