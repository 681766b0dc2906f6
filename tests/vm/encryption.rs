//! Encrypted networks with the kernel's WireGuard module, which the lab's kernel may lack.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::address;
use orch_lab::story::stage::contains;
use orch_lab::vm::kernel::Release;
use orch_lab::vm::machine::Machines;

use crate::capture::{Capture, SECRET};
use crate::uplinks::{BIG, form_cluster};
use crate::{install, run, step, until};

/// Prints the alias of a host's WireGuard device, which has the host's public key in it.
const KEY: &str = "cat /sys/class/net/orch-wg/ifalias";
/// Removes the kernel's module with its devices, and keeps it from being loaded again.
const WITHOUT_MODULE: &str =
    "echo 'install wireguard /bin/false' >/etc/modprobe.d/wireguard.conf && rmmod wireguard";
/// The start of a command that runs a script in the task of the service `client`.
const IN_TASK: &str = "docker exec $(docker ps --quiet --filter name=client) sh -c";

#[test]
fn encryption_works_with_the_module_and_the_program_on_debian_13() -> Result<()> {
    encrypts(Release::Trixie)
}

#[test]
fn encryption_works_with_the_module_and_the_program_on_debian_12s_kernel() -> Result<()> {
    encrypts(Release::Bookworm)
}

/// The module takes the time of its greetings from the wall clock. If both hosts have greeted with
/// a clock that was ahead, each takes the other's later greetings for replays.
#[test]
fn encrypted_network_works_after_the_clocks_of_both_hosts_were_set_back() -> Result<()> {
    const HOSTS: [&str; 2] = ["n1", "n2"];
    /// Ends the sessions of a host, which would otherwise last for three minutes.
    const END_SESSIONS: &str = "ip link set orch-wg down && ip link set orch-wg up";
    let machines = Machines::boot(2, Release::Trixie)?;
    install(&machines)?;
    form_cluster(&machines, [&address(1), &address(2)])?;
    serves(&machines, &address(1))?;
    let reaches = "orchctl doctor | grep '^encrypted tunnel to .* packets of up to'";
    let on_both = |line: &str| HOSTS.map(|place| run(&machines, place, line).map(drop));
    Result::<()>::from_iter(on_both("date --set '+2 hours'"))?;
    for place in HOSTS {
        let is_noted = "test $(find /var/lib/orchd/agent/encryption.key -mmin -60)";
        until(&machines, place, is_noted)?;
        run(&machines, place, END_SESSIONS)?;
        until(&machines, place, reaches)?;
    }
    Result::<()>::from_iter(on_both("date --set '-2 hours'"))?;
    Result::<()>::from_iter(on_both(END_SESSIONS))?;
    let ping = format!("timeout 5 redis-cli -h {} -p 6380 ping", address(1));
    until(&machines, "n1", &ping)?;
    for place in HOSTS {
        until(&machines, place, reaches)?;
    }
    machines.check_logs(&[])
}

/// Two hosts with the module change their keys. Then n2 loses the module, and is removed at last.
fn encrypts(release: Release) -> Result<()> {
    let machines = Machines::boot(2, release)?;
    install(&machines)?;
    form_cluster(&machines, [&address(1), &address(2)])?;
    let capture = Capture::begin()?;
    let is_encrypted = || step("no frame is readable", || capture.take()?.are_encrypted());
    serves(&machines, &address(1))?;
    let create = "orchctl service create --name client --network private \
         --constraint node.hostname==n1 redis:7";
    run(&machines, "n1", create)?;
    // Repeats a Redis `ping` until it succeeds, because the new task may need a moment to find the
    // service `vault`. Later transfers must work at once.
    let ping = format!("{IN_TASK} 'redis-cli -h vault ping'");
    until(&machines, "n1", &ping)?;
    transfers_between_tasks(&machines)?;
    is_encrypted()?;
    changes_keys_without_loss(&machines)?;
    transfers_between_tasks(&machines)?;
    is_encrypted()?;

    run(&machines, "n2", WITHOUT_MODULE)?;
    let doctor = "orchctl doctor | grep 'by the program orchd-wireguard'";
    until(&machines, "n2", doctor)?;
    let merges = "test $(cat /sys/class/net/orch-wg/gro_flush_timeout) -gt 0";
    run(&machines, "n2", merges)?;
    until(&machines, "n1", &ping)?;
    transfers_between_tasks(&machines)?;
    returns_from_lost_addresses(&machines)?;
    forgets_removed_node(&machines)?;
    is_encrypted()?;

    // A ping outside of the tunnel proves that the capture would have found a leak.
    run(&machines, "n1", &ping_secret("-c 1", &address(2)))?;
    let frames = capture.take()?;
    ensure!(frames.readable > 0, "{frames:?}");
    // n2 has lost its WireGuard device.
    machines.check_logs(&["this host cannot carry encrypted networks"])
}

/// A `ping` command whose packets are filled with [`SECRET`].
fn ping_secret(options: &str, address: &str) -> String {
    let digits = Vec::from_iter(SECRET.bytes().map(|byte| format!("{byte:02x}")));
    format!("ping -p {} {options} {address}", digits.concat())
}

