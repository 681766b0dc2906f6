//! IP addresses and CIDR ranges.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;

/// Bans that a cluster can have. The data plane has room for 262,144.
pub const MAX_BANS: usize = 250_000;

/// Parses an address, or a range without host bits.
pub fn parse_range(text: &str) -> Option<IpNet> {
    let alone = || text.parse::<IpAddr>().map(|it| it.to_canonical().into());
    let range = text.parse::<IpNet>().or_else(|_| alone()).ok()?;
    (range.trunc() == range).then_some(range)
}

/// Like [`parse_range`], but clears host bits, as ipset and nftables do.
pub fn parse_listed_range(text: &str) -> Option<IpNet> {
    parse_range(text).or_else(|| Some(text.parse::<IpNet>().ok()?.trunc()))
}

/// Formats a range, without the prefix length if it is a single address.
pub fn show_range(range: IpNet) -> String {
    match range.prefix_len() == range.max_prefix_len() {
        true => range.addr().to_string(),
        false => range.to_string(),
    }
}

/// Whether a range can be banned. The data plane stores IPv4 addresses as IPv4-mapped ones, so an
/// IPv6 range must not overlap these.
pub fn is_bannable(range: IpNet) -> bool {
    let mapped = IpNet::new_assert(Ipv4Addr::UNSPECIFIED.to_ipv6_mapped().into(), 96);
    let overlaps = range.contains(&mapped) || mapped.contains(&range);
    range.trunc() == range && range.prefix_len() > 0 && !overlaps
}

/// Parses an address or a range that can be banned.
pub fn parse_ban_range(text: &str) -> Result<IpNet, String> {
    let range = parse_range(text).filter(|range| is_bannable(*range));
    range.ok_or_else(|| {
        format!(
            "invalid range {text:?}: expected an address, or a CIDR without host bits such as \
             203.0.113.0/24 or 2001:db8::/48, but not all addresses"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn banned_range_is_of_one_family_and_not_everything() {
        assert_eq!(
            parse_ban_range("::ffff:10.0.0.1").map(show_range).unwrap(),
            "10.0.0.1"
        );
        for text in [
            "0.0.0.0/0",
            "::/8",
            "::ffff:10.0.0.0/104",
            "10.0.0.1/8",
            "web",
            "",
        ] {
            assert!(parse_ban_range(text).is_err(), "{text}");
        }
    }
}
