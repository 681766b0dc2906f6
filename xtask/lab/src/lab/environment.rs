//! Special surroundings that a lab can have: a second uplink, a VPN, a firewall, a resolver on each
//! host, containers outside of the cluster, public addresses, NAT, delays, a VPC and anchor
//! addresses.

use std::fs;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};
use xtask_base::cmd::Cmd;
use xtask_base::wait::secs;

use super::full::debian;
use super::host::{Daemon, Host, cmd_in};
use super::layout::{INTERNET, Kind, SWITCH, switch_address};
use super::rented;
use super::wiring::links::{self, SECOND_UPLINK};
use super::wiring::nat::{self, Nat};
use super::wiring::{clouds, delay, vpn};

/// Hosts up to this number can have NAT or a delay.
pub const MAX_UPLINKS: usize = 8;

/// Special surroundings of a lab's hosts; none by default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, clap::Args)]
#[serde(default)]
pub struct Environment {
    /// Give the hosts a second interface for their default route, to a network that cannot reach
    /// the first interface's addresses
    #[arg(long)]
    pub second_uplink: bool,
    /// Also connect the hosts and the machine `client` by a VPN, through a tun device
    #[arg(long)]
    pub vpn: bool,
    /// Run a firewall on each host that opens the ports for ssh, TCP 2377 and UDP 4789
    #[arg(long, value_enum)]
    pub firewall: Option<Firewall>,
    /// Run a DNS resolver on each host, which forwards queries to the resolver of the hosts'
    /// network
    #[arg(long, value_enum)]
    pub resolver: Option<Resolver>,
    /// Set `ndots` in the hosts' resolv.conf: names with fewer dots are tried with search domains
    /// first
    #[arg(long)]
    pub ndots: Option<u8>,
    /// Run a container outside of the cluster on each host, in Docker's bridge network
    #[arg(long)]
    pub other_containers: bool,
    /// Use public addresses from the documentation ranges: 203.0.113.0/24 and 2001:db8:205::/64
    #[arg(long)]
    pub public: bool,
    /// Start empty servers as providers rent them out: public addresses, a user with sudo, the Rust
    /// coreutils, and a firewall that allows only ssh
    #[arg(long)]
    pub rented: bool,
    /// Put the hosts into 10.0.101.0/24 of a VPC, whose other subnets are behind the default route
    #[arg(long)]
    pub vpc: bool,
    /// Give each host a public address, and a private one to which its reserved IP is forwarded
    #[arg(long)]
    pub anchor: bool,
    /// How the first hosts are connected.
    #[arg(skip)]
    pub uplinks: [Uplink; MAX_UPLINKS],
}

/// What lies between a host and the switch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Uplink {
    /// The host's NAT router.
    pub nat: Option<Nat>,
    /// The time that is added to each round trip, in milliseconds.
    pub delay_ms: u16,
    /// How many of 1,000 frames are lost in each direction.
    pub loss_per_mille: u16,
}

impl Uplink {
    fn has_relay(self) -> bool {
        self.delay_ms > 0 || self.loss_per_mille > 0
    }
}

/// The firewall of a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub enum Firewall {
    /// Ubuntu's firewall
    Ufw,
    /// The firewall of Fedora and Red Hat
    Firewalld,
    /// Plain rules in /etc/iptables/rules.v4, as in Oracle Cloud's images
    Iptables,
}

/// The resolver on a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub enum Resolver {
    /// systemd-resolved, at 127.0.0.53
    Resolved,
    /// dnsmasq, at 127.0.0.1
    Dnsmasq,
}

/// Name of the container that runs outside of the cluster.
pub const OTHER_CONTAINER: &str = "bystander";
/// A DNS name that the resolver of the hosts' network knows, and the address of that name.
pub const OUTSIDE_NAME: (&str, &str) = ("www.example.com", "203.0.113.80");

/// The file from which a host with [`Firewall::Iptables`] loads its rules at boot.
pub const IPTABLES_FILE: &str = "/etc/iptables/rules.v4";

impl Environment {
    /// Whether the hosts' network has public addresses.
    pub fn is_public(self) -> bool {
        self.public || self.rented || self.anchor
    }

    /// How the host with this number is connected.
    pub fn uplink(self, number: u8) -> Uplink {
        let uplink = self.uplinks.get(usize::from(number) - 1);
        uplink.copied().unwrap_or_default()
    }

