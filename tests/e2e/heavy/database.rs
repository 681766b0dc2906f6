//! PostgreSQL under pgbench and a writer with a mapped file move there and back, with a fault in
//! each step. No acknowledged write may be lost.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::projects::POSTGRES;
use orch_lab::lab::volumes::{self, MMAP_WRITER};
use orch_lab::lab::{self, CLIENT, Daemon, Host, Options, host};
use xtask_base::cmd::Cmd;
use xtask_base::wait::{self, secs};

use crate::support::faults::Fault::{DisturbedUnderlay, MissingTasks};
use crate::support::harness::in_lab_with;
use crate::volumes::Operator;

/// Makes each step last long enough for a fault.
const SLOW_LINK: &str = "qdisc add dev eth0 root tbf rate 200mbit burst 1mb latency 50ms";
const CLIENTS: u64 = 2;

/// What the status of a move says in each step. After the commit, it has none.
const STEPS: [&str; 4] = ["pass 1", "stopping its tasks", "final pass", ""];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    None,
    Source,
    Target,
    /// Any manager may be the relay.
    Managers,
    Leader,
    FullDisk,
    Cancel,
}

struct Scene<'a> {
    operator: Operator<'a>,
    /// Where clients reach PostgreSQL.
    address: String,
}

#[test]
fn database_loses_no_write_whatever_fails_during_its_moves() -> Result<()> {
    let options = Options {
        managers: 3,
        disk: Some(2048),
        ..Options::swarm(5)
    };
    let faults = &[MissingTasks, DisturbedUnderlay];
    in_lab_with(options, faults, |stage| {
        let manager = stage.host(1)?;
        let scene = Scene {
            operator: Operator { stage, manager },
            address: manager.address(),
        };
        scene.deploy()?;
        let is_done = AtomicBool::new(false);
        let (played, load) = thread::scope(|scope| {
            let load = scope.spawn(|| scene.load(&is_done));
            let played = scene.play();
            is_done.store(true, Ordering::Relaxed);
            (played, load.join())
        });
        played?;
        scene.check(load.ok().context("pgbench has panicked")??)
    })
}

