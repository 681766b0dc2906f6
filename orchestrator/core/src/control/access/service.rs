//! The fields and labels of a service that a deployer may set.
//!
//! Structs are taken apart without `..`, so that the compiler asks about each new field.

use std::ops::RangeInclusive;

use super::stack::{Stack, own_repository};
use super::verdict::{Verdict, all, needs_edit, needs_grant, refuse_if, refuse_setting};
use crate::base::ids::NetworkId;
use crate::networking::allocate::AUTOMATIC_PORTS;
use crate::objects::ServiceOptions;
use crate::objects::network::INGRESS;
use crate::objects::options::Parsed;
use crate::objects::options::container::REPLICA_NAME;
use crate::objects::options::endpoint::PortOptions;
use crate::objects::options::http::{self, HttpPort};
use crate::objects::options::service::ServiceLabel;
use crate::objects::options::volumes::{BackupMethod, REPOSITORY, VolumeOptions};
use crate::objects::schedule::is_add_on;
use crate::objects::service::{EndpointSpec, PortConfig};
use crate::objects::task::{LogDriver, NetworkAttachmentConfig, Placement, Resources};
use crate::objects::token::{Rights, Role};
use crate::objects::{EndpointOptions, Service, ServiceSpec, TaskSpec};
use crate::store::State;

/// Log drivers that write only to the container's own log. The others open sockets and files of
/// the host as root.
const LOG_DRIVERS: [&str; 5] = ["", "json-file", "local", "journald", "none"];
const NETWORKS: &str = "TaskTemplate.Networks";
const ALIASES: &str = "TaskTemplate.Networks.Aliases";

