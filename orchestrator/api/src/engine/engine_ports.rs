//! The TCP addresses that Docker Engine is configured to listen on. It does not start if one of
//! them is taken, and orchd starts before it, so its configuration is the only place to ask.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// The engine's usual port for metrics.
pub const METRICS: u16 = 9323;
/// The engine's usual ports for its API.
pub const API: [u16; 2] = [2375, 2376];

/// Files below `/etc` with options of the engine. Each may have drop-ins in `NAME.d`.
const FILES: [&str; 4] = [
    "docker/daemon.json",
    "default/docker",
    "systemd/system/docker.service",
    "systemd/system/docker.socket",
];

/// The file below `etc` that gives the engine an address which conflicts with `address`.
pub fn reserved_in(etc: &Path, address: SocketAddr) -> Option<PathBuf> {
    let drop_ins = FILES
        .iter()
        .flat_map(|name| fs::read_dir(etc.join(format!("{name}.d"))));
    let drop_ins = drop_ins.flatten().flatten().map(|entry| entry.path());
    let drop_ins = drop_ins.filter(|file| file.extension().is_some_and(|end| end == "conf"));
    let mut files = FILES.iter().map(|name| etc.join(name)).chain(drop_ins);
    files.find(|file| fs::read_to_string(file).is_ok_and(|text| reserves(&text, address)))
}

/// Reads JSON, shell and unit files alike, as a list of words.
fn reserves(text: &str, own: SocketAddr) -> bool {
    let lines = text
        .lines()
        .filter(|line| !line.trim_start().starts_with(['#', ';']));
    let words = lines.flat_map(|line| line.split([' ', '\t', '"', '\'', '=', '\\']));
    let words: Vec<&str> = words.filter(|word| !matches!(*word, "" | ":")).collect();
    words.iter().zip(words.iter().skip(1)).any(|(key, value)| {
        let address = match key.trim_start_matches('-') {
            "metrics-addr" | "ListenStream" => Some(*value),
            _ => value.strip_prefix("tcp://"),
        };
        address.is_some_and(|address| conflicts(address, own))
    })
}

fn conflicts(address: &str, own: SocketAddr) -> bool {
    let (host, port) = address.rsplit_once(':').unwrap_or(("", address));
    let ip: IpAddr = match host.trim_matches(['[', ']']) {
        "localhost" => Ipv4Addr::LOCALHOST.into(),
        host => host.parse().unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
    };
    let overlaps = ip == own.ip() || ip.is_unspecified() || own.ip().is_unspecified();
    overlaps && port.parse() == Ok(own.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_active_options_with_an_overlapping_address_reserve_it() {
        const DROP_IN: &str = "systemd/system/docker.service.d/override.conf";
        let [json, default, _, socket] = FILES;
        for (name, text, is_reserved) in [
            (json, r#"{"metrics-addr":"127.0.0.1:9323"}"#, true),
            (json, r#"{"metrics-addr" : ":9323"}"#, true),
            (json, r#"{"hosts": ["fd://","tcp://[::]:9323"]}"#, true),
            (json, r#"{"metrics-addr": "172.17.0.1:9323"}"#, false),
            (json, r#"{"metrics-addr": "127.0.0.1:19323"}"#, false),
            (default, "DOCKER_OPTS='-H tcp://0.0.0.0:9323'", true),
            (default, "# DOCKER_OPTS='-H tcp://0.0.0.0:9323'", false),
            (socket, "ListenStream=9323", true),
            (
                DROP_IN,
                "ExecStart=dockerd --metrics-addr \\\n localhost:9323",
                true,
            ),
            (&format!("{DROP_IN}.old"), "--metrics-addr=:9323", false),
        ] {
            let etc = tempfile::tempdir().unwrap();
            let file = etc.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(&file, text).unwrap();
            let found = reserved_in(etc.path(), "127.0.0.1:9323".parse().unwrap());
            assert_eq!(found, is_reserved.then_some(file), "{text}");
        }
    }
}
