//! `network create`: flags to the API's request.

use std::net::IpAddr;

use orch_api_types::{AddressRange, ConfigReference, Ipam, NetworkRequest};
use serde_json::{Value, json};

use super::{Spec, SpecError, labels};
use crate::args::{NetworkConnect, NetworkCreate};

/// Builds the request; gateways, ranges and auxiliary addresses go to the subnet they lie in.
pub fn create(args: &NetworkCreate) -> Result<NetworkRequest, SpecError> {
    Ok(NetworkRequest {
        name: args.name.clone(),
        driver: args.driver.clone(),
        scope: args.scope.clone(),
        internal: args.internal,
        attachable: args.attachable.unwrap_or(false),
        ingress: args.ingress,
        config_only: Some(args.config_only),
        config_from: ConfigReference {
            network: args.config_from.clone().unwrap_or_default(),
        },
        ipam: Ipam {
            driver: args.ipam_driver.clone(),
            config: ranges(args)?,
            options: labels(&args.ipam_opt),
        },
        enable_ipv4: args.ipv4,
        enable_ipv6: args.ipv6,
        labels: labels(&args.label),
        options: labels(&args.opt),
        ..NetworkRequest::default()
    })
}

/// Builds the request that connects a container.
pub fn connect(args: &NetworkConnect) -> Value {
    let mut addresses = Spec::default();
    addresses.set_some("IPv4Address", args.ip.map(|ip| ip.to_string()));
    addresses.set_some("IPv6Address", args.ip6.map(|ip| ip.to_string()));
    addresses.set("LinkLocalIPs", json!(args.link_local_ip));
    json!({
        "Container": args.container,
        "EndpointConfig": {
            "IPAMConfig": addresses.into_value(),
            "Aliases": args.alias,
            "Links": args.link,
            "DriverOpts": labels(&args.driver_opt),
            "GwPriority": args.gw_priority,
        },
    })
}

fn ranges(args: &NetworkCreate) -> Result<Vec<AddressRange>, SpecError> {
    let read = |text: &String| {
        let range = AddressRange {
            subnet: text.clone(),
            ..AddressRange::default()
        };
        Ok((Subnet::parse(text)?, range))
    };
    let subnets = args.subnet.iter().map(read);
    let mut ranges = subnets.collect::<Result<Vec<_>, SpecError>>()?;
    for (index, text) in args.subnet.iter().enumerate() {
        if args.subnet[..index].contains(text) {
            return Err(SpecError::new(format!("subnet {text} is given twice")));
        }
    }
    for text in &args.ip_range {
        let range = holding(&mut ranges, Subnet::parse(text)?.address, text)?;
        put("IPRange", &mut range.ip_range, text)?;
    }
    for text in &args.gateway {
        let range = holding(&mut ranges, parse_address(text)?, text)?;
        put("Gateway", &mut range.gateway, text)?;
    }
    for host in &args.aux_address {
        let range = holding(&mut ranges, parse_address(&host.value)?, &host.value)?;
        let addresses = &mut range.auxiliary_addresses;
        addresses.insert(host.key.clone(), host.value.clone());
    }
    Ok(ranges.into_iter().map(|(_, range)| range).collect())
}

/// The range whose subnet has this address, which the user wrote as `text`.
fn holding<'a>(
    ranges: &'a mut [(Subnet, AddressRange)],
    address: IpAddr,
    text: &str,
) -> Result<&'a mut AddressRange, SpecError> {
    let mut ranges = ranges.iter_mut();
    let found = ranges.find(|(subnet, _)| subnet.contains(address));
    found.map(|(_, range)| range).ok_or_else(|| {
        SpecError::new(format!(
            "no matching subnet for {text}: give its --subnet too"
        ))
    })
}

/// Fills a field that each subnet has once.
fn put(name: &str, field: &mut String, text: &str) -> Result<(), SpecError> {
    if !field.is_empty() {
        return Err(SpecError::new(format!(
            "{text}: the same subnet cannot have more than one {name}"
        )));
    }
    *field = text.to_owned();
    Ok(())
}

fn parse_address(text: &str) -> Result<IpAddr, SpecError> {
    text.parse()
        .map_err(|_| SpecError::new(format!("invalid IP address: {text}")))
}

/// A CIDR block, only to see what lies in it; the daemon judges the block itself.
struct Subnet {
    address: IpAddr,
    prefix: u32,
}