impl Stack<'_> {
    /// Checks everything except the networks.
    pub(super) fn check_draft(&self, spec: &ServiceSpec) -> Verdict {
        let ServiceSpec {
            name,
            labels,
            task,
            endpoint: EndpointSpec { mode: _, ports },
            // In `check_networks`.
            networks: _,
            mode: _,
            update: _,
            rollback: _,
        } = spec;
        all([
            self.check_name("Name", name),
            self.check_labels("Labels", labels),
            all(labels.keys().map(|key| self.check_option(key, labels))),
            self.check_traefik_labels(labels),
            self.check_task(name, task),
            // orchd leaves the add-on's schedules of all stacks to such a service.
            refuse_if(
                is_add_on(spec),
                super::container::field("Image"),
                "swarm-cronjob",
            ),
            all(ports.iter().map(|port| self.check_port(port))),
        ])
    }

    fn check_task(&self, service: &str, task: &TaskSpec) -> Verdict {
        let TaskSpec {
            container,
            log_driver,
            resources:
                Resources {
                    limits: _,
                    reservations: _,
                    generic: _,
                    swap_bytes: _,
                    memory_swappiness: _,
                },
            placement:
                Placement {
                    constraints: _,
                    preferences: _,
                    max_replicas: _,
                    platforms: _,
                },
            // In `check_networks`.
            networks: _,
            restart: _,
            force_update: _,
        } = task;
        let on_host = task.is_on_host().then(|| {
            Err(needs_edit(
                NETWORKS,
                "the host network",
                "publish ports instead",
            ))
        });
        let logging = log_driver.as_ref().map(|LogDriver { name, options: _ }| {
            let is_local = LOG_DRIVERS.contains(&name.as_str());
            refuse_setting(
                !is_local,
                "TaskTemplate.LogDriver",
                format!("the log driver {name}"),
            )
        });
        all([
            all(on_host),
            all(logging),
            self.check_container(service, container),
        ])
    }

    fn check_option(&self, key: &str, labels: &Parsed<ServiceOptions>) -> Verdict {
        match ServiceLabel::of(key) {
            // The members of a group follow each other to one node.
            Some(ServiceLabel::Group) => self.check_name(&format!("Labels.{key}"), &labels[key]),
            Some(ServiceLabel::Volumes) => self.check_backups(labels),
            Some(ServiceLabel::Http) => self.check_routes(labels),
            Some(ServiceLabel::Endpoint) => {
                let EndpointOptions {
                    affinity: _,
                    balance: _,
                    prefer: _,
                    local_ingress: _,
                    // Goes only to the task itself, or runs in it as its user.
                    primary: _,
                    direct_return: _,
 short_timers: _,
                    drain: _,
                    retired: _,
                    ports,
                } = &labels.options().endpoint;
                // These concern only a port, which needs a grant itself.
                for PortOptions {
                    bindings: _,
                    sources: _,
                    has_own_allowlist: _,
                    is_untranslated: _,
                    takes_over: _,
                } in ports.values()
                {}
                Ok(())
            }
            Some(
                ServiceLabel::ProgressDeadline
                | ServiceLabel::Canary
                | ServiceLabel::TwoWriters
                | ServiceLabel::HostLossDelay
                | ServiceLabel::Rebalance
                | ServiceLabel::Failover
                | ServiceLabel::Sleep
                | ServiceLabel::Schedule
                // Rules only narrow what their own service may do.
                | ServiceLabel::Policy,
            ) => Ok(()),
            // The user's own label, or one that validation refuses.
            None => Ok(()),
        }
    }

    fn check_routes(&self, labels: &Parsed<ServiceOptions>) -> Verdict {
        let mut refusals = Vec::new();
        for (port, options) in &labels.options().http {
            let HttpPort {
                locations,
                groups: _,
                is_h2c: _,
            } = options;
            for host in locations.iter().map(|location| &location.host) {
                if !self
                    .deployer
                    .grants
                    .hosts
                    .iter()
                    .any(|granted| granted.includes(host))
                {
                    let field = format!("Labels.{}{port}.hosts", http::PREFIX);
                    refusals.push(Err(needs_grant(
                        field,
                        "this host name",
                        &format!("--hostname {host}"),
                    )));
                }
            }
        }
        all(refusals)
    }

    /// Such labels can claim any free name, and lead it to any routed service.
    fn check_traefik_labels(&self, labels: &Parsed<ServiceOptions>) -> Verdict {
        let is_guarded =
            self.deployer.state.follows_traefik_labels() && !self.deployer.grants.traefik_labels;
        match http::traefik_labels(labels).next().filter(|_| is_guarded) {
            Some((label, _)) => Err(needs_grant(
                format!("Labels.{label}"),
                "a label for the HTTP proxy",
                "--traefik-labels",
            )),
            None => Ok(()),
        }
    }

    /// Nodes run restic as root with the settings in the repository's secret.
    fn check_backups(&self, labels: &Parsed<ServiceOptions>) -> Verdict {
        let VolumeOptions {
            recover: _,
            method:
                BackupMethod {
                    repository,
                    consistency: _,
                    max_pause: _,
                    keep: _,
                },
            // Runs in the task.
            hook: _,
            policy: _,
            mounts: _,
            schedule: _,
            verify: _,
        } = &labels.options().volumes;
        let field = format!("Labels.{REPOSITORY}");
        if repository.is_empty() {
            return Ok(());
        }
        if self.check_name("", repository).is_ok() {
            return Err(own_repository(&field));
        }
        self.deployer.check_shared_repository(&field, repository)
    }

    fn check_port(&self, port: &PortConfig) -> Verdict {
        let PortConfig {
            protocol,
            published,
            name: _,
            target: _,
            mode: _,
        } = port;
        let (what, needed): (_, RangeInclusive<u16>) = match published {
            Some(port) => (port.to_string(), *port..=*port),
            None => (
                format!("{}-{}", AUTOMATIC_PORTS.start(), AUTOMATIC_PORTS.end()),
                AUTOMATIC_PORTS,
            ),
        };
        let mut granted = self.deployer.grants.ports.iter();
        match granted.any(|range| range.covers(*protocol, &needed)) {
            true => Ok(()),
            false => Err(needs_grant(
                "EndpointSpec.Ports",
                "publishing this port",
                &format!("--port {what}/{protocol}"),
            )),
        }
    }

    pub(super) fn check_networks(&self, spec: &ServiceSpec) -> Verdict {
        let state = self.deployer.state;
        let mut verdicts = Vec::new();
        if spec.needs_network() && spec.networks().is_empty() {
            verdicts.push(self.check_grant(state.ingress().map_or(INGRESS, |it| &it.spec.name)));
        }
        for config in spec.task.networks.iter().chain(&spec.networks) {
            let NetworkAttachmentConfig {
                target,
                aliases,
                // Sysctls concern only the task's own interface. Its addresses are checked below.
                driver_options: _,
            } = config;
            let Some(network) = state.network(target).filter(|_| self.is_shared(target)) else {
                continue;
            };
            verdicts.push(self.check_grant(&network.spec.name));
            // Other stacks may trust an address, or be about to ask for it.
            verdicts.push(refuse_setting(
                config.has_address_option(),
                "TaskTemplate.Networks.DriverOpts",
                format!(
                    "a fixed address on the shared network {}",
                    network.spec.name
                ),
            ));
            let aliases = aliases
                .iter()
                .filter(|it| Some(it.as_str()) != spec.short_name());
            verdicts.push(all(aliases.map(|alias| self.check_dns_name(ALIASES, alias))));
            if let Some(name) = spec.task.container.options().name_of_replica(1) {
                verdicts.push(self.check_dns_name(REPLICA_NAME, &name));
            }
            if let Some(hostname) = &spec.task.container.hostname {
                let hostname = super::container::expand(hostname, &spec.name);
                verdicts.push(self.check_dns_name(&super::container::field("Hostname"), &hostname));
            }
        }
        all(verdicts)
    }

    /// A service keeps a short alias that an operator has given it on a shared network, but cannot
    /// get one from a deployer.
    pub(super) fn check_new_aliases(&self, old: Option<&Service>, new: &ServiceSpec) -> Verdict {
        let mut configs = new.task.networks.iter().chain(&new.networks);
        let is_new = configs.any(|config| {
            self.is_shared(&config.target)
                && config
                    .aliases
                    .iter()
                    .any(|it| is_new_short_alias(old, new, &config.target, it))
        });
        refuse_setting(
            is_new,
            ALIASES,
            "an alias without the stack's name on a shared network",
        )
    }

    fn is_shared(&self, id: &NetworkId) -> bool {
        let network = self.deployer.state.network(id);
        network.is_some_and(|network| !self.deployer.owns(&network.spec.labels))
    }

    fn check_grant(&self, network: &str) -> Verdict {
        match self.deployer.grants.networks.contains(network) {
            true => Ok(()),
            false => Err(needs_grant(
                NETWORKS,
                &format!("the shared network {network}"),
                &format!("--network {network}"),
            )),
        }
    }

    /// Every task on a network resolves its names before those of other networks and the Internet.
    fn check_dns_name(&self, field: &str, name: &str) -> Verdict {
        let plain = [
            "{{.Task.Slot}}",
            "{{.Task.ID}}",
            "{{.Node.ID}}",
            "{{.Node.Hostname}}",
        ];
        let rest = plain
            .iter()
            .fold(name.to_owned(), |name, it| name.replace(it, ""));
        if rest.contains(['.', '{']) {
            return Err(needs_edit(
                field,
                format!("the name {name} on a shared network"),
                format!("use one without dots that begins with {}_", self.name),
            ));
        }
        self.check_prefix(field, name, "_-")
    }
}

