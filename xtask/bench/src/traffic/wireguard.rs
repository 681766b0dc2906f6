//! The baselines of encrypted networks: WireGuard between two plain namespaces on the lab's switch.
//!
//! On a kernel without the module, the baseline and orchd's hosts run the same release build of
//! `orchd-wireguard`. A debug build is so slow that it would hide the cost of everything else. The
//! messages to `orchd-wireguard` are those of `protocol` in its crate. They are
//! written here again, because xtask is built first and must be quick to build.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use orch_lab::lab::host::cmd_in;
use orch_lab::lab::wiring::links;
use orch_lab::lab::{self, DEFAULT_MTU, MAX_NODES};
use serde_json::json;
use xtask_base::cmd::{Background, Cmd};
use xtask_base::wait::{patient, secs};
use xtask_base::{setup, workspace};

use super::fixed_tunnel;
use super::paths::Implementation;

const PROGRAM: &str = "orchd-wireguard";
const DEVICE: &str = "wg0";
const PORT: u16 = 51_820;
/// Size in bytes of the largest packet in the WireGuard tunnel. Over IPv4, WireGuard adds 60 bytes.
const MTU: u16 = DEFAULT_MTU - 60;

/// Shell script that runs a program with the file `$0` as its input, until the script's own input
/// ends. That happens when xtask ends, even if it is killed.
///
/// `setsid` gives the program its own process session, as each host's orchd has, because the kernel
/// may share the processors equally between sessions (sched(7), "The autogroup feature").
const RUN_PROGRAM: &str = r#"setsid setpriv --pdeathsig KILL "$@" <"$0" & exec >&-; read -r line"#;

/// One end of the WireGuard tunnel between two plain namespaces.
#[derive(Debug)]
pub struct End {
    /// Name of the network namespace on the lab's switch, which has this end's device.
    namespace: &'static str,
    /// Name of the network namespace that has the client or the server.
    pub inside: &'static str,
    /// This end's IP address inside the WireGuard tunnel.
    pub address: &'static str,
    /// This end's number on the lab's switch.
    number: u8,
    /// This end's private key, as hexadecimal digits. It and `public_key` are examples from
    /// RFC 7748, section 6.1.
    private_key: &'static str,
    public_key: &'static str,
}

/// The ends of the tunnel between namespaces without a firewall: the client's, then the server's.
pub const BARE: [End; 2] = [CLIENT, SERVER];
/// The ends of a second tunnel, each of which serves a container, see [`fixed_tunnel`].
pub const FIXED: [End; 2] = [
    End {
        namespace: "tunnel3",
        inside: "inside3",
        number: MAX_NODES + 7,
        ..CLIENT
    },
    End {
        namespace: "tunnel4",
        inside: "inside4",
        number: MAX_NODES + 8,
        ..SERVER
    },
];

/// The end of the baseline's WireGuard tunnel at which the benchmark's client runs.
const CLIENT: End = End {
    namespace: "tunnel1",
    inside: "tunnel1",
    address: "10.255.6.1",
    number: MAX_NODES + 5,
    private_key: "77076d0a7318a57d3c16c17251b26645df4c2f87ebc0992ab177fba51db92c2a",
    public_key: "8520f0098930a754748b7ddcb43ef75a0dbf3a0d26381af4eba4a98eaa9b4e6a",
};

/// The end of the baseline's WireGuard tunnel at which the benchmark's server runs.
const SERVER: End = End {
    namespace: "tunnel2",
    inside: "tunnel2",
    address: "10.255.6.2",
    number: MAX_NODES + 6,
    private_key: "5dab087e624a8a4b79e17f8b83800ee66f3bb1292618b6fd1c2f8b27ff88e0eb",
    public_key: "de9edb7d7b7dc1b4d35b61c2ece435373f8343c85b78674dadfc7e146f882b4f",
};

impl End {
    fn endpoint(&self) -> String {
        format!("{}:{PORT}", lab::address(self.number))
    }

    /// The path of the file `NAMESPACE.EXTENSION` for this end of the WireGuard tunnel. The file is
    /// in the lab's folder `RUN`, so it is removed with the lab.
    fn file(&self, extension: &str) -> PathBuf {
        Path::new(lab::RUN).join(format!("{}.{extension}", self.namespace))
    }

    /// Switches the device on, and gives this end's address to the device or to the container.
    fn set_up(&self, fixed_programs: &Path) -> Result<()> {
        ip(self.namespace, &format!("link set {DEVICE} mtu {MTU} up"))?;
        if self.inside == self.namespace {
            let address = format!("address add {}/24 dev {DEVICE}", self.address);
            return ip(self.namespace, &address);
        }
        let host = fixed_tunnel::Host {
            namespace: self.namespace,
            device: DEVICE,
            mtu: MTU,
            container: self.inside,
            address: self.address,
        };
        host.set_up(fixed_programs)
    }
}

fn ip(namespace: &str, words: &str) -> Result<()> {
    cmd_in(namespace, "ip").words(words).ok().map(drop)
}

