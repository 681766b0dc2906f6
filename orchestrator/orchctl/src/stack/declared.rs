//! The networks, volumes, secrets and configs that files declare.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orch_api_types::{DriverConfig, VolumeOptions};
use orch_stack_file::{Diagnostic, Fields};
use serde_json::{Value, json};

use super::{Project, texts};
use crate::model::asks_for_encryption;
use crate::spec::Spec;

/// The network of services that name none.
pub(super) const DEFAULT: &str = "default";

/// A network that a stack uses.
#[derive(Debug, Clone)]
pub struct Network {
    /// Its name in the cluster.
    pub name: String,
    /// How to create it; `None` if it must already exist.
    pub request: Option<Value>,
    /// Whether the file asks for encryption, also if the network is external.
    pub needs_encryption: bool,
    /// A setting in the file that has no effect.
    pub(super) warning: Option<Diagnostic>,
}

impl Network {
    /// Whether it is `host` or `bridge`, which every host has for itself.
    pub fn is_hosts_own(&self) -> bool {
        matches!(self.name.as_str(), "host" | "bridge")
    }
}

/// A secret or a config that a stack uses.
#[derive(Debug, Clone)]
pub struct StoredFile {
    /// Its name in the cluster.
    pub name: String,
    /// How to create it; `None` if it must already exist.
    pub spec: Option<Value>,
}

/// A volume, as a mount names it.
#[derive(Debug, Clone)]
pub(super) struct Volume {
    pub name: String,
    /// Options of the mount, if the volume has to be created.
    pub options: VolumeOptions,
}

/// Everything that is declared, by its name in the files.
pub(super) struct Declared<'a> {
    pub project: &'a Project<'a>,
    networks: BTreeMap<&'a str, Network>,
    volumes: BTreeMap<&'a str, Volume>,
    secrets: BTreeMap<&'a str, StoredFile>,
    configs: BTreeMap<&'a str, StoredFile>,
    /// The network of services that name none.
    pub default_network: Network,
}

impl<'a> Declared<'a> {
    pub(super) fn read(
        fields: &mut Fields<'a>,
        project: &'a Project<'a>,
    ) -> Result<Self, Diagnostic> {
        let networks = section(fields, "networks", project, network)?;
        let default_network = networks.get(DEFAULT).cloned().unwrap_or_else(|| {
            let name = project.full_name(DEFAULT);
            let labels = project.labels(Vec::new());
            let request = json!({ "Name": name, "Driver": "overlay", "Labels": labels });
            let request = Some(request);
            Network {
                name,
                request,
                needs_encryption: false,
                warning: None,
            }
        });
        Ok(Self {
            project,
            networks,
            volumes: section(fields, "volumes", project, volume)?,
            secrets: section(fields, "secrets", project, stored_file)?,
            configs: section(fields, "configs", project, stored_file)?,
            default_network,
        })
    }

    /// The networks that services are on, by their names in the files.
    pub(super) fn networks(&self, used: &BTreeSet<&String>) -> Vec<Network> {
        let used = used.iter().filter_map(|name| self.network(name));
        used.cloned().collect()
    }

    pub(super) fn secrets(&self, used: &BTreeSet<&String>) -> Vec<StoredFile> {
        kept(&self.secrets, used)
    }

    pub(super) fn configs(&self, used: &BTreeSet<&String>) -> Vec<StoredFile> {
        kept(&self.configs, used)
    }

    pub(super) fn network(&self, name: &str) -> Option<&Network> {
        match name {
            DEFAULT => Some(&self.default_network),
            _ => self.networks.get(name),
        }
    }

    pub(super) fn volume(&self, name: &str) -> Option<&Volume> {
        self.volumes.get(name)
    }

    pub(super) fn secret(&self, name: &str) -> Option<&StoredFile> {
        self.secrets.get(name)
    }

    pub(super) fn config(&self, name: &str) -> Option<&StoredFile> {
        self.configs.get(name)
    }
}

/// All files that the stack creates, as docker does, and external ones that it uses.
fn kept(all: &BTreeMap<&str, StoredFile>, used: &BTreeSet<&String>) -> Vec<StoredFile> {
    let is_used = |name: &str| used.iter().any(|used| *used == name);
    let kept = all
        .iter()
        .filter(|(name, file)| file.spec.is_some() || is_used(name));
    kept.map(|(_, file)| file.clone()).collect()
}

fn section<'a, T>(
    fields: &mut Fields<'a>,
    key: &'static str,
    project: &Project<'_>,
    read: impl Fn(Fields<'a>, Name, &Project<'_>) -> Result<T, Diagnostic>,
) -> Result<BTreeMap<&'a str, T>, Diagnostic> {
    let mut found = BTreeMap::new();
    for (name, mut fields) in fields.named(key)? {
        let full = Name::read(&mut fields, name, project)?;
        found.insert(name, read(fields, full, project)?);
    }
    Ok(found)
}

/// An object's name in the cluster, and whether it already exists.
struct Name {
    full: String,
    external: bool,
}

