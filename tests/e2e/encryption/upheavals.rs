//! Events in a cluster of three hosts whose talkers use the encrypted network.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use orch_lab::lab::probe;
use orch_lab::lab::{self, Daemon, Host};
use orch_lab::story::stage::{SOON, Stage};
use xtask_base::wait::{self, secs};

use super::talkers::{self, Talker, icmp_count};
use super::{NETWORK, device, docker};
use crate::cluster::survival::{clock, set_clock};

/// Time limit for new keys on all hosts. They change one after the other, in 5 to 15 s each.
const KEY_CHANGES: Duration = secs(120);
/// Time limit from the removal of a node until no host accepts its packets any more.
const LOCKOUT: Duration = secs(2);
/// The hosts count as rejecting a removed node's packets when none of its pings has arrived for
/// this time. The node sends fifty pings to each host in this time.
const QUIET: Duration = secs(1);
/// Pings an address until the standard input ends, and then prints the statistics.
const PING: &str = r#"ping -q -i 0.02 "$0" & read -r _; kill -INT $!; wait"#;

/// Lets a host join the cluster of n1.
pub fn join_as_worker(stage: &Stage, host: Host) -> Result<()> {
    let manager = stage.host(1)?;
    let token = stage.orchctl(manager, "swarm join-token -q worker")?;
    let (own, token, manager) = (host.address(), token.trim(), manager.address());
    let join = format!("swarm join --advertise-addr {own} --token {token} {manager}:2377");
    stage.orchctl(host, &join).map(drop)
}

/// Lets the third host join. Its talker starts while the hosts exchange their keys.
pub fn join(stage: &Stage, host: Host) -> Result<()> {
    join_as_worker(stage, host)?;
    await_all_tunnels(stage)?;
    let report = stage.orchctl(host, "doctor")?;
    let checked = device::check_report(stage, host, &report);
    stage.holds("doctor names the implementation and the tunnels", checked)
}

/// Kills orchd and starts it again. The network works meanwhile, and the host keeps its key.
pub fn kill_orchd(stage: &Stage, host: Host) -> Result<()> {
    let encrypter = || anyhow::Ok((device::key(host)?, device::process(host)?));
    let before = encrypter()?;
    host.kill(Daemon::Orchd)?;
    talkers::are_answered(stage, NETWORK, 3)?;
    lab::start(host, Daemon::Orchd)?;
    let claim = "the new orchd has taken over the tunnels";
    stage.orchctl_until(host, "doctor", claim, |report| {
        device::check_report(stage, host, report)
    })?;
    let after = encrypter()?;
    ensure!(after == before, "key and process: {before:?}, {after:?}");
    talkers::are_answered(stage, NETWORK, 3).map(drop)
}

/// Runs orchd with a clock that is ahead, and then with the right one. The other hosts would take
/// its greetings for replays from then on, so it must change its key.
pub fn set_clock_back(stage: &Stage, host: Host) -> Result<()> {
    let key_file = host.state().join("orchd/agent/encryption.key");
    host.kill(Daemon::Orchd)?;
    let (old_key, old_file) = (device::key(host)?, fs::read(&key_file)?);
    set_clock(host, "+3600")?;
    lab::start_by_clock(host, &clock(host))?;
    let noted = wait::until("the wrong time in the key's file", SOON, || {
        ensure!(fs::read(&key_file)? != old_file, "the file is unchanged");
        Ok(())
    });
    stage.holds("orchd notes the wrong time", noted)?;
    // The doctor knocks at the other hosts with the wrong time, and objects to the clock.
    stage.refused(host, "doctor")?;
    host.kill(Daemon::Orchd)?;
    lab::start(host, Daemon::Orchd)?;
    stage.holds("it gets another key", await_other_keys(&[(host, old_key)]))?;
    let claim = "doctor finds no closed port after the clock was set back";
    stage.orchctl_until(host, "doctor", claim, |report| {
        device::check_report(stage, host, report)
    })?;
    await_all_tunnels(stage)
}

/// Lets the tunnel between n2 and n3 move to second addresses of these hosts, and removes those.
/// WireGuard goes on sending to them until orchd resets the peer.
pub fn lose_second_addresses(stage: &Stage) -> Result<()> {
    let (n2, n3) = (stage.host(2)?, stage.host(3)?);
    let ip = |host: Host, words: String| host.cmd("ip")?.words(&words).ok().map(drop);
    let address = |host: Host| format!("198.18.0.{}/24 dev eth0", host.number());
    let route = format!("{} dev eth0 src 198.18.0.2", n3.address());
    ip(n2, format!("address add {}", address(n2)))?;
    ip(n3, format!("address add {}", address(n3)))?;
    ip(n2, format!("route add {route}"))?;
    await_all_tunnels(stage)?;
    // A new orchd tests the tunnel at once, and the running one only after up to 30 s.
    n2.kill(Daemon::Orchd)?;
    ip(n2, format!("route del {route}"))?;
    ip(n2, format!("address del {}", address(n2)))?;
    ip(n3, format!("address del {}", address(n3)))?;
    lab::start(n2, Daemon::Orchd)?;
    await_all_tunnels(stage)
}

