//! Makes images of the real Traefik and the real HAProxy, for `cargo xtask test proxies`.
//!
//! The images have the start commands of the public ones. Debian has no Traefik, so it comes from
//! conda-forge.

use std::fs;
use std::path::Path;

use anyhow::Result;
use xtask_base::cmd::Cmd;
use xtask_base::setup;

use super::images::{Image, add_programs, busybox};

/// Traefik from conda-forge.
pub const TRAEFIK: Image = Image {
    name: "traefik:3",
    file: "traefik-3-v1.tar",
    command: r#"ENTRYPOINT ["traefik"]"#,
    fill: traefik,
};

/// Debian's HAProxy, with busybox for health checks.
pub const HAPROXY: Image = Image {
    name: "haproxy:lts",
    file: "haproxy-lts-v1.tar",
    command: r#"CMD ["haproxy", "-W", "-db", "-f", "/usr/local/etc/haproxy/haproxy.cfg"]"#,
    fill: haproxy,
};

/// Makes the tar files of both images, unless they exist.
pub fn prepare() -> Result<()> {
    setup::proxies()?;
    TRAEFIK.prepare()?;
    HAPROXY.prepare()
}

fn traefik(tree: &Path) -> Result<()> {
    let download = tree.join("download");
    setup::from_conda_forge("traefik=3", &download)?;
    // Without its symbols Traefik is a quarter smaller, and engines import it sooner.
    let strip = Cmd::new("strip").arg(download.join("bin/traefik"));
    strip.arg("-o").arg(tree.join("bin/traefik")).ok()?;
    fs::remove_dir_all(download)?;
    // Copies the program `true` only to get its dynamic loader into the image. Traefik needs the
    // loader, but `ldd` does not list it for Traefik.
    add_programs(tree, &[("true", "true")])
}

fn haproxy(tree: &Path) -> Result<()> {
    busybox(tree)?;
    add_programs(tree, &[("haproxy", "haproxy")])
}
