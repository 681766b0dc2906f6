//! Tests the paths of packets of tasks and of the host's own programs.
//!
//! Each path begins or ends in a temporary container ([`Trial`]), so a host can be tested before it
//! has a task. A task must reach everything that the host itself reaches. If it does not, something
//! on this host blocks it, and the check names that.

mod names;
mod published;
mod way_out;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpListener};

use orch_dataplane::{Check, DropReason, Firewall, Trial};

use crate::netplane::{NetPlane, NetPlaneError};
use crate::options::Options;
use crate::{tables, usage};

const FULL_TABLE: &str = "the connection table is full: see its users with `orchctl net services`, \
                          or restart orchd with a larger --flow-table-size";

/// Shows the sizes of the BPF tables, and warns of those that are nearly full.
pub async fn table_sizes(options: &Options, plane: Option<&NetPlane>) -> Check {
    tables::check(options, usage::node_memory(), plane).await
}

/// Tests every path of a cluster member, except those to the other hosts.
///
/// # Errors
///
/// When the temporary container cannot be made.
pub async fn paths(plane: NetPlane) -> Result<Vec<Check>, NetPlaneError> {
    // In a separate task, so that the container is removed even if the caller stops waiting.
    let trying = tokio::spawn(async move {
        let _turn = plane.trial_turn().await?;
        let port = free_port().map_err(NetPlaneError::NoPort)?;
        let trial = plane.begin_trial(port.number).await?;
        let tried = try_paths(&plane, &trial, &port).await;
        plane.end_trial().await?;
        tried
    });
    trying.await.map_err(|_| NetPlaneError::Closed)?
}

/// A TCP port that is reserved during the test.
struct Port {
    number: u16,
    holder: TcpListener,
}

fn free_port() -> std::io::Result<Port> {
    let holder = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    holder.set_nonblocking(true)?;
    let number = holder.local_addr()?.port();
    Ok(Port { number, holder })
}

async fn try_paths(
    plane: &NetPlane,
    trial: &Trial,
    port: &Port,
) -> Result<Vec<Check>, NetPlaneError> {
    let before = plane.look(|plane| plane.drops()).await?;
    let firewall = Firewall::of_host();
    let (own, outside, published, out) = tokio::join!(
        names::of_cluster(trial),
        names::of_outside(trial),
        published::check(trial, port, firewall),
        way_out::check(trial),
    );
    let after = plane.look(|plane| plane.drops()).await?;
    let dropped = dropped(&before, &after);
    let mut checks = [own, outside, published, out];
    // Then the usual advice, which is about firewalls, would mislead.
    if after.get(&DropReason::FlowTableFull) > before.get(&DropReason::FlowTableFull) {
        for check in checks.iter_mut().filter(|check| !check.fix.is_empty()) {
            FULL_TABLE.clone_into(&mut check.fix);
        }
    }
    Ok(checks.map(|check| with_drops(check, &dropped)).into())
}

/// The reasons for which packets were dropped meanwhile, as text.
fn dropped(before: &BTreeMap<DropReason, u64>, after: &BTreeMap<DropReason, u64>) -> String {
    let grown = after
        .iter()
        .filter(|(reason, count)| before.get(reason) < Some(count));
    let shown = grown.map(|(reason, _)| format!("{} ({})", reason.name(), reason.meaning()));
    shown.collect::<Vec<_>>().join(", ")
}

/// Adds the packets that were dropped meanwhile to a failed check: often they are the reason.
fn with_drops(check: Check, dropped: &str) -> Check {
    if check.fix.is_empty() || dropped.is_empty() {
        return check;
    }
    let detail = format!("{}; dropped meanwhile: {dropped}", check.detail);
    Check { detail, ..check }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_check_names_why_packets_were_dropped_meanwhile() {
        let counts = |spoofed, routes| {
            [
                (DropReason::SpoofedSource, spoofed),
                (DropReason::NoRoute, routes),
            ]
        };
        let text = dropped(&counts(3, 0).into(), &counts(3, 2).into());
        assert!(
            text.starts_with("no-route (") && !text.contains("spoofed"),
            "{text}"
        );
        let bad = Check::new("a way", Err("silence".into()), "open it");
        assert_eq!(
            with_drops(bad.clone(), "x").detail,
            "silence; dropped meanwhile: x"
        );
        assert_eq!(with_drops(bad.clone(), ""), bad);
        let good = Check::new("a way", Ok("fine".into()), "");
        assert_eq!(with_drops(good.clone(), "x"), good);
    }
}