/// The tunnels' `orchd-wireguard` processes; none with the kernel's module. They end when this
/// value is dropped.
#[derive(Debug)]
pub struct Tunnels {
    _programs: Vec<Background>,
}

/// Makes the namespaces of [`BARE`] and [`FIXED`], and the tunnels between them. `fixed_programs`
/// is the result of [`fixed_tunnel::build`].
pub fn create(implementation: Implementation, fixed_programs: &Path) -> Result<Tunnels> {
    let mut programs = Vec::new();
    let tunnels = [&BARE, &FIXED].into_iter();
    for (end, peer) in tunnels.flat_map(|[client, server]| [(client, server), (server, client)]) {
        links::plug(end.namespace, end.number, DEFAULT_MTU)?;
        match implementation {
            Implementation::Module => add_module_device(end, peer)?,
            Implementation::Userspace => {
                programs.push(start_program(end)?);
                send_peer(end, peer)?;
            }
        }
        end.set_up(fixed_programs)?;
    }
    Ok(Tunnels {
        _programs: programs,
    })
}

/// Starts `orchd-wireguard` for one end of the tunnel, and waits until it has made its device.
fn start_program(end: &End) -> Result<Background> {
    let identity = json!({ "key": bytes(end.private_key)?, "port": PORT });
    fs::write(end.file("json"), format!("{identity}\n"))?;
    let mut program = cmd_in(end.namespace, "sh")
        .args(["-c", RUN_PROGRAM])
        .args([end.file("json"), workspace::binary(PROGRAM)])
        .arg(DEVICE)
        .arg(end.file("sock"))
        .background()?;
    check_answer(&program.line()?.unwrap_or_default())?;
    Ok(program)
}

/// Gives the `orchd-wireguard` of `end` its only peer. The client's first packet begins the
/// handshake.
fn send_peer(end: &End, peer: &End) -> Result<()> {
    let peer = json!({
        "key": bytes(peer.public_key)?, "address": peer.address, "endpoint": peer.endpoint(),
        "is_greeted": false,
    });
    let update = json!({ "mtu": MTU, "peers": [peer] });
    let socket = UnixStream::connect(end.file("sock"));
    let mut socket = socket.with_context(|| format!("cannot connect to {PROGRAM}"))?;
    socket.set_read_timeout(Some(patient(secs(10))))?;
    socket.write_all(format!("{update}\n").as_bytes())?;
    let mut answer = String::new();
    BufReader::new(socket).read_line(&mut answer)?;
    check_answer(&answer)
}

/// Fails unless a line from `orchd-wireguard` reports success.
fn check_answer(line: &str) -> Result<()> {
    let answer = serde_json::from_str::<Result<(), String>>(line);
    let answer = answer.with_context(|| format!("{PROGRAM} answered {line:?}"))?;
    answer.map_err(|reason| anyhow!("{PROGRAM}: {reason}"))
}

/// Makes a device of the kernel's module, with its only peer.
fn add_module_device(end: &End, peer: &End) -> Result<()> {
    let wg = setup::find("wg").context("wg is missing: install the package wireguard-tools")?;
    ip(end.namespace, &format!("link add {DEVICE} type wireguard"))?;
    let settings = format!(
        "[Interface]\nPrivateKey = {}\nListenPort = {PORT}\n\
         [Peer]\nPublicKey = {}\nAllowedIPs = {}/32\nEndpoint = {}\n",
        base64(end.private_key, &end.file("key"))?,
        base64(peer.public_key, &end.file("key"))?,
        peer.address,
        peer.endpoint()
    );
    fs::write(end.file("conf"), settings)?;
    let wg = cmd_in(end.namespace, wg).args(["setconf", DEVICE]);
    wg.arg(end.file("conf")).ok().map(drop)
}

/// Converts a key from hexadecimal digits to Base64, which `wg` reads. The key's bytes are written
/// to `file`, as input for the program `base64`.
fn base64(key: &str, file: &Path) -> Result<String> {
    fs::write(file, bytes(key)?)?;
    Ok(Cmd::new("base64").arg(file).ok()?.trim().to_owned())
}

/// The bytes of a key that is written as hexadecimal digits.
fn bytes(key: &str) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for digits in key.as_bytes().chunks(2) {
        bytes.push(u8::from_str_radix(std::str::from_utf8(digits)?, 16)?);
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wireguard_keys_of_the_benchmarks_client_and_server_have_32_bytes() {
        assert_eq!(bytes("00ff1a").unwrap(), [0, 255, 26]);
        for end in [CLIENT, SERVER] {
            assert_eq!(bytes(end.private_key).unwrap().len(), 32);
            assert_eq!(bytes(end.public_key).unwrap().len(), 32);
        }
    }

    #[test]
    fn refusal_or_silence_of_orchd_wireguard_is_an_error() {
        assert!(check_answer("{\"Ok\":null}\n").is_ok());
        let refused = check_answer("{\"Err\":\"no port\"}").unwrap_err();
        assert_eq!(refused.to_string(), "orchd-wireguard: no port");
        assert!(check_answer("").is_err());
    }
}
