//! `orchd-standin`: answers Docker Engine for orchd, its network driver.

use std::path::{Path, PathBuf};
use std::{env, io};

use orchd_standin::relay::{Limits, Relay};
use orchd_standin::{hangs, protocol, server, systemd};
use tokio::signal::unix::{SignalKind, signal};

/// The folder in which the engine looks for the sockets of its plugins.
const PLUGIN_DIR: &str = "/run/docker/plugins";

/// The only argument is another folder for the sockets.
#[tokio::main(flavor = "current_thread")]
async fn main() -> io::Result<()> {
    let folder = env::args_os().nth(1).map(PathBuf::from);
    let folder = folder.as_deref().unwrap_or(Path::new(PLUGIN_DIR));
    let relay = || Relay::new(protocol::orchd_socket(folder), Limits::default());
    let mut terminate = signal(SignalKind::terminate())?;
    let stop = async { terminate.recv().await.unwrap_or_default() };
    tokio::spawn(systemd::report_life());
    let log = systemd::log_about_orchd;
    tokio::spawn(hangs::report(relay(), hangs::PATIENCE, log));
    server::serve(folder, relay(), || systemd::notify("READY=1"), stop).await
}
