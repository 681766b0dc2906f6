//! Encrypted networks with the kernel's WireGuard module, which the lab's kernel may lack.

use anyhow::{Result, ensure};
use xtask::lab::address;
use xtask::story::stage::contains;
use xtask::vm::kernel::Release;
use xtask::vm::machine::Machines;

use crate::uplinks::{BIG, form_cluster};
use crate::{install, run, until};

/// Prints the alias of a host's WireGuard device, which has the host's public key in it.
const KEY: &str = "cat /sys/class/net/orch-wg/ifalias";
/// The start of a command that runs a script in the task of the service `client`.
const IN_TASK: &str = "docker exec $(docker ps --quiet --filter name=client) sh -c";

#[test]
fn encrypted_network_works_with_the_kernels_module_and_changes_its_keys() -> Result<()> {
    let machines = Machines::boot(2, Release::Trixie)?;
    install(&machines)?;
    form_cluster(&machines, [&address(1), &address(2)])?;
    serves(&machines, &address(1))?;
    let create = "orchctl service create --name client --network private \
         --constraint node.hostname==n1 redis:7";
    run(&machines, "n1", create)?;
    // Repeats a Redis `ping` until it succeeds, because the new task may need a moment to find the
    // service `vault`. Later transfers must work at once.
    let ping = format!("{IN_TASK} 'redis-cli -h vault ping'");
    until(&machines, "n1", &ping)?;
    transfers_between_tasks(&machines)?;

    let keys = [run(&machines, "n1", KEY)?, run(&machines, "n2", KEY)?];
    let rotate = "docker -H unix:///run/orchd/docker.sock swarm ca --rotate";
    run(&machines, "n1", rotate)?;
    for (place, old) in ["n1", "n2"].into_iter().zip(keys) {
        contains(&old, &["orchd key "])?;
        let has_changed = format!(
            "key=$({KEY}) && test -n \"$key\" && test \"$key\" != '{}' && \
             test ! -e /sys/class/net/orch-wg-detour",
            old.trim()
        );
        until(&machines, place, &has_changed)?;
    }
    transfers_between_tasks(&machines)
}

/// Creates an encrypted network with a service on n2, and uses it through the published port of n1,
/// which has the address `first`. Both hosts must use the kernel's WireGuard module.
pub fn serves(machines: &Machines, first: &str) -> Result<()> {
    let network = "orchctl network create --driver overlay --opt encrypted private";
    run(machines, "n1", network)?;
    let create = "orchctl service create --name vault --network private --publish 6380:6379 \
         --constraint node.hostname==n2 redis:7";
    run(machines, "n1", create)?;
    let stored = until(machines, "n1", &format!("{BIG} {first} -p 6380 -x set big"))?;
    ensure!(stored.trim() == "OK", "the answer is {stored}");
    let fetch = format!("redis-cli -h {first} -p 6380 get big | wc -c");
    expect_big(&run(machines, "n1", &fetch)?)?;
    // The doctor prints a line about the encrypted tunnel to the other host. The line above it says
    // whether the kernel or a program encrypts.
    let doctor = "orchctl doctor | grep -B 1 '^encrypted tunnel to .* packets of up to'";
    for place in ["n1", "n2"] {
        let report = until(machines, place, doctor)?;
        contains(&report, &["the kernel's WireGuard module"])?;
    }
    Ok(())
}

/// Sends 1 MB from the task on n1 to that on n2, and fetches it again.
fn transfers_between_tasks(machines: &Machines) -> Result<()> {
    let store = format!("{IN_TASK} \"{BIG} vault -x set other\"");
    let stored = run(machines, "n1", &store)?;
    ensure!(stored.trim() == "OK", "the answer is {stored}");
    let fetch = format!("{IN_TASK} 'redis-cli -h vault get other | wc -c'");
    expect_big(&run(machines, "n1", &fetch)?)
}

/// Checks that `wc -c` has counted the 1 MB that [`BIG`] stores, plus the line end that `redis-cli`
/// adds.
fn expect_big(bytes: &str) -> Result<()> {
    ensure!(bytes.trim() == "1000001", "{bytes} bytes have come back");
    Ok(())
}
