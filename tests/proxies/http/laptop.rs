//! What the guide's pages need that a reader follows from a laptop. Pebble stands in for Let's
//! Encrypt, SFTP on a fourth server for S3, and a small web server for the receivers.

use std::fs;

use anyhow::{Context, Result};
use orch_lab::lab::https::Pebble;
use orch_lab::lab::{self, Kind, Lab, Options, proxies, servers};
use orch_lab::story::stage::Stage;

use crate::page::Page;

/// Four servers that have Docker Engine, but not orchd.
pub fn new_servers() -> Options {
    Options {
        kind: Kind::Full,
        engines_only: true,
        ..Options::daemons(4)
    }
}

/// Runs a scenario with a laptop that can log in to the servers.
pub fn on_servers(options: Options, play: impl FnOnce(&Stage) -> Result<()>) -> Result<()> {
    let lab = Lab::up(options)?;
    lab.on_all(|host| proxies::TRAEFIK.import_into(host))?;
    servers::set_up_laptop(lab.hosts())?;
    lab.on_all(servers::share_key)?;
    let stage = Stage::new(lab.hosts());
    let install = stage.host(4)?.cmd("install")?;
    install
        .args(["-d", "-o", servers::login(), "/backups"])
        .ok()?;
    let played = play(&stage);
    played.and(lab.down())
}

/// Writes the files that a page shows into the laptop's home directory.
pub fn write_files(page: &Page, pebble: &Pebble) -> Result<()> {
    for (name, text) in &page.files {
        let path = servers::home().join(name);
        fs::create_dir_all(path.parent().context("a file is in a directory")?)?;
        fs::write(path, in_lab_terms(text, pebble))?;
    }
    Ok(())
}

/// Replaces the page's login, and its services on the Internet.
pub fn in_lab_terms(text: &str, pebble: &Pebble) -> String {
    let receiver = format!("http://{}:8099", lab::client_address());
    text.replace("--acme-email ops@example.com", &pebble.flags())
        .replace(
            "s3:https://s3.example.com",
            &format!("sftp:root@{}:", lab::address(4)),
        )
        .replace("root@", &format!("{}@", servers::login()))
        .replace("https://ntfy.sh", &receiver)
        .replace("https://hc-ping.com", &receiver)
}
