//! Branches of a PostgreSQL under pgbench have equal balances, and no transaction of the source
//! fails, whatever happens to the daemons meanwhile.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::bank::Bank;
use orch_lab::lab::{self, Daemon, Host, Options};
use orch_lab::story::stage::contains;
use xtask_base::wait::{self, secs};

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const UP: &str = "orchctl compose -p copy up --wait --ports none --data-from bank";
const CHECK: &str = "orchctl compose -p copy exec -T db psql -h 127.0.0.1 -U postgres -Atc \"
    select 'balanced ' || (count(*) > 0 and sum(delta) = all(array[
        (select sum(abalance) from pgbench_accounts), (select sum(tbalance) from pgbench_tellers),
        (select sum(bbalance) from pgbench_branches)])) from pgbench_history\"
    orchctl compose -p copy down -v";

#[test]
fn twenty_clones_on_ext4_are_consistent() -> Result<()> {
    under_load("ext4", |bank, _| (0..20).try_for_each(|_| branch(bank)))
}

#[test]
fn twenty_clones_on_xfs_are_consistent() -> Result<()> {
    under_load("xfs", |bank, _| (0..20).try_for_each(|_| branch(bank)))
}

#[test]
fn clone_survives_killed_daemons_and_is_refused_on_a_full_disk() -> Result<()> {
    under_load("ext4", |bank, hosts| {
        // The first is the progress of the pre-copy, and the last the outcome.
        for step in ["pass 1", "final pass", "copied on"] {
            for &victim in hosts {
                bank.run(&format!("{UP} >up.log 2>&1 </dev/null & echo $! >up.pid"))?;
                wait::until(step, secs(60), || {
                    let volume = hosts[0]
                        .api(Daemon::Orchd)
                        .want("/orch/volumes/copy_data")?
                        .to_string();
                    contains(&volume, &[step]).or_else(|_| contains(&volume, &["copied on"]))
                })?;
                victim.kill(Daemon::Orchd)?;
                bank.run("kill $(cat up.pid) || true")?;
                lab::start(victim, Daemon::Orchd)?;
                wait::until("the clone", secs(90), || {
                    contains(&bank.run("orchctl service ls -f name=copy_db")?, &["1/1"])
                })?;
                branch(bank).with_context(|| format!("{} killed at {step}", victim.name()))?;
            }
        }
        bank.beside_volumes("fallocate -l 6400M filler")?;
        contains(
            &bank.run(&format!("! {UP} 2>&1"))?,
            &["a fifth of the disk"],
        )?;
        bank.beside_volumes("rm filler")?;
        branch(bank)
    })
}

fn branch(bank: &Bank) -> Result<()> {
    contains(&bank.run(&format!("{UP}; {CHECK}"))?, &["balanced true"])
}

fn under_load(file_system: &str, play: impl FnOnce(&Bank, &[Host]) -> Result<()>) -> Result<()> {
    in_lab_with(Options::swarm(2), &[Fault::MissingTasks], |stage| {
        let hosts = stage.cluster.hosts();
        let bank = Bank::deploy(hosts[0], hosts[1], file_system, 2)?;
        bank.pgbench("-n -t 10")?;
        let is_done = AtomicBool::new(false);
        thread::scope(|scope| {
            // pgbench exits with an error if a transaction fails.
            let load = scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    bank.pgbench("-n -T 3 -R 100 -c 2")?;
                }
                anyhow::Ok(())
            });
            let played = play(&bank, hosts);
            is_done.store(true, Ordering::Relaxed);
            played.and(load.join().ok().context("pgbench has panicked")?)
        })?;
        wait::until("the captures to be gone", secs(30), || {
            let left = bank
                .beside_volumes("find . -maxdepth 3 -path './copy*' -o -path '*/orchd-copies/*'")?;
            ensure!(left.trim().is_empty(), "{left}");
            Ok(())
        })
    })
}
