//! Makes images of the real Traefik and the real HAProxy, for `cargo xtask test proxies`.
//!
//! The images have the start commands of the public ones. Debian has no Traefik, so it comes from
//! conda-forge.

use std::fs;
use std::path::Path;

use anyhow::Result;
use xtask_base::cmd::Cmd;
use xtask_base::setup;

use super::full::debian;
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

/// A Node.js application that speaks HTTP, WebSocket and gRPC: see `https/app.js`.
pub const APP: Image = Image {
    name: "app:1",
    file: "app-1-v1.tar",
    command: r#"CMD ["node", "/app.js"]"#,
    fill: app,
};

/// Debian with gunicorn and Flask.
pub const GUNICORN: Image = Image {
    name: "gunicorn:1",
    file: "gunicorn-1-v1.tar",
    command: r#"CMD ["gunicorn"]"#,
    fill: gunicorn,
};

/// Makes the tar files of these images, unless they exist.
pub fn prepare() -> Result<()> {
    setup::proxies()?;
    TRAEFIK.prepare()?;
    APP.prepare()?;
    HAPROXY.prepare()
}

fn app(tree: &Path) -> Result<()> {
    busybox(tree)?;
    fs::write(tree.join("app.js"), include_str!("https/app.js"))?;
    // Debian's build loads some of its built-in modules from here.
    let modules = Path::new("/usr/share/nodejs");
    if modules.exists() {
        let share = tree.join("usr/share");
        fs::create_dir_all(&share)?;
        Cmd::new("cp").arg("-a").args([modules, &share]).ok()?;
    }
    add_programs(tree, &[("node", "node")])
}

fn gunicorn(tree: &Path) -> Result<()> {
    fs::remove_dir_all(tree)?;
    debian::make_with(tree, "gunicorn,python3-flask")?;
    Cmd::new("sh")
        .args(["-c", "rm -rf dev/*"])
        .dir(tree)
        .ok()
        .map(drop)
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
