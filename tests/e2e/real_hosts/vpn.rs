//! The guide's page about a VPN, with two nodes that accept no connections from outside.

use anyhow::{Result, ensure};
use orch_lab::lab::wiring::nebula;
use orch_lab::lab::{self, CLIENT, Kind, Nat, Options, host, power, servers};
use orch_lab::story::stage::{Stage, contains};

use crate::guide::{self, reader::Reader};
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

#[test]
fn nodes_behind_home_routers_join_through_a_vpn_and_return_after_a_reboot() -> Result<()> {
    let options = Options {
        kind: Kind::Full,
        ..Options::daemons(3)
    };
    let options = options
        .public()
        .behind_nat(2, Nat::Outbound)
        .behind_nat(3, Nat::Outbound)
        .delayed(3, 20);
    in_lab_with(options, &[Fault::LostAddress], |stage| {
        let (hosts, n3) = (stage.cluster.hosts(), stage.host(3)?);
        servers::set_up_laptop(hosts)?;
        lab::on_all(hosts, nebula::install)?;
        lab::on_all(hosts, servers::share_key)?;
        stage.on_laptop("! ssh -o ConnectTimeout=1 root@n3 true", &["timed out"])?;
        guide::play(stage, &Reader::new(hosts)?, guide::VPN)?;
        downloads_work(stage)?;

        power::reboot(n3)?;
        downloads_work(stage)?;
        stage
            .orchctl_until(n3, "info", "n3 keeps its address", |info| {
                contains(info, &["Node Address: 100.96.0.3"])
            })
            .map(drop)
    })
}

/// Fetches a large file from the page's task on n3, through each of the other nodes.
fn downloads_work(stage: &Stage) -> Result<()> {
    for (place, node) in [(CLIENT, 1), ("n2", 2)] {
        let url = format!("http://{}:8080/sh", stage.host(node)?.local_address());
        let flags = "-fsS --noproxy * -m 15 -o /dev/null";
        let curl = || Ok(host::cmd_on(place, "curl")?.words(flags).arg(&url));
        stage.until(place, "the download works", curl, |output| {
            ensure!(output.success(), "{}", output.shown());
            Ok(())
        })?;
    }
    Ok(())
}
