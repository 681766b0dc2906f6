//! `ContainerSpec.Privileges`: what a container's processes may do.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orch_api_types::{AppArmor, Privileges, Seccomp, SelinuxContext};
use orch_core::objects::task as model;
use serde_json::{Map, Value};

use crate::convert::ConvertError;
use crate::convert::scalar::nonempty;
use crate::convert::words::{self, Words};

const SECCOMP_MODES: &Words<SeccompMode> = &[
    ("default", SeccompMode::Default),
    ("unconfined", SeccompMode::Unconfined),
    ("custom", SeccompMode::Custom),
];
const APPARMOR_MODES: &Words<model::AppArmor> = &[
    ("default", model::AppArmor::Default),
    ("disabled", model::AppArmor::Disabled),
];

#[derive(Clone, Copy, PartialEq)]
enum SeccompMode {
    Default,
    Unconfined,
    Custom,
}

pub fn encode(spec: &model::ContainerSpec) -> Privileges {
    let apparmor = spec.apparmor.map(|mode| words::word(APPARMOR_MODES, mode));
    Privileges {
        selinux_context: encode_selinux(&spec.selinux),
        seccomp: spec
            .seccomp
            .as_ref()
            .map(encode_seccomp)
            .unwrap_or_default(),
        app_armor: AppArmor {
            mode: apparmor.unwrap_or_default().to_owned(),
        },
        no_new_privileges: spec.no_new_privileges,
        ..Privileges::default()
    }
}

pub fn decode_selinux(wire: SelinuxContext) -> model::SelinuxContext {
    model::SelinuxContext {
        disable: wire.disable,
        user: nonempty(wire.user),
        role: nonempty(wire.role),
        kind: nonempty(wire.kind),
        level: nonempty(wire.level),
    }
}

fn encode_selinux(context: &model::SelinuxContext) -> SelinuxContext {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    SelinuxContext {
        disable: context.disable,
        user: text(&context.user),
        role: text(&context.role),
        kind: text(&context.kind),
        level: text(&context.level),
    }
}

pub fn decode_seccomp(wire: &Seccomp) -> Result<Option<model::Seccomp>, ConvertError> {
    let mode = words::parse("Seccomp.Mode", SECCOMP_MODES, &wire.mode)?;
    Ok(match mode {
        None => None,
        Some(SeccompMode::Default) => Some(model::Seccomp::Default),
        Some(SeccompMode::Unconfined) => Some(model::Seccomp::Unconfined),
        Some(SeccompMode::Custom) => Some(model::Seccomp::Custom(profile(&wire.profile)?)),
    })
}

fn encode_seccomp(seccomp: &model::Seccomp) -> Seccomp {
    let (mode, profile) = match seccomp {
        model::Seccomp::Default => (SeccompMode::Default, ""),
        model::Seccomp::Unconfined => (SeccompMode::Unconfined, ""),
        model::Seccomp::Custom(profile) => (SeccompMode::Custom, profile.as_str()),
    };
    Seccomp {
        mode: words::word(SECCOMP_MODES, mode).to_owned(),
        profile: STANDARD.encode(profile),
    }
}

pub fn decode_apparmor(wire: &AppArmor) -> Result<Option<model::AppArmor>, ConvertError> {
    words::parse("AppArmor.Mode", APPARMOR_MODES, &wire.mode)
}

/// Reads a seccomp profile. The engine would report an invalid one only when it starts the
/// container.
fn profile(base64: &str) -> Result<String, ConvertError> {
    let text = STANDARD.decode(base64).ok();
    let text = text.and_then(|bytes| String::from_utf8(bytes).ok());
    let is_profile = |text: &String| serde_json::from_str::<Map<String, Value>>(text).is_ok();
    text.filter(is_profile).ok_or_else(|| {
        let reason = "a custom filter needs its JSON here, in base64";
        ConvertError::invalid("Seccomp.Profile", reason)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::service;
    use super::*;

    /// The container's spec for these privileges, and how they are shown.
    fn taken(privileges: Value) -> Result<(model::ContainerSpec, Value), String> {
        let container = json!({"Image": "redis:7", "Privileges": privileges});
        let posted = json!({"Name": "web", "TaskTemplate": {"ContainerSpec": container}});
        let spec = service::decode(&posted).map_err(|error| error.to_string())?;
        let container = spec.task.container;
        let shown = json!(encode(&container));
        Ok((container, shown))
    }

    #[test]
    fn posted_privileges_are_stored_and_shown() {
        let posted = json!({
            "SELinuxContext":
                {"Disable": false, "User": "u", "Role": "r", "Type": "t", "Level": "l"},
            "Seccomp": {"Mode": "custom", "Profile": STANDARD.encode(r#"{"a": 1}"#)},
            "AppArmor": {"Mode": "disabled"},
            "NoNewPrivileges": true
        });
        let (spec, shown) = taken(posted.clone()).unwrap();
        assert_eq!(shown, posted);
        let profile = r#"{"a": 1}"#.to_owned();
        assert_eq!(spec.seccomp, Some(model::Seccomp::Custom(profile)));
        assert_eq!(spec.apparmor, Some(model::AppArmor::Disabled));
        assert_eq!(spec.selinux.kind.as_deref(), Some("t"));
        let defaults = json!({"Seccomp": {"Mode": "default"}, "AppArmor": {"Mode": "default"},
                              "NoNewPrivileges": false});
        assert_eq!(taken(defaults.clone()).unwrap().1, defaults);
        let nothing = json!({"CredentialSpec": null, "SELinuxContext": {"Disable": false}});
        assert_eq!(taken(nothing).unwrap().1, json!({"NoNewPrivileges": false}));
    }

    #[test]
    fn invalid_seccomp_profile_or_mode_is_refused() {
        for profile in ["", "e", "W10=", "/w=="] {
            let seccomp = json!({"Seccomp": {"Mode": "custom", "Profile": profile}});
            let refused = taken(seccomp).unwrap_err();
            assert!(refused.contains("Seccomp.Profile"), "{profile}: {refused}");
        }
        let left_over = json!({"Seccomp": {"Mode": "unconfined", "Profile": "e30="}});
        assert!(taken(left_over).unwrap_err().contains("Seccomp.Profile"));
        let unknown = taken(json!({"Seccomp": {"Mode": "off"}})).unwrap_err();
        assert!(unknown.contains("default, unconfined, custom"), "{unknown}");
    }
}
