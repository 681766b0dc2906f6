//! Debian's package of Nebula, the VPN of the user guide.

use std::path::Path;

use anyhow::Result;
use xtask_base::cmd::Cmd;
use xtask_base::suite;

use crate::lab::full::debian;
use crate::lab::host::Host;
use crate::lab::images::{Image, add_programs, busybox};

const ROOT: &str = "/var/cache/orchd-lab/nebula";

/// An image with its programs.
pub const NEBULA: Image = Image {
    name: "nebula:1",
    file: "nebula-1-v1.tar",
    command: r#"CMD ["sh"]"#,
    fill: fill_image,
};

fn fill_image(tree: &Path) -> Result<()> {
    prepare()?;
    busybox(tree)?;
    for name in ["nebula", "nebula-cert"] {
        add_programs(tree, &[(&format!("{ROOT}/usr/bin/{name}"), name)])?;
    }
    Ok(())
}

/// Downloads the package, once on each machine.
pub fn prepare() -> Result<()> {
    suite::unpack_once(debian::RELEASE, &["nebula"], Path::new(ROOT))
}

/// Copies its files to a running full host.
pub fn install(host: Host) -> Result<()> {
    prepare()?;
    let copy = Cmd::new("cp").args(["-aT", ROOT]);
    copy.arg(host.path("/.")?).ok().map(drop)
}
