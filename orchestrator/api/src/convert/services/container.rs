//! `TaskTemplate.ContainerSpec`: what a container runs and how.

use std::net::IpAddr;
use std::time::Duration;

use orch_api_types::{ContainerSpec, DnsConfig, Healthcheck, Ulimit};
use orch_core::objects::FileKind;
use orch_core::objects::task as model;

use super::{mount, privileges};
use crate::convert::scalar::{nanos, nonempty, nonzero_span};
use crate::convert::{ConvertError, file};

/// The only isolation that Linux has.
const ISOLATION: &str = "default";

pub fn decode(wire: ContainerSpec) -> Result<model::ContainerSpec, ConvertError> {
    let references = [
        (FileKind::Secret, wire.secrets),
        (FileKind::Config, wire.configs),
    ];
    let references = references
        .into_iter()
        .flat_map(|(kind, files)| files.into_iter().map(move |file| (kind, file)));
    let files = references.map(|(kind, wire)| file::decode_reference(kind, wire));
    Ok(model::ContainerSpec {
        image: wire.image,
        image_digest: None,
        labels: wire.labels.into(),
        command: wire.command,
        args: wire.args,
        hostname: nonempty(wire.hostname),
        env: wire.env,
        dir: nonempty(wire.dir),
        user: nonempty(wire.user),
        groups: wire.groups,
        tty: wire.tty,
        open_stdin: wire.open_stdin,
        read_only: wire.read_only,
        init: wire.init,
        stop_signal: nonempty(wire.stop_signal),
        stop_grace_period: wire.stop_grace_period.map(Duration::from_nanos),
        healthcheck: wire.healthcheck.map(decode_healthcheck),
        hosts: wire.hosts,
        dns: decode_dns(wire.dns_config)?,
        mounts: wire
            .mounts
            .into_iter()
            .map(mount::decode)
            .collect::<Result<_, _>>()?,
        files: files.collect::<Result<_, _>>()?,
        sysctls: wire.sysctls,
        capability_add: wire.capability_add,
        capability_drop: wire.capability_drop,
        ulimits: wire
            .ulimits
            .into_iter()
            .map(|u| model::Ulimit {
                name: u.name,
                soft: u.soft,
                hard: u.hard,
            })
            .collect(),
        no_new_privileges: wire.privileges.no_new_privileges,
        seccomp: privileges::decode_seccomp(&wire.privileges.seccomp)?,
        apparmor: privileges::decode_apparmor(&wire.privileges.app_armor)?,
        selinux: privileges::decode_selinux(wire.privileges.selinux_context),
        oom_score_adj: wire.oom_score_adj,
    })
}

pub fn encode(spec: &model::ContainerSpec) -> ContainerSpec {
    ContainerSpec {
        image: spec.image.clone(),
        labels: spec.labels.to_source(),
        command: spec.command.clone(),
        args: spec.args.clone(),
        hostname: spec.hostname.clone().unwrap_or_default(),
        env: spec.env.clone(),
        dir: spec.dir.clone().unwrap_or_default(),
        user: spec.user.clone().unwrap_or_default(),
        groups: spec.groups.clone(),
        init: spec.init,
        stop_signal: spec.stop_signal.clone().unwrap_or_default(),
        tty: spec.tty,
        open_stdin: spec.open_stdin,
        read_only: spec.read_only,
        mounts: spec.mounts.iter().map(mount::encode).collect(),
        secrets: file::encode_references(FileKind::Secret, &spec.files),
        configs: file::encode_references(FileKind::Config, &spec.files),
        stop_grace_period: spec.stop_grace_period.map(nanos),
        healthcheck: spec.healthcheck.as_ref().map(encode_healthcheck),
        hosts: spec.hosts.clone(),
        dns_config: DnsConfig {
            nameservers: spec.dns.nameservers.iter().map(IpAddr::to_string).collect(),
            search: spec.dns.search.clone(),
            options: spec.dns.options.clone(),
        },
        isolation: ISOLATION.to_owned(),
        sysctls: spec.sysctls.clone(),
        capability_add: spec.capability_add.clone(),
        capability_drop: spec.capability_drop.clone(),
        ulimits: spec
            .ulimits
            .iter()
            .map(|u| Ulimit {
                name: u.name.clone(),
                soft: u.soft,
                hard: u.hard,
            })
            .collect(),
        privileges: privileges::encode(spec),
        oom_score_adj: spec.oom_score_adj,
    }
}

fn decode_healthcheck(wire: Healthcheck) -> model::Healthcheck {
    model::Healthcheck {
        test: wire.test,
        interval: nonzero_span(wire.interval),
        timeout: nonzero_span(wire.timeout),
        retries: wire.retries,
        start_period: nonzero_span(wire.start_period),
        start_interval: nonzero_span(wire.start_interval),
    }
}

fn encode_healthcheck(check: &model::Healthcheck) -> Healthcheck {
    Healthcheck {
        test: check.test.clone(),
        interval: check.interval.map_or(0, nanos),
        timeout: check.timeout.map_or(0, nanos),
        start_period: check.start_period.map_or(0, nanos),
        start_interval: check.start_interval.map_or(0, nanos),
        retries: check.retries,
    }
}

fn decode_dns(wire: DnsConfig) -> Result<model::DnsConfig, ConvertError> {
    let address = |text: String| {
        text.parse().map_err(|_| {
            ConvertError::invalid("Nameservers", format!("\"{text}\" is not an IP address"))
        })
    };
    Ok(model::DnsConfig {
        nameservers: wire
            .nameservers
            .into_iter()
            .map(address)
            .collect::<Result<_, _>>()?,
        search: wire.search,
        options: wire.options,
    })
}
