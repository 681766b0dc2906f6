//! The commands that open a host's firewall. `node add` runs the same ones that it suggests.

/// The managers' TCP port, and the encrypted tunnel's UDP port.
pub const MANAGER_PORT: u16 = 2377;
const DATA_PATH_PORT: u16 = 4789;
const API_PORT: u16 = 2374;

/// An active firewall, with the place where other nodes' packets arrive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Firewall {
    /// ufw, and an interface.
    Ufw(String),
    /// firewalld, and a zone.
    Firewalld(String),
    /// Plain rules that close all ports but those that they name, as in Oracle Cloud's images.
    Iptables {
        /// `iptables` or `ip6tables`.
        program: String,
        /// Where the packets arrive.
        interface: String,
        /// The file from which netfilter-persistent loads the rules at boot.
        file: Option<String>,
    },
    /// The admin's own chains in nftables that do the same.
    Nftables {
        /// Where the packets arrive.
        interface: String,
        /// Each as `FAMILY TABLE CHAIN`. A packet must pass all of them.
        chains: Vec<String>,
    },
}

/// A port that a rule opens.
struct Opening {
    protocol: &'static str,
    port: u16,
    /// API clients may arrive on any interface.
    is_for_nodes: bool,
}

impl Firewall {
    /// Reads a line such as `ufw eth0`, `iptables eth0 FILE` or `nftables eth0 inet filter input`.
    pub fn parse(line: &str) -> Option<Self> {
        let quote = |word| Some(shlex::try_quote(word).ok()?.into_owned());
        let words: Vec<String> = line.split_whitespace().map(quote).collect::<Option<_>>()?;
        let [program, place, rest @ ..] = words.as_slice() else {
            return None;
        };
        match program.as_str() {
            "ufw" => Some(Self::Ufw(place.clone())),
            "firewalld" => Some(Self::Firewalld(place.clone())),
            "iptables" | "ip6tables" => Some(Self::Iptables {
                program: program.clone(),
                interface: place.clone(),
                file: rest.first().cloned(),
            }),
            "nftables" => Some(Self::Nftables {
                interface: place.clone(),
                chains: rest.chunks(3).map(|chain| chain.join(" ")).collect(),
            }),
            _ => None,
        }
    }

    /// The program.
    pub fn name(&self) -> &str {
        match self {
            Self::Ufw(_) => "ufw",
            Self::Firewalld(_) => "firewalld",
            Self::Iptables { program, .. } => program,
            Self::Nftables { .. } => "nftables",
        }
    }

    /// Whether its commands also store the rules. Otherwise a reboot would cut the node off.
    pub fn keeps_rules(&self) -> bool {
        match self {
            Self::Ufw(_) | Self::Firewalld(_) => true,
            Self::Iptables { file, .. } => file.is_some(),
            Self::Nftables { .. } => false,
        }
    }

    /// How the user lets other nodes in. It follows the host's name.
    pub fn advice(&self, data_path_port: Option<u16>) -> String {
        let (name, command) = (self.name(), self.node_rules(data_path_port));
        if self.keeps_rules() {
            return format!("has {name}: pass --open-firewall, or run `{command}` there as root");
        }
        format!(
            "has {name} with rules of your own: run `{command}` there as root, add the same rules \
             to those that it loads at boot, and leave out --open-firewall"
        )
    }

    /// A command that lets other nodes in.
    fn node_rules(&self, data_path_port: Option<u16>) -> String {
        self.rules(data_path_port.unwrap_or(DATA_PATH_PORT), None)
    }

    /// A command that also lets API clients in.
    pub fn all_rules(&self, data_path_port: Option<u16>) -> String {
        self.rules(data_path_port.unwrap_or(DATA_PATH_PORT), Some(API_PORT))
    }

    fn rules(&self, data: u16, api: Option<u16>) -> String {
        let mut commands = Vec::new();
        match self {
            Self::Ufw(interface) => {
                let allow = format!("ufw allow in on {interface} to any port");
                commands.push(format!("{allow} {MANAGER_PORT}"));
                commands.push(format!("{allow} {data} proto udp"));
                commands.extend(api.map(Self::ufw_rule));
            }
            Self::Firewalld(zone) => {
                commands.push(firewall_cmd(&format!(
                    "--zone={zone} --add-port={MANAGER_PORT}/tcp --add-port={MANAGER_PORT}/udp \
                     --add-port={data}/udp"
                )));
                commands.extend(api.map(Self::firewalld_rule));
            }
            Self::Iptables {
                program,
                interface,
                file,
            } => {
                let rules = openings(data, api).map(|opening| opening.in_iptables(interface));
                commands.push(iptables(program, rules, file.as_deref()));
            }
            Self::Nftables { interface, chains } => {
                for chain in chains {
                    let rules = openings(data, api).map(|opening| opening.in_nftables(interface));
                    commands.extend(rules.map(|rule| format!("nft insert rule {chain} {rule}")));
                }
            }
        }
        commands.join(" && ")
    }