impl Subnet {
    fn parse(text: &str) -> Result<Self, SpecError> {
        let invalid = || SpecError::new(format!("invalid CIDR address: {text}"));
        let (address, prefix) = text.split_once('/').ok_or_else(invalid)?;
        let address: IpAddr = address.parse().map_err(|_| invalid())?;
        let prefix: u32 = prefix.parse().map_err(|_| invalid())?;
        let width = if address.is_ipv4() { 32 } else { 128 };
        if prefix > width {
            return Err(invalid());
        }
        Ok(Self { address, prefix })
    }

    fn contains(&self, other: IpAddr) -> bool {
        let (own, other, width) = match (self.address, other) {
            (IpAddr::V4(own), IpAddr::V4(other)) => {
                (u128::from(u32::from(own)), u128::from(u32::from(other)), 32)
            }
            (IpAddr::V6(own), IpAddr::V6(other)) => (u128::from(own), u128::from(other), 128),
            (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => return false,
        };
        let host_bits = width - self.prefix;
        own.checked_shr(host_bits) == other.checked_shr(host_bits)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::{Cli, Command, NetworkCommand};

    fn build(line: &[&str]) -> Result<Value, SpecError> {
        let words = ["orchctl", "network", "create"].iter().chain(line);
        let cli = Cli::try_parse_from(words).unwrap();
        let Command::Network(NetworkCommand::Create(args)) = cli.command else {
            panic!()
        };
        create(&args).map(|request| json!(request))
    }

    #[test]
    fn network_create_flags_set_their_fields_of_the_request() {
        let request = build(&[
            "--driver",
            "overlay",
            "--subnet",
            "10.0.10.0/24",
            "--subnet",
            "fd00::/64",
            "--gateway",
            "fd00::1",
            "--ip-range",
            "10.0.10.128/25",
            "--attachable",
            "--ipv6",
            "-o",
            "com.docker.network.driver.mtu=1400",
            "--label",
            "a=b",
            "--aux-address",
            "host=10.0.10.9",
            "sandbox",
        ])
        .unwrap();
        assert_eq!(
            request,
            json!({
                "Name": "sandbox", "Driver": "overlay", "Scope": "", "Internal": false,
                "Ingress": false, "Attachable": true, "ConfigOnly": false, "EnableIPv6": true,
                "Options": {"com.docker.network.driver.mtu": "1400"}, "Labels": {"a": "b"},
                "IPAM": {
                    "Driver": "default", "Options": {},
                    "Config": [
                        {
                            "Subnet": "10.0.10.0/24", "IPRange": "10.0.10.128/25",
                            "AuxiliaryAddresses": {"host": "10.0.10.9"}
                        },
                        {"Subnet": "fd00::/64", "Gateway": "fd00::1"}
                    ]
                }
            })
        );
    }

    #[test]
    fn encrypted_option_is_sent_as_it_was_typed() {
        for (option, value) in [
            ("encrypted", ""),
            ("encrypted=true", "true"),
            ("encrypted=false", "false"),
        ] {
            let request = build(&["-d", "overlay", "--opt", option, "n"]).unwrap();
            assert_eq!(request["Options"], json!({"encrypted": value}));
        }
    }

    #[test]
    fn invalid_subnets_and_gateways_outside_every_subnet_are_refused() {
        for line in [
            &["--gateway", "10.0.0.1", "n"][..],
            &["--subnet", "10.0.0.0/24", "--gateway", "10.0.1.1", "n"],
            &["--subnet", "10.0.0.0", "n"],
            &["--subnet", "10.0.0.0/33", "n"],
            &[
                "--subnet",
                "10.0.0.0/24",
                "--gateway",
                "10.0.0.1",
                "--gateway",
                "10.0.0.2",
                "n",
            ],
        ] {
            assert!(build(line).is_err(), "{line:?}");
        }
    }

    #[test]
    fn network_connect_flags_set_their_fields_of_the_request() {
        let line = "orchctl network connect --ip 10.0.10.7 --alias db sandbox c1";
        let cli = Cli::try_parse_from(line.split(' ')).unwrap();
        let Command::Network(NetworkCommand::Connect(args)) = cli.command else {
            panic!()
        };
        assert_eq!(
            connect(&args),
            json!({
                "Container": "c1",
                "EndpointConfig": {
                    "IPAMConfig": {"IPv4Address": "10.0.10.7", "LinkLocalIPs": []},
                    "Aliases": ["db"], "Links": [], "DriverOpts": {}, "GwPriority": 0
                }
            })
        );
    }
}
