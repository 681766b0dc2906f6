//! Settings that Swarm runs without harm and that have no effect here. They are removed from a
//! request with a warning, before [`lossless`](crate::convert::lossless) would refuse them.

use serde_json::Value;

use crate::convert::network::{MTU_OPTION, is_bridge};

/// Removes them from the request for an overlay network, and returns the warnings.
pub fn strip_network(request: &mut Value) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut strip = |entries: Option<&mut Value>, what: &str, keep: fn(&str) -> bool| {
        if let Some(Value::Object(entries)) = entries {
            let ignored = entries.keys().filter(|key| !keep(key));
            warnings.extend(
                ignored.map(|key| format!("{what} \"{key}\" has no effect on an overlay network")),
            );
            entries.retain(|key, _| keep(key));
        }
    };
    strip(request.get_mut("Options"), "option", |key| {
        key == MTU_OPTION || may_mean_encryption(key)
    });
    strip(
        request.pointer_mut("/IPAM/Options"),
        "IPAM option",
        may_mean_encryption,
    );
    warnings
}

/// A misspelled `encrypted` must stay an error: the network would be plain text, and Docker's
/// client does not print warnings about networks.
fn may_mean_encryption(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    ["enc", "cry", "ypt", "secure"]
        .iter()
        .any(|part| key.contains(part))
}

/// Removes them from a service's spec, and returns the warning.
pub fn strip_service(spec: &mut Value) -> Option<String> {
    let mut had_bridge = false;
    for place in ["/TaskTemplate/Networks", "/Networks"] {
        if let Some(Value::Array(networks)) = spec.pointer_mut(place) {
            let before = networks.len();
            networks.retain(|network| !network["Target"].as_str().is_some_and(is_bridge));
            had_bridge |= networks.len() < before;
        }
    }
    let warning = "network bridge is ignored: tasks reach the outside without it; use an \
                   attachable overlay network to connect them to other containers";
    had_bridge.then(|| warning.to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::convert::network::decode;

    #[test]
    fn unused_network_settings_are_warnings_but_misspelled_encryption_is_an_error() {
        let range = json!({"Subnet": "10.0.9.0/24", "AuxiliaryAddresses": {"c": "10.0.9.5"}});
        let mut request = json!({
            "Options": {"a": "", "encrypted": "", MTU_OPTION: "1400"},
            "IPAM": {"Options": {"b": "1"}, "Config": [range]},
        });
        assert_eq!(strip_network(&mut request).len(), 2);
        let spec = decode(&request).unwrap();
        assert_eq!(spec.ipam[0].auxiliary["c"].to_string(), "10.0.9.5");
        assert!(spec.is_encrypted() && spec.mtu.is_some());
        for key in ["Encrypted", "encypted", "ecrypted", "secure"] {
            let mut request = json!({"Options": {key: ""}});
            strip_network(&mut request);
            assert!(decode(&request).is_err(), "{key}");
        }
    }
}
