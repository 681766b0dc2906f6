//! Checks the kernel's build options, in the configuration that it or its package has.

use super::Check;
use crate::system::build_options;

/// Options that must be built in or be a module.
const OPTIONS: [&str; 9] = [
    "CONFIG_BPF_SYSCALL",
    "CONFIG_BPF_JIT",
    "CONFIG_CGROUP_BPF",
    "CONFIG_DEBUG_INFO_BTF",
    "CONFIG_IP_MULTIPLE_TABLES",
    "CONFIG_IPV6_MULTIPLE_TABLES",
    "CONFIG_NET_CLS_ACT",
    "CONFIG_VETH",
    "CONFIG_VXLAN",
];

/// A missing option is only a warning: other checks test the features themselves.
pub(super) fn check(release: &str) -> Check {
    let found = match build_options::text(release) {
        Some(text) => match lacking(&text).as_slice() {
            [] => Ok("all required options are set".to_owned()),
            lacking => Err(format!("{} not set", lacking.join(", "))),
        },
        None => Err(format!(
            "neither /proc/config.gz nor /boot/config-{release} exists"
        )),
    };
    let fix = "if another check fails, use a kernel that is built with these options";
    Check::new("kernel configuration", found, fix).at_most_warning()
}

fn lacking(text: &str) -> Vec<&'static str> {
    let is_set = |option: &&str| {
        let value = text
            .lines()
            .find_map(|line| line.strip_prefix(*option)?.strip_prefix('='));
        matches!(value, Some("y" | "m"))
    };
    OPTIONS
        .into_iter()
        .filter(|option| !is_set(option))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_kernel_build_options_are_named() {
        let text: String = OPTIONS
            .iter()
            .map(|option| format!("{option}=y\n"))
            .collect();
        assert_eq!(lacking(&text), [""; 0]);
        let module = text.replace("CONFIG_VXLAN=y", "CONFIG_VXLAN=m");
        assert_eq!(lacking(&module), [""; 0]);
        let without = text.replace("CONFIG_VXLAN=y", "# CONFIG_VXLAN is not set");
        assert_eq!(lacking(&without), ["CONFIG_VXLAN"]);
    }
}