/// Waits until each host has completed a change away from the key that is given with it.
pub fn await_other_keys(before: &[(Host, String)]) -> Result<()> {
    wait::until("new keys", KEY_CHANGES, || {
        for (host, old) in before {
            let name = host.name();
            ensure!(device::key(*host)? != *old, "{name} has its old key");
            let detour = device::find(*host, device::DETOUR)?;
            ensure!(detour.is_none(), "{name} still has its detour");
        }
        Ok(())
    })
}

/// Kills `orchd-wireguard`, which takes its device with it. Where the kernel's module encrypts
/// instead, removes the device. In both cases, orchd must make the device again.
pub fn kill_wireguard(stage: &Stage, host: Host) -> Result<()> {
    orch_lab::lab::expect_error("this host cannot carry encrypted networks")?;
    let index = || anyhow::Ok(device::find(host, device::MAIN)?.map(|it| it["ifindex"].clone()));
    let before = index()?;
    let end = match device::process(host)? {
        Some(number) => format!("kill -KILL {number}"),
        None => format!("ip link delete {}", device::MAIN),
    };
    let ended = stage.on(&host.name(), &end)?;
    ensure!(ended.success(), "{}", ended.shown());
    let repaired = wait::until("a new device", SOON, || {
        let now = index()?;
        ensure!(now.is_some() && now != before, "its index is {now:?}");
        Ok(())
    });
    stage.holds("orchd makes the device again", repaired)?;
    await_all_tunnels(stage)
}

/// Gives all nodes new certificates, and so new WireGuard keys. Meanwhile, the talker on n2 pings
/// the other two talkers, and no ping may be lost.
pub fn change_keys(stage: &Stage) -> Result<()> {
    let hosts = stage.cluster.hosts();
    let before = hosts.iter().map(|host| Ok((*host, device::key(*host)?)));
    let before = before.collect::<Result<Vec<_>>>()?;
    let talkers = talkers::are_answered(stage, NETWORK, 3)?;
    let targets = [target(stage, &talkers[0])?, target(stage, &talkers[2])?];
    let pings = probe::hold(&talkers[1].1, &targets)?;
    docker(stage.host(1)?, "swarm ca --rotate").ok()?;
    stage.holds("every host has another key", await_other_keys(&before))?;
    await_all_tunnels(stage)?;
    stage.holds("no ping is lost while the keys change", pings.end())
}

/// Removes n3 while its orchd is stopped. So n3 does not learn of its removal, and goes on sending.
pub fn remove_last_node(stage: &Stage) -> Result<()> {
    let talkers = talkers::are_answered(stage, NETWORK, 3)?;
    let (receivers, (_, sender)) = (&talkers[..2], &talkers[2]);
    stage.host(3)?.end(Daemon::Orchd, "TERM")?;
    // Counts the echo requests that the talkers on n1 and n2 have received. During this check, only
    // n3 pings them, so a rising count shows that its packets are accepted.
    let arrived = || -> Result<Vec<u64>> {
        let counts = receivers.iter().map(|(_, at)| icmp_count(at, "InEchos"));
        counts.collect()
    };
    let (mut counts, mut pings) = (arrived()?, Vec::new());
    for (task, _) in receivers {
        let address = stage.cluster.address(task, NETWORK)?;
        pings.push(
            sender
                .cmd("sh")?
                .args(["-c", PING, &address])
                .background()?,
        );
    }
    let accepted = wait::until("pings", SOON, || {
        let now = arrived()?;
        ensure!(now.iter().zip(&counts).all(|(now, old)| now > old));
        Ok(())
    });
    stage.holds("n1 and n2 accept the packets of n3", accepted)?;

    stage.orchctl(stage.host(1)?, "node rm --force n3")?;
    let removed = Instant::now();
    let mut last = removed;
    counts = arrived()?;
    let shut_out = wait::until("the last ping", SOON, || {
        let now = arrived()?;
        if now != counts {
            (counts, last) = (now, Instant::now());
        }
        ensure!(last.elapsed() > QUIET, "pings still arrive");
        Ok(last - removed)
    });
    let in_time = shut_out.and_then(|took| {
        ensure!(took <= wait::patient(LOCKOUT), "it took {took:?}");
        Ok(())
    });
    stage.holds("no host accepts them 2 s after the removal", in_time)?;
    for ping in pings {
        let shown = ping.finish()?.join(" ");
        let has_lost = shown.contains("% packet loss") && !shown.contains(" 0% packet loss");
        ensure!(has_lost, "n3 has not gone on sending: {shown}");
    }
    talkers::are_answered(stage, NETWORK, 2).map(drop)
}

/// Waits until all three hosts reach each other: all talkers get answers from n1, and the talker on
/// n2 can ping the talker on n3.
fn await_all_tunnels(stage: &Stage) -> Result<()> {
    let talkers = talkers::are_answered(stage, NETWORK, 3)?;
    let third = [target(stage, &talkers[2])?];
    let answered = wait::until("an answer", SOON, || {
        let answers = probe::ask(&talkers[1].1, &third)?;
        ensure!(matches!(answers[..], [Ok(_)]), "{answers:?}");
        Ok(())
    });
    stage.holds("a task on n2 reaches one on n3", answered)
}

/// The target by which `probe` pings a talker.
fn target(stage: &Stage, (task, _): &Talker) -> Result<String> {
    Ok(format!("icmp,{}", stage.cluster.address(task, NETWORK)?))
}
