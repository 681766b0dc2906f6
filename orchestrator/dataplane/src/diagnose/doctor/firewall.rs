//! The program that manages this host's firewall, and its commands for opening that.

use std::fs;
use std::net::IpAddr;
use std::path::Path;

use crate::devices;

/// The program that writes the firewall's rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Firewall {
    /// Ubuntu's.
    Ufw,
    /// Fedora's, RHEL's and SUSE's.
    Firewalld,
    /// None, or an unknown one, on a host whose engine has its rules in nftables.
    Nftables,
    /// None, or an unknown one.
    Other,
}

impl Firewall {
    /// The device by which the host's own programs reach the data plane.
    pub const HOST_LINK: &str = devices::HOST_LINK;

    /// The active one on this host.
    pub fn of_host() -> Self {
        let ufw = fs::read_to_string("/etc/ufw/ufw.conf").unwrap_or_default();
        let engine = fs::read_to_string("/etc/docker/daemon.json").unwrap_or_default();
        Self::find(&ufw, Path::new("/run/firewalld.pid").exists(), &engine)
    }

    fn find(ufw_settings: &str, firewalld_runs: bool, engine_settings: &str) -> Self {
        let engine: String = engine_settings.split_whitespace().collect();
        let mut settings = ufw_settings.lines().map(str::trim);
        if settings.any(|line| line.eq_ignore_ascii_case("ENABLED=yes")) {
            Self::Ufw
        } else if firewalld_runs {
            Self::Firewalld
        } else if engine.contains(r#""firewall-backend":"nftables""#) {
            Self::Nftables
        } else {
            Self::Other
        }
    }

    /// The command that lets packets in for a UDP port, in the address family of the host `peer`.
    pub fn allow_udp(self, port: u16, peer: IpAddr) -> String {
        match self {
            Self::Ufw => format!("`ufw allow {port}/udp`"),
            Self::Firewalld => {
                format!("`firewall-cmd --permanent --add-port={port}/udp && firewall-cmd --reload`")
            }
            Self::Nftables => nft(&format!("udp dport {port}")),
            Self::Other => {
                let program = if peer.is_ipv4() {
                    "iptables"
                } else {
                    "ip6tables"
                };
                format!("`{program} -I INPUT -p udp --dport {port} -j ACCEPT`")
            }
        }
    }

    /// The command that lets in all packets from a device.
    pub fn allow_device(self, device: &str) -> String {
        match self {
            Self::Ufw => format!("`ufw allow in on {device}`"),
            Self::Firewalld => format!(
                "`firewall-cmd --permanent --zone=trusted --add-interface={device} && \
                 firewall-cmd --reload`"
            ),
            Self::Nftables => nft(&format!("iifname {device}")),
            Self::Other => format!("`iptables -I INPUT -i {device} -j ACCEPT`"),
        }
    }
}

/// The names are those in the settings that nftables comes with.
fn nft(packets: &str) -> String {
    format!("`nft insert rule inet filter input {packets} accept`, with the host's table and chain")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn active_firewall_program_is_recognised() {
        let on = "# comment\nENABLED=yes\nLOGLEVEL=low\n";
        assert_eq!(Firewall::find(on, false, ""), Firewall::Ufw);
        assert_eq!(
            Firewall::find("ENABLED=no\n", true, ""),
            Firewall::Firewalld
        );
        assert_eq!(Firewall::find("", false, "{}"), Firewall::Other);
    }

    #[test]
    fn firewall_advice_names_the_program_for_the_address_family_of_the_other_host() {
        for (peer, program) in [("192.0.2.1", "iptables"), ("2001:db8::1", "ip6tables")] {
            let rule = format!("`{program} -I INPUT -p udp --dport 2377 -j ACCEPT`");
            assert_eq!(Firewall::Other.allow_udp(2377, peer.parse().unwrap()), rule);
        }
    }

    #[test]
    fn firewall_advice_uses_nft_if_the_engine_uses_nftables() {
        let engine = r#"{ "live-restore": true, "firewall-backend" : "nftables" }"#;
        let firewall = Firewall::find("", false, engine);
        assert_eq!(firewall, Firewall::Nftables);
        let peer = IpAddr::from([192, 0, 2, 1]);
        for command in [
            firewall.allow_udp(4789, peer),
            firewall.allow_device("orch0"),
        ] {
            assert!(command.starts_with("`nft insert rule"), "{command}");
        }
    }
}
