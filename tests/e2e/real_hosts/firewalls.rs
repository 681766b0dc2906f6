//! `doctor` recognizes real firewalls, and its commands open them.

use anyhow::{Context, Result, ensure};
use orch_lab::lab::{Host, Kind, Options};
use orch_lab::story::stage::contains;
use xtask_base::wait::secs;

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

/// Only `guard` closes a port, and only `routed` restricts forwarded packets.
const OWN_RULES: &str = "nft -f - <<END
table inet own {
    chain bans { type filter hook input priority -1; ip saddr 192.0.2.7 reject; }
    chain guard { type filter hook input priority 0; udp dport 4789 drop; }
    chain counted { type filter hook forward priority -1; counter accept; }
    chain routed { type filter hook forward priority 0; iifname eth0 drop; }
}
END";
const FIREWALLD: &str = "nft delete table inet own
    firewall-offline-cmd --add-port=2377/tcp
    systemctl start firewalld";

#[test]
fn advice_of_doctor_opens_a_port_in_nftables_and_in_firewalld() -> Result<()> {
    let options = Options {
        kind: Kind::Full,
        ..Options::swarm(2)
    };
    in_lab_with(options, &[Fault::DisturbedUnderlay], |stage| {
        let host = stage.host(1)?;
        run(host, OWN_RULES)?;
        let report = follow_advice(host, "nft insert rule inet own guard")?;
        let listing = run(host, command_in(&report, "nft list chain")?)?;
        contains(&listing, &["chain routed", "drop"])?;
        ensure!(
            !report.contains("own bans") && !report.contains("own counted"),
            "{report}"
        );

        run(host, FIREWALLD)?;
        let report = follow_advice(host, "firewall-cmd --permanent --add-port")?;
        contains(&report, &["no rules that tasks would bypass"])
    })
}

/// Runs the advised command, which must repair the host. Returns the report from before.
fn follow_advice(host: Host, beginning: &str) -> Result<String> {
    let report = run(host, "! orchctl doctor")?;
    run(host, command_in(&report, beginning)?)?;
    run(host, "orchctl doctor")?;
    Ok(report)
}

fn command_in<'a>(report: &'a str, beginning: &str) -> Result<&'a str> {
    let command = report.split('`').find(|part| part.starts_with(beginning));
    command.with_context(|| format!("no `{beginning}` in {report}"))
}

fn run(host: Host, script: &str) -> Result<String> {
    host.cmd("sh")?.args(["-ec", script]).limit(secs(180)).ok()
}
