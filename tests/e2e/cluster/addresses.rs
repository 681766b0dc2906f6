//! Hosts whose IP addresses change, while their orchd runs or is off. They must stay in their
//! swarm.

use anyhow::{Context, Result, ensure};
use orch_lab::lab::wiring::links;
use orch_lab::lab::{self, Daemon, Host, Options, address};
use orch_lab::story::names;
use orch_lab::story::stage::Stage;

use crate::support::faults::Fault;
use crate::support::group::await_managers;
use crate::support::harness::in_lab_with;

/// Makes a swarm of three managers without fixed addresses, as users of DHCP do. The first manager
/// advertises the address of a network device, and orchd finds the addresses of the others.
fn form(stage: &Stage, hosts: &[Host; 3]) -> Result<()> {
    let [first, others @ ..] = hosts;
    stage.orchctl(
        *first,
        &format!("swarm init --advertise-addr {}", links::UPLINK),
    )?;
    let token = stage.orchctl(*first, "swarm join-token --quiet manager")?;
    for host in others {
        let join = format!("swarm join --token {} {}", token.trim(), first.address());
        stage.orchctl(*host, &join)?;
    }
    await_managers(stage, *first, hosts)
}

/// Waits until the manager `asked` lists `host` as ready, and with the IPv4 address that ends in
/// `number`, both as its node address and as its manager address.
fn await_address(stage: &Stage, asked: Host, host: Host, number: u8) -> Result<()> {
    let format = "{{.Status.State}} {{.Status.Addr}} {{.ManagerStatus.Addr}}";
    let wanted = format!("ready {0} {0}:2377", address(number));
    let claim = format!("{} is known at its new address", host.name());
    let command = || {
        let inspect = lab::orchctl(asked).args(["node", "inspect", "--format", format]);
        Ok(inspect.arg(host.name()))
    };
    let known = stage.until(&asked.name(), &claim, command, |output| {
        ensure!(output.stdout.trim() == wanted, "{}", output.shown());
        Ok(())
    });
    known.map(drop)
}

/// Checks that the task on each host finds all three tasks by name, and reaches them.
fn all_reach_all(stage: &Stage) -> Result<()> {
    let tasks = stage.running("web", 3)?;
    for task in &tasks {
        stage.inside_until(
            task,
            "nslookup -type=a tasks.web",
            "the name resolves to all three tasks",
            |output| {
                let known = names::addresses(&output.stdout);
                ensure!(known.len() == 3, "{known:?}");
                Ok(())
            },
        )?;
        for other in &tasks {
            let address = other.addresses.values().next().context("an address")?;
            let ping = format!("ping -c 1 -W 1 {address}");
            stage.inside_until(task, &ping, "the other task answers the ping", |output| {
                ensure!(output.success(), "{}", output.shown());
                Ok(())
            })?;
        }
    }
    Ok(())
}

/// Changes the address of `host` beside floating ones. It has the number 33 before and afterwards.
fn floating_addresses_are_avoided(stage: &Stage, asked: Host, host: Host) -> Result<()> {
    let change = |verb: &str, number: u8, rest: &str| {
        let words = format!(
            "address {verb} {}{rest} dev {}",
            address(number),
            links::UPLINK
        );
        host.cmd("ip")?.words(&words).ok()
    };
    let promote = "-w net.ipv4.conf.all.promote_secondaries=1";
    host.cmd("sysctl")?.words(promote).ok()?;
    change("add", 51, "/32")?;
    // Nothing shows that this one is floating. It stays the kernel's preferred source.
    change("add", 50, "/24")?;
    change("del", 33, "/24")?;
    await_address(stage, asked, host, 50)?;
    change("add", 34, "/24 valid_lft 600 preferred_lft 600")?;
    await_address(stage, asked, host, 34)?;
    change("del", 34, "/24")?;
    change("add", 33, "/24")?;
    await_address(stage, asked, host, 33)?;
    change("del", 51, "/32")?;
    change("del", 50, "/24").map(drop)
}