    /// A command that opens a TCP port in ufw.
    pub fn ufw_rule(port: u16) -> String {
        format!("ufw allow {port}/tcp")
    }

    /// A command that opens a TCP port in firewalld's default zone.
    pub fn firewalld_rule(port: u16) -> String {
        firewall_cmd(&format!("--add-port={port}/tcp"))
    }
}

impl Opening {
    fn in_iptables(&self, interface: &str) -> String {
        let arrival = self.arrival("-i", interface);
        let (protocol, port) = (self.protocol, self.port);
        format!("INPUT {arrival}-p {protocol} --dport {port} -j ACCEPT")
    }

    fn in_nftables(&self, interface: &str) -> String {
        let arrival = self.arrival("iifname", interface);
        format!("{arrival}{} dport {} accept", self.protocol, self.port)
    }

    fn arrival(&self, keyword: &str, interface: &str) -> String {
        if self.is_for_nodes {
            format!("{keyword} {interface} ")
        } else {
            String::new()
        }
    }
}

fn openings(data: u16, api: Option<u16>) -> impl Iterator<Item = Opening> {
    let of_nodes = [("tcp", MANAGER_PORT), ("udp", MANAGER_PORT), ("udp", data)];
    let of_nodes = of_nodes.map(|(protocol, port)| Opening {
        protocol,
        port,
        is_for_nodes: true,
    });
    of_nodes.into_iter().chain(api.map(|port| Opening {
        protocol: "tcp",
        port,
        is_for_nodes: false,
    }))
}

/// A command that inserts the rules that are missing, also at the end of the file's table `filter`.
/// `netfilter-persistent save` would store the rules of Docker and fail2ban too.
fn iptables(program: &str, rules: impl Iterator<Item = String>, file: Option<&str>) -> String {
    let rules = Vec::from_iter(rules.map(|rule| format!("\"{rule}\""))).join(" ");
    let store = file.map_or_else(String::new, |file| {
        format!(
            "grep -qxe \"-I $rule\" {file} || \
             sed -i \"/^\\*filter/,/^COMMIT/ s/^COMMIT/-I $rule\\nCOMMIT/\" {file}; "
        )
    });
    format!(
        "for rule in {rules}; do {program} -C $rule 2>/dev/null || {program} -I $rule; {store}done"
    )
}

/// A reload would drop the rules that other programs have added at runtime.
fn firewall_cmd(flags: &str) -> String {
    format!("firewall-cmd {flags} && firewall-cmd --permanent {flags}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The command needs GNU's sed, which the hosts have.
    #[cfg(target_os = "linux")]
    #[test]
    fn iptables_rules_are_stored_once_and_only_in_the_table_filter() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().display();
        let (filter, nat) = ("*filter\n-A INPUT -j REJECT\n", "COMMIT\n*nat\nCOMMIT\n");
        std::fs::write(file.path(), format!("{filter}{nat}")).unwrap();
        let firewall = Firewall::parse(&format!("iptables ens3 {path}")).unwrap();
        let command = firewall.all_rules(Some(7789));
        let script = format!("iptables() {{ :; }}; {command}; {command}");
        let mut shell = std::process::Command::new("sh");
        assert!(shell.args(["-ec", &script]).status().unwrap().success());
        let added = "-I INPUT -i ens3 -p tcp --dport 2377 -j ACCEPT\n\
                     -I INPUT -i ens3 -p udp --dport 2377 -j ACCEPT\n\
                     -I INPUT -i ens3 -p udp --dport 7789 -j ACCEPT\n\
                     -I INPUT -p tcp --dport 2374 -j ACCEPT\n";
        let stored = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(stored, format!("{filter}{added}{nat}"));
    }

    #[test]
    fn advice_opens_each_chain_of_nftables() {
        let firewall = Firewall::parse("nftables eth0 inet filter input ip own guard").unwrap();
        let advice = firewall.advice(None);
        for chain in ["inet filter input", "ip own guard"] {
            let rule = format!("nft insert rule {chain} iifname eth0 udp dport 4789 accept");
            assert!(advice.contains(&rule), "{advice}");
        }
    }
}
