//! systemd-networkd removes a host's address while its cable is pulled.

use anyhow::{Result, ensure};
use orch_lab::lab::host::set_link;
use orch_lab::lab::{Kind, Options};
use orch_lab::story::stage::contains;

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

/// The lab fails if orchd logs an error.
#[test]
fn pulled_cable_is_reported_as_such_and_logs_no_error() -> Result<()> {
    let options = Options {
        kind: Kind::Full,
        ..Options::swarm(2)
    };
    in_lab_with(options, &[Fault::LostAddress], |stage| {
        let worker = stage.host(2)?;
        // The address goes while orchd reacts to the carrier, at a different step each time.
        for _ in 0..5 {
            set_link(worker, false)?;
            stage.orchctl_until(worker, "info", "n2 names the cause", |info| {
                ensure!(!info.contains("set-address"), "{info}");
                contains(info, &["eth0 lost its carrier"])
            })?;
            set_link(worker, true)?;
            stage.orchctl_until(worker, "info", "n2 has its address again", |info| {
                ensure!(!info.contains("carrier"), "{info}");
                Ok(())
            })?;
        }
        Ok(())
    })
}