#[test]
fn managers_without_a_fixed_address_stay_in_their_swarm_when_their_addresses_change() -> Result<()>
{
    in_lab_with(Options::daemons(3), &[Fault::LostAddress], |stage| {
        lab::expect_error("this host lost its cluster address")?;
        let all = [stage.host(1)?, stage.host(2)?, stage.host(3)?];
        let [n1, n2, n3] = all;
        form(stage, &all)?;
        // Lets a host count as lost only after a minute without an answer. That is long enough for
        // n2, whose orchd is off while its address changes.
        stage.orchctl(n1, "swarm update --host-loss-delay 1m")?;
        stage.orchctl(n1, "network create --driver overlay net")?;
        stage.orchctl(
            n1,
            "service create --detach --network net --replicas 3 --name web redis:7",
        )?;
        let before = stage.running("web", 3)?;

        links::renumber(&n1.name(), 1, 31)?;
        await_address(stage, n2, n1, 31)?;
        // The orchd of n2 is off while the address of n2 changes. When orchd starts again, n2 and
        // the other managers must find each other.
        n2.kill(Daemon::Orchd)?;
        links::renumber(&n2.name(), 2, 32)?;
        lab::start(n2, Daemon::Orchd)?;
        await_address(stage, n1, n2, 32)?;
        links::renumber(&n3.name(), 3, 33)?;
        await_address(stage, n2, n3, 33)?;
        for host in all {
            await_managers(stage, host, &all)?;
        }
        all_reach_all(stage)?;
        let after = stage.running("web", 3)?;
        let kept = after.iter().all(|t| before.iter().any(|b| b.id == t.id));
        ensure!(kept, "tasks were replaced: {after:?}");

        floating_addresses_are_avoided(stage, n2, n3)?;

        // If the user has set a fixed address and the host loses it, orchd does not choose another
        // one, but reports that the address is wrong.
        let given = format!("swarm set-address --advertise-addr {}", address(33));
        stage.orchctl(n3, &given)?;
        links::renumber(&n3.name(), 33, 43)?;
        let says = format!("{} is not an address of this host", address(33));
        stage.orchctl_until(
            n3,
            "info",
            "n3 reports that its address is wrong",
            |output| {
                ensure!(output.contains(&says), "{output}");
                ensure!(output.contains("set-address"), "{output}");
                Ok(())
            },
        )?;
        let given = format!("swarm set-address --advertise-addr {}", address(43));
        stage.orchctl(n3, &given)?;
        await_address(stage, n1, n3, 43)
    })
}

#[test]
fn worker_finds_its_only_manager_at_a_new_address_after_set_address() -> Result<()> {
    in_lab_with(Options::daemons(2), &[Fault::LostAddress], |stage| {
        lab::expect_error("this host lost its cluster address")?;
        let (n1, n2) = (stage.host(1)?, stage.host(2)?);
        stage.orchctl(n1, "swarm init")?;
        let token = stage.orchctl(n1, "swarm join-token --quiet worker")?;
        let join = format!("swarm join --token {} {}", token.trim(), n1.address());
        stage.orchctl(n2, &join)?;
        links::renumber(&n1.name(), 1, 31)?;
        stage.orchctl_until(n1, "node ls", "n1 has lost n2", |output| {
            let line = output.lines().find(|line| line.contains(" n2 "));
            ensure!(!line.context("n2 is listed")?.contains("Ready"), "{output}");
            Ok(())
        })?;
        stage.orchctl(n2, &format!("swarm set-address --manager {}", address(31)))?;
        stage.orchctl_until(n1, "node ls", "n2 is back", |output| {
            let line = output.lines().find(|line| line.contains(" n2 "));
            ensure!(line.context("n2 is listed")?.contains("Ready"), "{output}");
            Ok(())
        })?;
        Ok(())
    })
}