impl Scene<'_> {
    fn client(&self, program: &str) -> Result<Cmd> {
        let versions = fs::read_dir("/usr/lib/postgresql")?.next();
        let path = versions
            .context("PostgreSQL is missing")??
            .path()
            .join("bin")
            .join(program);
        let client = host::cmd_on(CLIENT, &path.display().to_string())?;
        Ok(client
            .args(["-h", &self.address, "-U", "postgres"])
            .env("PGDATABASE", "postgres")
            .env("PGCONNECT_TIMEOUT", "2"))
    }

    fn deploy(&self) -> Result<()> {
        lab::on_all(&self.operator.stage.cluster.hosts()[3..], |host| {
            POSTGRES.import_into(host)?;
            MMAP_WRITER.import_into(host)?;
            host.cmd("tc")?.words(SLOW_LINK).ok().map(drop)
        })?;
        let create = "orchctl service create -q --constraint node.role==worker --restart-condition none \
                      --label orch.volumes=move --label orch.placement.group=db --label orch.endpoint.drain=0s";
        self.operator.run(&format!(
            "{create} --name db -p 5432:5432 --mount src=pg,dst=/var/lib/postgresql/data postgres
             {create} --name mapped --stop-grace-period 20s --mount src=mapped,dst=/data \
               --label orch.volumes.mounts=prefer \
               --mount type=bind,src={},dst=/out mmap-writer:1 mmap-writer /data/map /out/ledger 2",
            self.operator.manager.state().display()
        ))?;
        wait::until("PostgreSQL", secs(60), || {
            self.client("pgbench")?.words("-i -s 2").ok()
        })
        .map(drop)
    }

    /// Returns the acknowledged transactions, and the runs of pgbench that were cut off.
    fn load(&self, is_done: &AtomicBool) -> Result<(u64, u64)> {
        let (mut acknowledged, mut interrupted) = (0, 0);
        while !is_done.load(Ordering::Relaxed) {
            let pgbench = self
                .client("pgbench")?
                .words(&format!("-n -T 5 -R 200 -c {CLIENTS}"));
            let output = pgbench.limit(secs(120)).output()?;
            let mut lines = output.stdout.lines();
            let count =
                lines.find_map(|of| of.strip_prefix("number of transactions actually processed: "));
            acknowledged += count.map_or(Ok(0), str::parse::<u64>)?;
            interrupted += u64::from(count.is_some() && !output.success());
            if count.is_none() {
                drop(wait::until("PostgreSQL", secs(5), || {
                    self.client("pg_isready")?.ok()
                }));
            }
        }
        Ok((acknowledged, interrupted))
    }

    fn play(&self) -> Result<()> {
        use Fault as F;
        self.move_with("", F::None)?;
        for step in STEPS {
            for fault in [
                F::Source,
                F::Target,
                F::Managers,
                F::Leader,
                F::FullDisk,
                F::Cancel,
            ] {
                if !step.is_empty() || !matches!(fault, F::FullDisk | F::Cancel) {
                    let moved = self.move_with(step, fault);
                    moved.with_context(|| format!("{fault:?} in the step {step:?}"))?;
                }
            }
        }
        self.move_with("", F::None)
    }

    fn move_with(&self, step: &str, fault: Fault) -> Result<()> {
        let (operator, stage) = (&self.operator, self.operator.stage);
        let source = operator.owner("pg")?;
        let target = stage.host(if source.number() == 4 { 5 } else { 4 })?;
        let small_disk = (fault == Fault::FullDisk)
            .then(|| self.small_disk(target))
            .transpose()?;
        operator.run(&format!("orchctl volume move -d pg --to {}", target.name()))?;
        wait::until("the step", secs(120), || {
            let operation = &operator.volume("pg")?["Operation"];
            let status = format!("{} {}", operation["Status"], operation["Progress"]);
            ensure!(
                status.contains(step) && operation.is_null() == step.is_empty(),
                "{status}"
            );
            Ok(())
        })?;
        let managers = &stage.cluster.hosts()[..3];
        match fault {
            Fault::None => {}
            Fault::Source => restart(&[source])?,
            Fault::Target => restart(&[target])?,
            Fault::Managers => restart(managers)?,
            Fault::Leader => restart(&[host::find(&super::transfer::leader(stage)?[..2])?])?,
            Fault::Cancel => drop(operator.run("orchctl volume cancel pg")?),
            Fault::FullDisk => {
                drop(
                    target
                        .cmd("fallocate")?
                        .words("-l 700M")
                        .arg(
                            small_disk
                                .iter()
                                .map(|of| format!("{of}/filler"))
                                .collect::<String>(),
                        )
                        .ok()?,
                );
            }
        }
        let owner = operator.owner("pg")?;
        let outcome = &operator.volume("pg")?["LastOperation"];
        stage.holds(
            &format!("{fault:?} in {step:?}: {}", outcome["Message"]),
            Ok(()),
        )?;
        ensure!(
            (owner == target) == (outcome["Succeeded"] == true),
            "{outcome}"
        );
        match fault {
            Fault::FullDisk | Fault::Cancel => ensure!(owner == source, "{outcome}"),
            Fault::None | Fault::Source | Fault::Target | Fault::Managers | Fault::Leader => {
                ensure!(
                    owner == target || matches!(step, "stopping its tasks" | "final pass"),
                    "{outcome}"
                )
            }
        }
        self.serves_on(owner)?;
        if let Some(disk) = small_disk {
            target.cmd("umount")?.arg("-l").arg(disk).ok()?;
        }
        operator
            .run("orchctl volume rm -y --old-copies pg mapped")
            .map(drop)
    }

    /// Gives the volume `pg` a disk of 900 MB on a host, and returns where.
    fn small_disk(&self, host: Host) -> Result<String> {
        self.operator
            .stage
            .engine(host, &["volume", "create", "pg"])?;
        wait::until("its old copy to be deleted", secs(60), || {
            volumes::inside(host, "pg", "test -z \"$(ls -A)\"")
        })?;
        let mount = "cd ..; mount -t tmpfs -o size=900m small $PWD; mkdir $PWD/_data; echo $PWD";
        Ok(volumes::inside(host, "pg", mount)?.trim().to_owned())
    }

    /// Both tasks run there, and no task has ever failed.
    fn serves_on(&self, owner: Host) -> Result<()> {
        let stage = self.operator.stage;
        wait::until("PostgreSQL", secs(60), || self.client("pg_isready")?.ok())?;
        let ledger = || fs::read(self.operator.manager.state().join("ledger"));
        for service in ["db", "mapped"] {
            ensure!(stage.cluster.host_of(&stage.running(service, 1)?[0])? == owner);
        }
        let before = ledger()?;
        wait::until("the writer to accept its file", secs(30), || {
            ensure!(ledger()? != before, "{:?}", stage.cluster.tasks("mapped")?);
            Ok(())
        })
    }

    /// A transaction whose client was cut off may or may not be committed.
    fn check(&self, (acknowledged, interrupted): (u64, u64)) -> Result<()> {
        let query = |sql: &str| {
            anyhow::Ok(
                self.client("psql")?
                    .args(["-Atc", sql])
                    .ok()?
                    .trim()
                    .parse::<i64>()?,
            )
        };
        let rows = u64::try_from(query("select count(*) from pgbench_history")?)?;
        let counts =
            format!("{rows} rows for {acknowledged} transactions, {interrupted} interruptions");
        ensure!(acknowledged > 1000 && interrupted > 10, "{counts}");
        ensure!(
            (acknowledged..=acknowledged + interrupted * CLIENTS).contains(&rows),
            "{counts}"
        );
        ensure!(
            query("select sum(delta) from pgbench_history")?
                == query("select sum(abalance) from pgbench_accounts")?
        );
        let amcheck = self
            .client("pg_amcheck")?
            .words("--install-missing --heapallindexed postgres");
        self.operator
            .stage
            .holds(&format!("{counts}, and pg_amcheck passes"), amcheck.ok())
            .map(drop)
    }
}

fn restart(hosts: &[Host]) -> Result<()> {
    hosts.iter().try_for_each(|host| host.kill(Daemon::Orchd))?;
    lab::on_all(hosts, |host| lab::start(host, Daemon::Orchd))
}