    /// Refuses what a lab with this number of hosts cannot have.
    pub(super) fn check(self, nodes: u8) -> Result<()> {
        for (number, uplink) in (1..).zip(self.uplinks) {
            ensure!(
                number <= nodes || uplink == Uplink::default(),
                "--nat or --delay names n{number}, but the last host is n{nodes}; raise --nodes"
            );
        }
        let has_nat = self.uplinks.iter().any(|uplink| uplink.nat.is_some());
        ensure!(
            !(self.second_uplink && (has_nat || self.is_public())),
            "--second-uplink needs a private network; leave out --nat, --public, --rented and \
             --anchor"
        );
        ensure!(
            !(self.vpc && (has_nat || self.is_public() || self.second_uplink)),
            "--vpc is a private network with the default route; leave out --nat, --public, \
             --rented, --anchor and --second-uplink"
        );
        ensure!(
            !(self.anchor && has_nat),
            "--anchor needs the public address on the host's interface; leave out --nat"
        );
        Ok(())
    }

    /// Makes the networks and servers that these surroundings need outside of the hosts.
    pub fn create(self, nodes: u8, mtu: u16) -> Result<()> {
        for (number, uplink) in (1..=nodes).zip(self.uplinks) {
            if uplink.has_relay() {
                delay::create(
                    &format!("n{number}"),
                    uplink.delay_ms,
                    uplink.loss_per_mille,
                    mtu,
                )?;
            }
        }
        if self.second_uplink {
            links::create_internet(mtu)?;
        }
        if self.vpc {
            clouds::create_vpc()?;
        }
        if self.anchor {
            (1..=nodes).try_for_each(clouds::forward_reserved_address)?;
        }
        if self.vpn {
            vpn::create(nodes)?;
        }
        if self.resolver.is_some() {
            serve_names()?;
        }
        Ok(())
    }

    /// Whether thin hosts can have these surroundings. Thin hosts cannot run a VPN, a firewall or a
    /// resolver, and get no anchor address.
    pub fn suits_thin_hosts(self) -> bool {
        let needs_systemd = self.vpn || self.rented || self.anchor;
        !needs_systemd && self.firewall.is_none() && self.resolver.is_none()
    }

    /// Connects a host to the lab's networks. A thin host also gets its addresses here. Full hosts
    /// configure their interfaces themselves.
    pub fn wire(self, host: Host, mtu: u16) -> Result<()> {
        let name = host.name();
        let uplink = self.uplink(host.number());
        match (uplink.nat, host.kind()) {
            (Some(kind), _) => {
                links::wire(&name, mtu)?;
                nat::insert(host, kind, mtu)?;
            }
            (None, Kind::Full) => links::wire(&name, mtu)?,
            (None, Kind::Thin) => links::plug(&name, host.number(), mtu)?,
        }
        if uplink.has_relay() {
            delay::insert(&name)?;
        }
        if self.second_uplink {
            links::connect(&name, SECOND_UPLINK, INTERNET, mtu)?;
            if host.kind() == Kind::Thin {
                links::use_second_uplink(&name, host.number())?;
            }
        }
        Ok(())
    }

    /// Removes a host's network namespace and its connections to the lab's networks.
    pub fn unplug(self, host: Host) -> Result<()> {
        let switches: &[&str] = match self.second_uplink {
            true => &[SWITCH, INTERNET],
            false => &[SWITCH],
        };
        links::unplug(&host.name(), switches)?;
        if self.uplink(host.number()).nat.is_some() {
            nat::remove(host)?;
        }
        Ok(())
    }

    /// The text of a host's `resolv.conf`.
    pub fn resolv_conf(self) -> String {
        let server = match self.resolver {
            None => switch_address(),
            Some(Resolver::Resolved) => "127.0.0.53".to_owned(),
            Some(Resolver::Dnsmasq) => "127.0.0.1".to_owned(),
        };
        let ndots = self.ndots.map(|count| format!("options ndots:{count}\n"));
        format!("nameserver {server}\n{}", ndots.unwrap_or_default())
    }

