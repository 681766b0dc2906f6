//! The fields and labels of a container that a deployer may set: those that keep the engine's
//! default isolation.
//!
//! Structs are taken apart without `..`, so that the compiler asks about each new field.

use super::stack::Stack;
use super::{Verdict, needs_grant, needs_operator, refuse_if};
use crate::control::ControlError;
use crate::objects::mount::{Mount, MountSource};
use crate::objects::options::Parsed;
use crate::objects::options::RESERVED;
use crate::objects::options::container::{
    API_ROLE, DEVICES, ENGINE_SOCKET, GPUS, PRIVILEGED, SECURITY_OPT,
};
use crate::objects::options::files::{FILES, FILES_MODE, FILES_SYNC};
use crate::objects::options::http::PROXY;
use crate::objects::task::{AppArmor, ContainerSpec, Seccomp, SelinuxContext, Ulimit};
use crate::objects::{ContainerOptions, FileKind, FileMount, ImageRef};

/// The capabilities that the engine gives every container. Adding one only undoes a `cap_drop`.
const DEFAULT_CAPABILITIES: &str = "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD \
    NET_BIND_SERVICE NET_RAW SETFCAP SETGID SETPCAP SETUID SYS_CHROOT";
/// Limits that would let a process run before the host's own.
const PRIORITY_LIMITS: [&str; 2] = ["rtprio", "nice"];
/// The options of volumes, and what `orchctl compose` notes about them.
const VOLUME_LABELS: [&str; 5] = [
    FILES,
    FILES_MODE,
    FILES_SYNC,
    "orch.compose.directory",
    "orch.compose.anonymous",
];

/// The full name of a container's field.
pub(super) fn field(name: &str) -> String {
    format!("TaskTemplate.ContainerSpec.{name}")
}

/// Fills in the one template whose value a name may begin with.
pub(super) fn expand(text: &str, service: &str) -> String {
    text.replace("{{.Service.Name}}", service)
}

impl Stack<'_> {
    pub(super) fn check_container(&self, service: &str, spec: &ContainerSpec) -> Verdict {
        let ContainerSpec {
            labels,
            mounts,
            files,
            capability_add,
            ulimits,
            seccomp,
            apparmor,
            selinux,
            oom_score_adj,
            // In `check_image`.
            image: _,
            image_digest: _,
            // In `check_networks`, because it is a DNS name.
            hostname: _,
            // The runtime accepts only those of the container's own namespaces.
            sysctls: _,
            command: _,
            args: _,
            env: _,
            dir: _,
            user: _,
            groups: _,
            tty: _,
            open_stdin: _,
            read_only: _,
            init: _,
            stop_signal: _,
            stop_grace_period: _,
            healthcheck: _,
            hosts: _,
            dns: _,
            capability_drop: _,
            no_new_privileges: _,
        } = spec;
        self.check_image(spec)?;
        self.check_labels(&field("Labels"), labels)?;
        check_options(labels)?;
        mounts
            .iter()
            .try_for_each(|mount| self.check_mount(service, mount))?;
        files
            .iter()
            .try_for_each(|file| self.check_file_mount(file))?;
        capability_add
            .iter()
            .try_for_each(|name| check_capability(name))?;
        check_ulimits(ulimits)?;
        let is_changed = !matches!(seccomp, None | Some(Seccomp::Default));
        refuse_if(
            is_changed,
            field("Privileges.Seccomp"),
            "another seccomp profile",
        )?;
        let is_changed = !matches!(apparmor, None | Some(AppArmor::Default));
        refuse_if(
            is_changed,
            field("Privileges.AppArmor"),
            "disabling AppArmor",
        )?;
        let is_changed = *selinux != SelinuxContext::default();
        refuse_if(
            is_changed,
            field("Privileges.SELinuxContext"),
            "another SELinux context",
        )?;
        refuse_if(*oom_score_adj < 0, field("OomScoreAdj"), "a negative value")
    }

    fn check_image(&self, spec: &ContainerSpec) -> Verdict {
        let (image, repository) = (&spec.image, ImageRef::parse(&spec.image).repository);
        // The engine finds any local image by the beginning of its ID, or by orchd's name for it.
        let is_local = image.bytes().all(|byte| byte.is_ascii_hexdigit())
            || image.starts_with("sha256:")
            || repository.starts_with("orchd.internal/");
        refuse_if(is_local, field("Image"), "an image by its local ID")?;
        let pushed = self.deployer.state.pushed_image(&spec.image_ref());
        let mut names = pushed.iter().flat_map(|it| &it.names).peekable();
        if names.peek().is_none() || names.any(|it| self.deployer.check_image_name(it).is_ok()) {
            return Ok(());
        }
        let what = format!("the pushed image {repository} of another stack");
        Err(needs_grant(
            field("Image"),
            &what,
            &format!("--image {repository}"),
        ))
    }

    fn check_mount(&self, service: &str, mount: &Mount) -> Verdict {
        let Mount {
            source,
            target: _,
            read_only: _,
        } = mount;
        match source {
            MountSource::Bind { .. } => Err(needs_operator(field("Mounts"), "a bind mount")),
            MountSource::Tmpfs {
                size_bytes: _,
                mode: _,
                options: _,
            } => Ok(()),
            MountSource::Volume {
                name,
                labels,
                driver,
                options,
                no_copy: _,
                subpath: _,
            } => {
                let is_plain = matches!(driver.as_deref(), None | Some("" | "local"));
                let config = field("Mounts.VolumeOptions.DriverConfig");
                refuse_if(
                    !is_plain || !options.is_empty(),
                    config,
                    "a volume driver or device",
                )?;
                let of_labels = field("Mounts.VolumeOptions.Labels");
                self.check_labels(&of_labels, labels)?;
                for key in labels.keys().filter(|key| key.starts_with(RESERVED)) {
                    let is_known = VOLUME_LABELS.contains(&key.as_str());
                    refuse_if(!is_known, format!("{of_labels}.{key}"), "this label")?;
                }
                let mut names = name.iter().map(|name| expand(name, service));
                names.try_for_each(|name| self.check_volume(&field("Mounts.Source"), &name))
            }
        }
    }

    fn check_file_mount(&self, mount: &FileMount) -> Verdict {
        let FileMount {
            file,
            // Only the id counts: a client can send any name and kind with it.
            source: _,
            kind: _,
            // The node keeps the file in a directory for root only, without setuid.
            target: _,
            uid: _,
            gid: _,
            mode: _,
        } = mount;
        let deployer = self.deployer;
        let foreign = deployer
            .state
            .file(file)
            .filter(|it| !deployer.owns(&it.spec.labels));
        let Some(file) = foreign else {
            return Ok(());
        };
        let (list, granted) = match file.kind {
            FileKind::Secret => ("Secrets", &deployer.grants.secrets),
            FileKind::Config => ("Configs", &deployer.grants.configs),
        };
        // Replaced content is kept as NAME.NUMBER, for rollbacks.
        let former = file.spec.name.rsplit_once('.').filter(|_| file.is_replaced);
        let (kind, name) = (
            file.kind.as_str(),
            former.map_or(&*file.spec.name, |it| it.0),
        );
        match granted.contains(name) {
            true => Ok(()),
            false => Err(needs_grant(
                field(list),
                &format!("the {kind} {name} of another stack"),
                &format!("--{kind} {name}"),
            )),
        }
    }
}

