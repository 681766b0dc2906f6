//! What surrounds a cluster that serves HTTPS by host name: a client, a DNS server and a CA.

mod pebble;

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use xtask_base::cmd::Cmd;
use xtask_base::wait::{self, secs};

use super::host::{Daemon, Host, cmd_in};
use super::layout::{CLIENT, STATE};

pub use pebble::{Pebble, Step};

/// The path of a file that thin hosts can read too, and that is removed with the lab.
pub fn file(name: &str) -> PathBuf {
    Path::new(STATE).join(name)
}

/// The file with the CAs that the client trusts.
pub fn trusted() -> PathBuf {
    file("trusted.pem")
}

/// Makes the client trust these CAs too.
pub fn trust(pem: &str) -> Result<()> {
    let mut options = OpenOptions::new();
    let mut roots = options.create(true).append(true).open(trusted())?;
    Ok(writeln!(roots, "{pem}")?)
}

/// curl on the machine `client`. It connects to `address` for every name, and prints headers.
pub fn curl(address: &str) -> Cmd {
    let limit = wait::patient(secs(3)).as_secs();
    cmd_in(CLIENT, "curl")
        .words(&format!("-sSi --noproxy * -m {limit} --cacert"))
        .arg(trusted())
        .args(["--connect-to", &format!("::{address}:")])
}

/// Writes `STEM.pem` and `STEM.key` for a name such as `DNS:shop.test`, and returns both. The CA is
/// `root.pem`.
pub fn sign(stem: &str, name: &str) -> Result<String> {
    let new = |stem: &str| {
        let files = format!("-subj /CN={stem} -keyout {stem}.key -out {stem}.pem");
        Cmd::new("openssl")
            .words("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30")
            .words(&files)
            .dir(STATE)
    };
    if !file("root.pem").exists() {
        new("root").ok()?;
    }
    new(stem)
        .words("-CA root.pem -CAkey root.key -addext basicConstraints=CA:FALSE -addext")
        .arg(format!("subjectAltName={name}"))
        .ok()?;
    let read = |extension| fs::read_to_string(file(stem).with_extension(extension));
    Ok(read("pem")? + &read("key")?)
}

/// Waits until the first of these managers knows a leader, and returns that.
pub fn leader(managers: &[Host]) -> Result<Host> {
    let asked = managers.first().context("there is no manager")?;
    wait::until("a leader", secs(30), || {
        let nodes = asked.api(Daemon::Orchd).want("/nodes")?;
        let mut nodes = nodes.as_array().into_iter().flatten();
        let node = nodes.find(|node| node["ManagerStatus"]["Leader"] == true);
        let name = &node.context("there is none")?["Description"]["Hostname"];
        let host = managers.iter().find(|host| *name == host.name());
        host.copied().with_context(|| format!("it is {name}"))
    })
}