    /// Turns on the resolver and the firewall that the lab's options name. The host must have
    /// booted.
    pub fn set_up(self, host: Host) -> Result<()> {
        match self.resolver {
            None => {}
            Some(Resolver::Resolved) => run(host, "systemctl enable --now systemd-resolved")?,
            Some(Resolver::Dnsmasq) => run(host, "systemctl enable --now dnsmasq")?,
        }
        let (firewall, ports): (_, &[&str]) = if self.rented {
            rented::set_up(host)?;
            (self.firewall.or(Some(Firewall::Ufw)), &[])
        } else {
            (self.firewall, &["2377/tcp", "4789/udp"])
        };
        match firewall {
            None => {}
            Some(Firewall::Ufw) => {
                for allowed in ["ssh"].iter().chain(ports) {
                    run(host, &format!("ufw allow {allowed}"))?;
                }
                run(host, "ufw --force enable")?;
                // Enables ufw's systemd unit. Without it, ufw would be off after a reboot.
                run(host, "systemctl enable ufw")?;
            }
            Some(Firewall::Firewalld) => {
                run(host, "systemctl enable --now firewalld")?;
                for port in ports {
                    run(host, &format!("firewall-cmd --permanent --add-port={port}"))?;
                }
                run(host, "firewall-cmd --reload")?;
                // The engine must be restarted, because it looks for firewalld only when it starts.
                run(host, "systemctl restart docker")?;
            }
            Some(Firewall::Iptables) => load_plain_rules(host, ports)?,
        }
        Ok(())
    }

    /// Starts the container that runs outside of the cluster, if the lab has such containers. The
    /// host must have the images.
    pub fn populate(self, host: Host) -> Result<()> {
        if self.other_containers {
            let run = format!(
                "run --detach --restart always --name {OTHER_CONTAINER} busybox:1.35 \
                 httpd -f -h /bin"
            );
            super::docker(host, Daemon::Engine).words(&run).ok()?;
        }
        Ok(())
    }
}

/// Rejects everything but ssh and `ports`, now and after each boot. The unit stands in for the
/// package netfilter-persistent.
fn load_plain_rules(host: Host, ports: &[&str]) -> Result<()> {
    let mut accepted = vec![
        "-m conntrack --ctstate RELATED,ESTABLISHED".to_owned(),
        "-p icmp".to_owned(),
        "-i lo".to_owned(),
    ];
    let ports = ["22/tcp"].iter().chain(ports);
    for (port, protocol) in ports.filter_map(|port| port.split_once('/')) {
        accepted.push(format!("-p {protocol} --dport {port}"));
    }
    let accepted = accepted.join(" -j ACCEPT\n-A INPUT ");
    let reject = "-j REJECT --reject-with icmp-host-prohibited";
    let rules = format!(
        "*filter\n-A INPUT {accepted} -j ACCEPT\n-A INPUT {reject}\n-A FORWARD {reject}\nCOMMIT\n"
    );
    let unit = format!(
        "[Unit]\nBefore=docker.service\n[Service]\nType=oneshot\nRemainAfterExit=yes\n\
         ExecStart=/usr/sbin/iptables-restore --noflush {IPTABLES_FILE}\n\
         [Install]\nWantedBy=multi-user.target\n"
    );
    fs::create_dir_all(host.path("/etc/iptables")?)?;
    fs::write(host.path(IPTABLES_FILE)?, rules)?;
    fs::write(host.path("/etc/systemd/system/lab-iptables.service")?, unit)?;
    run(host, "systemctl enable --now lab-iptables")
}

fn run(host: Host, line: &str) -> Result<()> {
    let (program, words) = line.split_once(' ').unwrap_or((line, ""));
    let output = host.cmd(program)?.words(words).limit(secs(120)).output()?;
    ensure!(
        output.success(),
        "`{line}` on {}: {}",
        host.name(),
        output.shown()
    );
    Ok(())
}

/// Starts the DNS server of the hosts' network. It ends together with the lab.
fn serve_names() -> Result<()> {
    let (name, address) = OUTSIDE_NAME;
    in_debian(SWITCH, "dnsmasq")
        .words("--conf-file=/dev/null --no-resolv --no-hosts --pid-file --user=root")
        .arg(format!("--address=/{name}/{address}"))
        .ok()
        .map(drop)
}

/// A command that runs a program from the file tree of the hosts' Debian. The program uses the
/// network namespace `namespace`, which does not belong to a host.
pub fn in_debian(namespace: &str, program: &str) -> Cmd {
    cmd_in(namespace, "chroot")
        .arg(debian::folder())
        .arg(program)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vpc_and_anchor_addresses_exclude_each_other_and_nat() {
        let with = |vpc, anchor, nat| {
            let mut uplinks = [Uplink::default(); MAX_UPLINKS];
            uplinks[0].nat = nat;
            let environment = Environment {
                vpc,
                anchor,
                uplinks,
                ..Environment::default()
            };
            environment.check(2).is_ok()
        };
        let nat = Some(Nat::Hairpin);
        assert!(with(true, false, None) && with(false, true, None));
        assert!(!with(true, true, None) && !with(true, false, nat) && !with(false, true, nat));
    }
}
