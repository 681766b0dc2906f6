//! Decides who reaches a project's published ports where its files do not say it.
//!
//! The files were written for one machine behind a firewall, and a cluster opens their ports on
//! every node. So a new port gets safe defaults. One that is open already may have clients, and is
//! never closed without the user's word.

use std::collections::BTreeMap;

use orch_api_types::{Port, ServiceSpec};
use orch_common::address::is_public;
use orch_common::labels::port::{ALLOW, DEFAULT_ALLOW, PRIVATE, TRANSLATE_IPV6};
use orch_common::stores::is_store;
use orch_project::Names;

use crate::project::Project;
use crate::spec::endpoint_options::{PREFIX, addresses, bindings, port_label};
use crate::stack::Stack;

/// What the defaults depend on, besides a service's own spec.
#[derive(Debug)]
pub struct Exposure<'a> {
    /// The project's services in the cluster.
    pub deployed: Vec<&'a ServiceSpec>,
    /// The names of the internal networks.
    pub internal: &'a Names,
}

/// What the user must know, or decide.
#[derive(Debug, Default)]
pub struct Findings {
    /// The ports that are not as open as they look.
    pub notices: Vec<String>,
    /// Why `up` must not go on. A port that is open already stays so in the spec.
    pub refusals: Vec<String>,
}

/// A published port, with the service that has it.
#[derive(Clone, Copy)]
struct Entry<'a> {
    spec: &'a ServiceSpec,
    port: &'a Port,
}

impl Entry<'_> {
    fn has(self, option: &str) -> bool {
        self.spec
            .labels
            .contains_key(&port_label(self.port, option))
    }

    fn number(self) -> Option<u16> {
        self.port.published_port.try_into().ok()
    }

    fn names_address(self) -> bool {
        bindings(&self.spec.labels, self.port).is_chosen(self.number())
    }

    fn names_all_of_ipv6(self) -> bool {
        bindings(&self.spec.labels, self.port).names_all_of_ipv6(self.number())
    }

    fn is_everywhere(self) -> bool {
        addresses(&self.spec.labels, self.port).contains(&None)
    }

    fn names_public_address(self) -> bool {
        let mut all = addresses(&self.spec.labels, self.port).into_iter();
        self.names_address() && all.any(|address| address.is_none_or(is_public))
    }

    /// Whether everybody reaches it, although nobody has said so.
    fn is_open_by_default(self) -> bool {
        !self.names_address() && !self.has(ALLOW) && !self.has(DEFAULT_ALLOW)
    }

    /// Whether it translates IPv6 clients as every port once did, and not by the file's word.
    fn translates_by_default(self) -> bool {
        self.is_everywhere() && !self.has(TRANSLATE_IPV6) && !self.names_all_of_ipv6()
    }

    /// How `ports` has it with an address.
    fn at(self, address: &str) -> String {
        let published = match self.port.published_port {
            0 => String::new(),
            number => number.to_string(),
        };
        let protocol = match self.port.protocol.as_str() {
            "" | "tcp" => String::new(),
            other => format!("/{other}"),
        };
        format!("{address}:{published}:{}{protocol}", self.port.target_port)
    }
}

