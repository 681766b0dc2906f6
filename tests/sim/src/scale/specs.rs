//! Specs of services and of their network, in a cluster with room for all tasks.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use orch_core::base::ids::NetworkId;
use orch_core::objects::network::IpamConfig;
use orch_core::objects::service::{EndpointSpec, ServiceMode, UpdateConfig};
use orch_core::objects::task::{ContainerSpec, NetworkAttachmentConfig, TaskSpec};
use orch_core::objects::{NetworkSpec, ServiceSpec};

/// A network with enough addresses for all tasks.
pub(super) fn network() -> NetworkSpec {
    let range = ipnet::Ipv4Net::new_assert(Ipv4Addr::new(10, 128, 0, 0), 14);
    NetworkSpec {
        name: "all".to_owned(),
        labels: BTreeMap::new(),
        attachable: true,
        internal: false,
        ingress: false,
        ipv6: false,
        ipam: vec![IpamConfig {
            subnet: range.into(),
            gateway: None,
            range: None,
            auxiliary: [].into(),
        }],
        mtu: None,
        encrypted: None,
        declared: None,
    }
}

/// A service with `replicas` tasks on `network`, and with `number` in its name. An update replaces
/// all its tasks at once.
pub(super) fn service(number: u64, replicas: u64, network: NetworkId) -> ServiceSpec {
    ServiceSpec {
        name: format!("service{number}"),
        labels: Default::default(),
        task: TaskSpec {
            container: ContainerSpec {
                image: "image:1".to_owned(),
                ..ContainerSpec::default()
            },
            networks: vec![NetworkAttachmentConfig {
                target: network,
                aliases: Vec::new(),
                driver_options: BTreeMap::new(),
            }],
            ..TaskSpec::default()
        },
        mode: ServiceMode::Replicated { replicas },
        networks: Vec::new(),
        update: Some(UpdateConfig {
            parallelism: 0,
            ..UpdateConfig::default()
        }),
        rollback: None,
        endpoint: EndpointSpec::default(),
    }
}