/// Lets the tunnel move to second addresses of the hosts, and removes those. Stops orchd on n2, so
/// the module's peer on n1 must be reset.
fn returns_from_lost_addresses(machines: &Machines) -> Result<()> {
    let ping = ping_secret("-c 1 -W 2", &task_address(machines, "n2", "vault")?);
    let route = format!("{} dev eth0 src 198.18.0.1", address(2));
    run(machines, "n2", "systemctl stop orchd")?;
    run(machines, "n1", "ip address add 198.18.0.1/24 dev eth0")?;
    run(machines, "n2", "ip address add 198.18.0.2/24 dev eth0")?;
    // WireGuard replies from the address that was called, unless a rule changes that.
    let rewrite = "nft 'add table ip roam; \
        add chain ip roam out { type filter hook postrouting priority 0; }; \
        add rule ip roam out udp sport 2377 ip saddr set 198.18.0.2'";
    run(machines, "n2", rewrite)?;
    // The module keeps its source address while a peer answers. A new device takes the route's.
    let change = format!("ip route add {route} && ip link delete orch-wg");
    run(machines, "n1", &change)?;
    until(machines, "n1", &ping)?;
    run(machines, "n1", &format!("ip route del {route}"))?;
    run(machines, "n1", "ip address del 198.18.0.1/24 dev eth0")?;
    run(machines, "n2", "ip address del 198.18.0.2/24 dev eth0")?;
    run(machines, "n2", "nft delete table ip roam")?;
    until(machines, "n1", &ping)?;
    let log = "journalctl --unit orchd | grep 'tunnel to these hosts is silent'";
    run(machines, "n1", log).map(drop)
}

/// Gives both hosts new keys, while n1 pings the task on n2.
fn changes_keys_without_loss(machines: &Machines) -> Result<()> {
    let address = task_address(machines, "n2", "vault")?;
    let ping = ping_secret("-i 0.05", &address);
    let unit = format!("systemd-run --unit pings -p StandardOutput=file:/root/pings {ping}");
    run(machines, "n1", &unit)?;
    until(machines, "n1", "grep icmp_seq= /root/pings")?;
    let keys = [run(machines, "n1", KEY)?, run(machines, "n2", KEY)?];
    let rotate = "docker -H unix:///run/orchd/docker.sock swarm ca --rotate";
    run(machines, "n1", rotate)?;
    for (place, old) in ["n1", "n2"].into_iter().zip(keys) {
        contains(&old, &["orchd key "])?;
        let has_changed = format!(
            "key=$({KEY}) && test -n \"$key\" && test \"$key\" != '{}' && \
             test ! -e /sys/class/net/orch-wg-detour",
            old.trim()
        );
        until(machines, place, &has_changed)?;
    }
    answers_every_ping(machines)
}

/// Checks that each ping that the unit `pings` has sent so far gets its answer. Stops the unit.
fn answers_every_ping(machines: &Machines) -> Result<()> {
    // At this signal, `ping` prints "ANSWERED/SENT packets" and goes on.
    run(machines, "n1", "systemctl kill --signal QUIT pings")?;
    let sent = until(machines, "n1", r"grep -oP '/\K\d+(?= packets)' /root/pings")?;
    let sent: usize = sent.trim().parse().with_context(|| sent.clone())?;
    // The last of them may still be under way.
    let last = format!("grep 'icmp_seq={sent} ttl=' /root/pings");
    until(machines, "n1", &last)?;
    let printed = run(machines, "n1", "systemctl stop pings && cat /root/pings")?;
    let numbers = printed.split("icmp_seq=").skip(1);
    let numbers = numbers.filter_map(|rest| rest.split_once(" ttl=")?.0.parse().ok());
    let answered: BTreeSet<usize> = numbers.collect();
    let lost = Vec::from_iter((1..=sent).filter(|number| !answered.contains(number)));
    ensure!(sent > 10 && lost.is_empty(), "of {sent}, lost: {lost:?}");
    Ok(())
}

/// Removes n2 while its orchd is stopped, so that it goes on sending. The module on n1 must not
/// decrypt its packets any more.
fn forgets_removed_node(machines: &Machines) -> Result<()> {
    let ping = ping_secret("-c 3 -W 3", &task_address(machines, "n1", "client")?);
    run(machines, "n2", &format!("systemctl stop orchd && {ping}"))?;
    run(machines, "n1", "orchctl node rm --force n2")?;
    until(machines, "n2", &format!("! {ping}"))?;
    let decrypted = "cat /sys/class/net/orch-wg/statistics/rx_packets";
    let before = run(machines, "n1", decrypted)?;
    run(machines, "n2", &format!("! {ping}"))?;
    let after = run(machines, "n1", decrypted)?;
    ensure!(after == before, "{before} packets have become {after}");
    Ok(())
}

/// The address of the task of `service` that runs on the host `place`.
fn task_address(machines: &Machines, place: &str, service: &str) -> Result<String> {
    let inspect = format!(
        "docker inspect --format '{{{{.NetworkSettings.Networks.private.IPAddress}}}}' \
         $(docker ps --quiet --filter name={service})"
    );
    Ok(run(machines, place, &inspect)?.trim().to_owned())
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
    ensure!(BIG.contains(SECRET), "the capture could not find a leak");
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