impl Exposure<'_> {
    /// Gives the ports of a project's stack their defaults.
    pub fn apply(&self, project: &Project, stack: &mut Stack) -> Findings {
        let mut all = Findings::default();
        for service in &mut stack.services {
            let Findings { notices, refusals } = self.apply_to(&mut service.spec);
            let key = project.name_of(&service.name);
            let place = |line: &String| format!("services.{key}.ports: {line}");
            all.notices.extend(notices.iter().map(place));
            all.refusals.extend(refusals.iter().map(place));
        }
        all
    }

    /// Gives the ports of one service their defaults.
    pub fn apply_to(&self, spec: &mut ServiceSpec) -> Findings {
        let networks = &spec.task_template.networks;
        let is_internal = networks.iter().all(|it| self.internal.contains(&it.target));
        if is_internal && !networks.is_empty() && !spec.endpoint_spec.ports.is_empty() {
            return self.unpublish(spec);
        }
        let (mut findings, mut labels) = (Findings::default(), Vec::new());
        // Options belong to a target port, which may be published several times.
        let mut by_target = BTreeMap::<_, Vec<_>>::new();
        for entry in entries(spec) {
            let target = (entry.port.target_port, &entry.port.protocol);
            by_target.entry(target).or_default().push(entry);
        }
        for group in by_target.values() {
            let label = |option| port_label(group[0].port, option);
            if self.needs_allowlist(group, &mut findings) {
                labels.push((label(DEFAULT_ALLOW), PRIVATE.to_owned()));
            }
            if self.is_untranslated(group) {
                labels.push((label(TRANSLATE_IPV6), false.to_string()));
            }
        }
        spec.labels.extend(labels);
        findings
    }

    /// The same port in the cluster. A fixed one may pass to another service.
    fn earlier(&self, entry: Entry<'_>) -> Vec<Entry<'_>> {
        let new = entry.port;
        let deployed = self.deployed.iter().flat_map(|spec| entries(spec));
        let same = deployed.filter(|old| {
            let is_own =
                old.spec.name == entry.spec.name && old.port.target_port == new.target_port;
            (old.port.published_port, &old.port.protocol) == (new.published_port, &new.protocol)
                && (new.published_port != 0 || is_own)
        });
        same.collect()
    }

    /// Docker publishes no port of a container that has only internal networks.
    fn unpublish(&self, spec: &mut ServiceSpec) -> Findings {
        let mut findings = Findings::default();
        let is_open = entries(spec).any(|entry| {
            let mut earlier = self.earlier(entry).into_iter();
            earlier.any(|old| old.spec.name == entry.spec.name)
        });
        if is_open {
            let refusal = "they are open now, but the service has only internal networks, which \
                           publish nothing. Add a network that is not internal to keep them, or \
                           remove \"ports\" to close them";
            findings.refusals.push(refusal.to_owned());
            return findings;
        }
        let prefix = format!("{PREFIX}publish.");
        spec.labels.retain(|label, _| !label.starts_with(&prefix));
        spec.endpoint_spec.ports.clear();
        let notice = "nothing is published, because the service has only internal networks";
        findings.notices.push(notice.to_owned());
        findings
    }

    /// Whether a target port is a store's, and gets the private allowlist.
    fn needs_allowlist(&self, group: &[Entry<'_>], findings: &mut Findings) -> bool {
        let mut open = group.to_vec();
        open.retain(|entry| entry.is_open_by_default());
        let Some(&first) = open.first() else {
            return false;
        };
        let earlier = Vec::from_iter(open.iter().flat_map(|entry| self.earlier(*entry)));
        let was_private = earlier.iter().any(|old| old.has(DEFAULT_ALLOW));
        let (name, target) = (&first.spec.name, first.port.target_port);
        let image = &first.spec.task_template.container_spec.image;
        if !was_private && !u16::try_from(target).is_ok_and(|target| is_store(image, target)) {
            return false;
        }
        let (public, local) = (first.at("0.0.0.0"), first.at("127.0.0.1"));
        if earlier.iter().any(|old| old.is_open_by_default()) {
            findings.refusals.push(format!(
                "port {target} of this store is open to every client. Say which you mean: \
                 \"{public}\" keeps it open, \"{local}\" leaves it to the nodes, and \"{}: \
                 {PRIVATE}\" under deploy.labels to the nodes and private networks",
                port_label(first.port, ALLOW)
            ));
            return false;
        }
        if group.iter().any(|entry| entry.names_public_address()) {
            findings.refusals.push(format!(
                "port {target} of this store is published with a public address and without one. \
                 Give each entry an address, as in \"{local}\""
            ));
        } else if !was_private {
            findings.notices.push(format!(
                "port {target} is closed to the Internet. \"orchctl forward {name} {target}\" \
                 reaches it from here, and \"{public}\" opens it"
            ));
        }
        true
    }

    /// Whether a target port keeps outside IPv6 clients from tasks that have only IPv4.
    fn is_untranslated(&self, group: &[Entry<'_>]) -> bool {
        let mut everywhere = group.to_vec();
        everywhere.retain(|entry| entry.is_everywhere());
        let is_decided = |entry: &Entry<'_>| {
            let mut earlier = self.earlier(*entry).into_iter();
            entry.has(TRANSLATE_IPV6)
                || entry.names_all_of_ipv6()
                || earlier.any(Entry::translates_by_default)
        };
        !everywhere.is_empty() && !everywhere.iter().any(is_decided)
    }
}

fn entries(spec: &ServiceSpec) -> impl Iterator<Item = Entry<'_>> {
    let ports = spec.endpoint_spec.ports.iter();
    ports.map(move |port| Entry { spec, port })
}