impl Name {
    fn read(
        fields: &mut Fields<'_>,
        name: &str,
        project: &Project<'_>,
    ) -> Result<Self, Diagnostic> {
        let given = fields.filled("name")?;
        // The older form: `external: {name: NAME}`.
        let old = fields
            .node("external")
            .filter(|node| node.as_map().is_some());
        let external = match old {
            Some(_) => true,
            None => fields.flag("external")?.unwrap_or(false),
        };
        let old = old.and_then(|node| node.get("name")?.as_text());
        let full = match old.or(given) {
            Some(full) => full.to_owned(),
            None if external => name.to_owned(),
            None => project.full_name(name),
        };
        Ok(Self { full, external })
    }
}

fn network(
    mut fields: Fields<'_>,
    name: Name,
    project: &Project<'_>,
) -> Result<Network, Diagnostic> {
    let driver = fields.filled("driver")?;
    let warning = match driver.filter(|_| !name.external) {
        None | Some("overlay") => None,
        // The usual driver on a single host.
        Some("bridge") => {
            let words = "is limited to one host: creating an overlay network instead";
            Some(fields.fault_in("driver", words))
        }
        Some(_) => {
            let words = "must be \"overlay\", the default";
            return Err(fields.fault_in("driver", words));
        }
    };
    let mut request = Spec::default();
    request.set("Name", name.full.as_str());
    request.set("Driver", "overlay");
    request.set("Labels", json!(project.labels(fields.pairs("labels")?)));
    let options = texts(fields.pairs("driver_opts")?);
    request.set("Options", json!(options));
    request.set_some("Attachable", fields.flag("attachable")?);
    request.set_some("Internal", fields.flag("internal")?);
    request.set_some("EnableIPv6", fields.flag("enable_ipv6")?);
    request.set_some("EnableIPv4", fields.flag("enable_ipv4")?);
    if let Some(fields) = fields.fields("ipam")? {
        request.set("IPAM", ipam(fields)?);
    }
    fields.end()?;
    Ok(Network {
        name: name.full,
        request: (!name.external).then_some(request.into_value()),
        needs_encryption: asks_for_encryption(&options),
        warning,
    })
}

fn ipam(mut fields: Fields<'_>) -> Result<Value, Diagnostic> {
    let driver = fields.filled("driver")?.unwrap_or("default");
    let options = texts(fields.pairs("options")?);
    let mut subnets = Vec::new();
    for mut subnet in fields.items("config")? {
        let mut config = Spec::default();
        config.set_some("Subnet", subnet.text("subnet")?);
        config.set_some("IPRange", subnet.text("ip_range")?);
        config.set_some("Gateway", subnet.text("gateway")?);
        let others = texts(subnet.pairs("aux_addresses")?);
        if !others.is_empty() {
            config.set("AuxiliaryAddresses", json!(others));
        }
        subnet.end()?;
        subnets.push(config.into_value());
    }
    fields.end()?;
    Ok(json!({ "Driver": driver, "Options": options, "Config": subnets }))
}

fn volume(mut fields: Fields<'_>, name: Name, project: &Project<'_>) -> Result<Volume, Diagnostic> {
    let options = VolumeOptions {
        labels: project.labels(fields.pairs("labels")?),
        // No name means the engine's own driver.
        driver_config: DriverConfig {
            name: fields.text("driver")?.unwrap_or_default().to_owned(),
            options: texts(fields.pairs("driver_opts")?),
        },
        ..VolumeOptions::default()
    };
    fields.end()?;
    Ok(Volume {
        name: name.full,
        options: match name.external {
            true => VolumeOptions::default(),
            false => options,
        },
    })
}

fn stored_file(
    mut fields: Fields<'_>,
    name: Name,
    project: &Project<'_>,
) -> Result<StoredFile, Diagnostic> {
    let labels = project.labels(fields.pairs("labels")?);
    let template = fields.text("template_driver")?;
    if let Some(key) = fields.skip(&["driver", "driver_opts"]).first() {
        return Err(fields.fault_in(key, "is not supported: the managers store the content"));
    }
    let data = match name.external {
        true => None,
        false => Some(content(&mut fields, project)?),
    };
    fields.skip(&["file", "environment", "content"]);
    fields.end()?;
    let spec = data.map(|data| {
        let mut spec = json!({
            "Name": name.full, "Labels": labels, "Data": STANDARD.encode(data)
        });
        if let Some(driver) = template {
            spec["Templating"] = json!({ "Name": driver });
        }
        spec
    });
    let name = name.full;
    Ok(StoredFile { name, spec })
}

/// The content of a secret or config.
fn content(fields: &mut Fields<'_>, project: &Project<'_>) -> Result<Vec<u8>, Diagnostic> {
    let sources = [
        fields.text("file")?,
        fields.text("environment")?,
        fields.text("content")?,
    ];
    match sources {
        [Some(file), None, None] => {
            let data = (project.read)(Path::new(file)).map_err(crate::input::with_stored_limits);
            data.map_err(|error| {
                fields.fault_in("file", format!("cannot be read: {file}: {error}"))
            })
        }
        [None, Some(variable), None] => {
            let value = (project.variables)(variable);
            let missing = || {
                let words = format!("is {variable}, which is not set");
                fields.fault_in("environment", words)
            };
            Ok(value.ok_or_else(missing)?.into_bytes())
        }
        [None, None, Some(content)] => Ok(content.as_bytes().to_vec()),
        _ => {
            let words = "needs one of \"file\", \"environment\" and \"content\", or \"external: \
                         true\"";
            Err(fields.fault(words))
        }
    }
}