fn is_new_short_alias(
    old: Option<&Service>,
    new: &ServiceSpec,
    network: &NetworkId,
    alias: &str,
) -> bool {
    let specs = old
        .iter()
        .flat_map(|it| [Some(&it.spec), it.previous_spec.as_deref()]);
    let mut configs = specs.flatten().flat_map(ServiceSpec::networks);
    Some(alias) == new.short_name()
        && !configs.any(|it| it.target == *network && it.aliases.iter().any(|known| known == alias))
}

/// Removes the alias that `docker stack deploy` always adds, such as `db` for `shop_db`, from the
/// shared networks of a deployer's spec. There it would answer for the `db` of other stacks too.
/// Returns a warning for each network.
pub fn drop_short_aliases(
    (state, rights): (&State, &Rights),
    old: Option<&Service>,
    spec: &mut ServiceSpec,
) -> Vec<String> {
    if rights.role != Role::Deployer {
        return Vec::new();
    }
    let (posted, scope, mut warnings) = (spec.clone(), rights.scope(), Vec::new());
    let for_whom = match posted.is_of_project() {
        true => " for other stacks",
        false => "",
    };
    for config in spec.task.networks.iter_mut().chain(&mut spec.networks) {
        let shared = state
            .network(&config.target)
            .filter(|it| !scope.has(&it.spec.labels));
        let Some(network) = shared else { continue };
        let is_dropped = |alias: &mut String| is_new_short_alias(old, &posted, &network.id, alias);
        warnings.extend(config.aliases.extract_if(.., is_dropped).map(|alias| {
            format!(
                "on the shared network {}, this service is {} but not {alias}{for_whom}",
                network.spec.name, posted.name
            )
        }));
    }
    warnings.dedup();
    warnings
}
