//! Finds out whether this machine's kernel can encrypt traffic with WireGuard, and with ESP.
//!
//! Each is tried by an `ip` command in a temporary network namespace. The list of loaded modules
//! would not give the answer, because the kernel loads a module at its first use.

use anyhow::{Result, bail};
use orch_lab::lab::host::daemon_path;
use xtask_base::cmd::{Cmd, Output};

use super::paths::Implementation;

/// The WireGuard that orchd uses on this machine: the kernel's module if there is one.
pub fn wireguard() -> Result<Implementation> {
    let added = try_ip("link add wg0 type wireguard")?;
    // These are the two ways in which `ip` reports `EOPNOTSUPP`.
    let unknown = ["Unknown device type", "Operation not supported"];
    if added.success() {
        Ok(Implementation::Module)
    } else if unknown.iter().any(|text| added.stderr.contains(text)) {
        Ok(Implementation::Userspace)
    } else {
        bail!(
            "cannot find out whether the kernel has WireGuard (this needs root): {}",
            added.shown()
        )
    }
}

/// The reason why the kernel cannot encrypt as Docker's overlay does, by ESP with AES-GCM. `None`
/// if it can.
pub fn lack_of_esp() -> Result<Option<String>> {
    let key = "01".repeat(20);
    let added = try_ip(&format!(
        "xfrm state add src 192.0.2.1 dst 192.0.2.2 proto esp spi 256 mode transport \
         aead rfc4106(gcm(aes)) 0x{key} 64"
    ))?;
    let reason = || format!("the kernel has no ESP (`ip xfrm`: {})", added.shown());
    Ok((!added.success()).then(reason))
}

fn try_ip(words: &str) -> Result<Output> {
    let unshare = Cmd::new("unshare").env("PATH", daemon_path());
    unshare.args(["--net", "ip"]).words(words).output()
}