fn check_ulimits(ulimits: &[Ulimit]) -> Verdict {
    for Ulimit { name, .. } in ulimits {
        let is_priority = PRIORITY_LIMITS
            .iter()
            .any(|it| name.eq_ignore_ascii_case(it));
        refuse_if(is_priority, field("Ulimits"), format!("the limit {name}"))?;
    }
    Ok(())
}

fn check_capability(name: &str) -> Verdict {
    let upper = name.to_ascii_uppercase();
    let bare = upper.strip_prefix("CAP_").unwrap_or(&upper);
    let is_default = DEFAULT_CAPABILITIES.split(' ').any(|known| known == bare);
    refuse_if(
        !is_default,
        field("CapabilityAdd"),
        format!("the capability {name}"),
    )
}

fn check_options(labels: &Parsed<ContainerOptions>) -> Verdict {
    let parsed = labels.check();
    let ContainerOptions {
        privileged,
        devices,
        security,
        engine_socket,
        gpus,
        api_role,
        http_proxy,
        shm_size: _,
        attached: _,
        no_network: _,
        only_reports_health: _,
        own_names: _,
        exposed: _,
        // Checked with the service's networks.
        replica_name: _,
    } = parsed.map_err(|error| ControlError::invalid(error.to_string()))?;
    let is_stricter = |option: &String| {
        matches!(
            option.strip_prefix("no-new-privileges"),
            Some("" | "=true" | ":true")
        )
    };
    let mut refused = [
        (*privileged, PRIVILEGED, "a privileged container"),
        (!devices.is_empty(), DEVICES, "a device of the host"),
        (gpus.is_some(), GPUS, "a device of the host"),
        (
            !security.iter().all(is_stricter),
            SECURITY_OPT,
            "this security option",
        ),
        (*engine_socket, ENGINE_SOCKET, "the engine's socket"),
        (api_role.is_some(), API_ROLE, "a socket of the API"),
        (*http_proxy, PROXY, "access to the keys of all certificates"),
    ]
    .into_iter();
    refused.try_for_each(|(is_used, label, what)| {
        refuse_if(is_used, field(&format!("Labels.{label}")), what)
    })
}
