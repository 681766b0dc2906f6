//! Converts a container's security options for the engine.

use orch_core::objects::ContainerOptions;
use orch_core::objects::task::{AppArmor, ContainerSpec, Seccomp};

/// The option with which `docker run` leaves all of `/proc` and `/sys` open. The engine does not
/// know this option, but has fields for it.
const ALL_SYSTEM_PATHS: &str = "systempaths=unconfined";

/// Whether a container may see and write what engines hide or protect in `/proc` and `/sys`.
pub(super) fn has_all_system_paths(options: &ContainerOptions) -> bool {
    options.security.iter().any(|said| said == ALL_SYSTEM_PATHS)
}

/// Whether a capability lets processes make packet rules in their container's network.
pub fn makes_packet_rules(capability: &str) -> bool {
    let name = capability.to_ascii_uppercase();
    matches!(name.trim_start_matches("CAP_"), "NET_ADMIN" | "ALL")
}

/// The security options of a container, in Swarm's order and spelling; those of its labels first.
pub(super) fn security_options(spec: &ContainerSpec, options: &ContainerOptions) -> Vec<String> {
    let selinux = &spec.selinux;
    let labels = [
        ("user", &selinux.user),
        ("role", &selinux.role),
        ("level", &selinux.level),
        ("type", &selinux.kind),
    ];
    let labels = labels
        .into_iter()
        .filter_map(|(name, value)| Some(format!("label={name}:{}", value.as_ref()?)));
    let seccomp = match &spec.seccomp {
        Some(Seccomp::Unconfined) => Some("seccomp=unconfined".to_owned()),
        Some(Seccomp::Custom(profile)) => Some(format!("seccomp={profile}")),
        Some(Seccomp::Default) | None => None,
    };
    let said = |flag: bool, words: &str| flag.then(|| words.to_owned());
    let without_apparmor = spec.apparmor == Some(AppArmor::Disabled);
    let others = options.security.iter();
    let others = others.filter(|option| *option != ALL_SYSTEM_PATHS);
    others
        .cloned()
        .chain(said(selinux.disable, "label=disable"))
        .chain(labels)
        .chain(seccomp)
        .chain(said(without_apparmor, "apparmor=unconfined"))
        .chain(said(spec.no_new_privileges, "no-new-privileges=true"))
        .collect()
}

#[cfg(test)]
mod tests {
    use orch_core::objects::task::SelinuxContext;

    use super::*;

    #[test]
    fn security_options_come_from_fields_and_labels() {
        let said = |spec: &ContainerSpec| {
            let options = spec.labels.check().unwrap();
            security_options(spec, options).join(" ")
        };
        let label = (
            "orch.security-opt".to_owned(),
            "systempaths=unconfined,label=x".to_owned(),
        );
        let mut spec = ContainerSpec {
            labels: [label].into(),
            no_new_privileges: true,
            seccomp: Some(Seccomp::Custom("{}".to_owned())),
            apparmor: Some(AppArmor::Disabled),
            selinux: SelinuxContext {
                disable: false,
                user: Some("u".to_owned()),
                role: Some("r".to_owned()),
                kind: Some("t".to_owned()),
                level: Some("s0:c1".to_owned()),
            },
            ..ContainerSpec::default()
        };
        assert_eq!(
            said(&spec),
            "label=x label=user:u label=role:r label=level:s0:c1 label=type:t seccomp={} \
             apparmor=unconfined no-new-privileges=true"
        );
        spec = ContainerSpec {
            seccomp: Some(Seccomp::Unconfined),
            selinux: SelinuxContext {
                disable: true,
                ..SelinuxContext::default()
            },
            ..ContainerSpec::default()
        };
        assert_eq!(said(&spec), "label=disable seccomp=unconfined");
        spec = ContainerSpec {
            seccomp: Some(Seccomp::Default),
            apparmor: Some(AppArmor::Default),
            ..ContainerSpec::default()
        };
        assert_eq!(said(&spec), "");
    }
}
