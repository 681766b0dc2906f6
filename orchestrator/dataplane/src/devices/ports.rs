//! The ports that the kernel gives to the host's own sockets when they do not choose one.

use std::fs;

use crate::error::Error;

/// A range of ports, both ends included.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PortRange {
    /// The lowest port.
    pub first: u16,
    /// The highest port.
    pub last: u16,
}

impl PortRange {
    /// Reads the range in the calling thread's network namespace. IPv6 has the same one.
    pub fn read() -> Result<Self, Error> {
        let read = |name| {
            let path = format!("/proc/sys/net/ipv4/{name}");
            fs::read_to_string(&path).map_err(Error::io(format!("read {path}")))
        };
        let range = read("ip_local_port_range")?;
        let reserved = read("ip_local_reserved_ports")?;
        Ok(Self::parse(&range, &reserved).unwrap_or(Self {
            first: 32768,
            last: 60999,
        }))
    }

    /// `range` without what is reserved at its ends.
    fn parse(range: &str, reserved: &str) -> Option<Self> {
        let mut ports = range.split_whitespace().map(str::parse);
        let (Some(Ok(first)), Some(Ok(last))) = (ports.next(), ports.next()) else {
            return None;
        };
        let mut range = Self { first, last };
        let mut reserved: Vec<Self> = reserved.trim().split(',').filter_map(part).collect();
        reserved.sort_by_key(|part| part.first);
        for part in &reserved {
            if part.first <= range.first && range.first <= part.last {
                range.first = part.last.saturating_add(1);
            }
        }
        for part in reserved.iter().rev() {
            if part.first <= range.last && range.last <= part.last {
                range.last = part.first.saturating_sub(1);
            }
        }
        (range.first <= range.last).then_some(range)
    }
}

/// One port or a range, as the kernel prints them.
fn part(text: &str) -> Option<PortRange> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Some(PortRange {
        first: first.parse().ok()?,
        last: last.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_ports_at_either_end_are_cut_off_the_range_for_the_hosts_sockets() {
        for (range, reserved, expected) in [
            ("32768\t60999\n", "\n", Some((32768, 60999))),
            ("1024\t65535\n", "61000-65535\n", Some((1024, 60999))),
            (
                "1024\t65535\n",
                "1024-2000,2001,8080,65000-65535",
                Some((2002, 64999)),
            ),
            ("1024\t65535\n", "1024-65535", None),
            ("", "", None),
        ] {
            let found = PortRange::parse(range, reserved);
            let found = found.map(|range| (range.first, range.last));
            assert_eq!(found, expected, "{range} {reserved}");
        }
    }
}
