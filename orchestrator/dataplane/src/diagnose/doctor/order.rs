//! Finds programs of others that may take packets before orchd's get them.

use super::Check;
use crate::error::Error;
use crate::netlink::{Device, Netlink};
use crate::programs::links::{filters_ahead, programs_ahead};

/// Whether orchd's programs are the first on the devices that lead outside. They do not put
/// themselves before others: a filter of the administrator must see all packets.
pub(super) async fn check<'a>(
    netlink: &Netlink,
    uplinks: impl Iterator<Item = &'a Device>,
) -> Result<Check, Error> {
    let mut ahead = Vec::new();
    for device in uplinks {
        let mut programs = programs_ahead(device);
        programs.extend(filters_ahead(netlink, device).await?);
        ahead.push((device.name.as_str(), programs));
    }
    let found = ahead.into_iter();
    Ok(outcome(found.filter(|(_, programs)| !programs.is_empty())))
}

fn outcome<'a>(ahead: impl Iterator<Item = (&'a str, Vec<String>)>) -> Check {
    let ahead = ahead.map(|(device, programs)| format!("{} on {device}", programs.join(", ")));
    let ahead: Vec<String> = ahead.collect();
    let found = match ahead.is_empty() {
        true => Ok("none gets packets before orchd's".to_owned()),
        false => Err(format!("{} before orchd's", ahead.join("; "))),
    };
    let fix = "published ports are unreachable if such a program returns \"ok\" (TCX_PASS) \
         instead of \"next\" (TCX_NEXT): change that, or restart it so that it runs after \
         orchd's";
    Check::new("other BPF programs", found, fix).at_most_warning()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_that_gets_packets_before_orchds_is_named_with_its_device() {
        let check = outcome([("eth0", vec!["count_bytes (id 7)".to_owned()])].into_iter());
        assert!(
            check.detail.contains("count_bytes (id 7) on eth0"),
            "{check}"
        );
        assert!(!check.failed() && check.fix.contains("TCX_NEXT"), "{check}");
        assert!(outcome(std::iter::empty()).fix.is_empty());
    }
}
