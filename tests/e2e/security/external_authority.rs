//! Nodes get their certificates from an external authority: a real CFSSL on a machine outside the
//! swarm.

use std::fs;
use std::path::PathBuf;
use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use orch_lab::lab::{self, CLIENT, Daemon, Host, Options, client_address, host};
use orch_lab::story::stage::{SOON, Stage};
use tempfile::TempDir;
use xtask_base::cmd::{Background, Cmd, Output};
use xtask_base::wait;

use crate::cluster::clients;
use crate::security::trust::await_renewed;
use crate::support::group::{await_managers, nodes};
use crate::support::harness::in_lab;

const PORT: u16 = 8888;
/// The configuration of CFSSL: it signs certificates for nodes, which are valid for 90 days as is
/// usual in a swarm, and certificates for other authorities.
const CONFIG: &str = r#"{"signing": {
    "default": {"usages": ["digital signature", "server auth", "client auth"], "expiry": "2160h"},
    "profiles": {"CA": {"usages": ["cert sign"], "expiry": "8760h", "ca_constraint": {"is_ca": true}}}
}}"#;
const CURVE: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 400";

/// CFSSL, which runs on the machine outside the cluster.
struct Authority {
    dir: TempDir,
    running: Option<Background>,
}

impl Authority {
    /// Starts CFSSL. It accepts requests of managers whose certificate comes from the swarm's
    /// current root (`present_root`) or from CFSSL's own root.
    fn start(present_root: &str) -> Result<Self> {
        let mut authority = Self {
            dir: tempfile::tempdir()?,
            running: None,
        };
        let file = |name: &str| authority.file(name);
        let root = Cmd::new("openssl").words("req -x509 -subj /O=Example/CN=outside");
        let root = root.words(CURVE).arg("-keyout").arg(file("ca.key"));
        root.arg("-out").arg(file("ca.crt")).ok()?;
        let tls = Cmd::new("openssl")
            .words("req -x509 -subj /CN=cfssl")
            .words(CURVE);
        let name = format!("subjectAltName=IP:{}", client_address());
        let tls = tls
            .arg("-CA")
            .arg(file("ca.crt"))
            .arg("-CAkey")
            .arg(file("ca.key"));
        let tls = tls.args([
            "-addext",
            &name,
            "-addext",
            "basicConstraints=critical,CA:FALSE",
        ]);
        let tls = tls.arg("-keyout").arg(file("tls.key"));
        tls.arg("-out").arg(file("tls.crt")).ok()?;
        let own_root = fs::read_to_string(file("ca.crt"))?;
        fs::write(file("clients.crt"), format!("{present_root}\n{own_root}"))?;
        fs::write(file("config.json"), CONFIG)?;
        authority.resume()?;
        Ok(authority)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The value of `--external-ca`.
    fn option(&self) -> String {
        let address = client_address();
        format!("protocol=cfssl,url=https://{address}:{PORT}/api/v1/cfssl/sign")
    }

    fn resume(&mut self) -> Result<()> {
        let quiet = r#"exec "$@" 2>/dev/null"#;
        let mut cfssl = host::cmd_in(CLIENT, "sh").args(["-c", quiet, "sh", "cfssl", "serve"]);
        cfssl = cfssl.args(["-address", &client_address(), "-port", &PORT.to_string()]);
        for (flag, name) in [
            ("-ca", "ca.crt"),
            ("-ca-key", "ca.key"),
            ("-tls-cert", "tls.crt"),
            ("-tls-key", "tls.key"),
            ("-mutual-tls-ca", "clients.crt"),
            ("-config", "config.json"),
        ] {
            cfssl = cfssl.arg(flag).arg(self.file(name));
        }
        self.running = Some(cfssl.background()?);
        let address = client_address();
        wait::until("cfssl", SOON, || {
            let greet = host::cmd_in(CLIENT, "openssl").args(["s_client", "-connect"]);
            let greeted = greet.arg(format!("{address}:{PORT}")).output()?;
            ensure!(greeted.success(), "{}", greeted.shown());
            Ok(())
        })
    }

    fn kill(&mut self) {
        self.running = None;
    }
}

fn docker(host: Host, words: &str) -> Cmd {
    lab::docker(host, Daemon::Orchd).words(words).limit(SOON)
}

/// The problem of `node` that the manager `asked` reports. Empty if there is none.
fn trouble(asked: Host, node: Host) -> Result<String> {
    let nodes = nodes(asked)?;
    let named = |found: &&serde_json::Value| found["Description"]["Hostname"] == *node.name();
    let found = nodes.iter().find(named).context("no such node")?;
    Ok(found["Status"]["Message"]
        .as_str()
        .unwrap_or_default()
        .to_owned())
}

/// Replaces the swarm's authority by CFSSL, while clients write. CFSSL is down for a while, just
/// when n3 needs its new certificate. Returns the output of `swarm ca --rotate`.
fn take_over(stage: &Stage, authority: &mut Authority) -> Result<Output> {
    let (manager, late) = (stage.host(1)?, stage.host(3)?);
    late.kill(Daemon::Orchd)?;
    let rotate = lab::orchctl(manager).words("swarm ca --rotate --ca-cert");
    let rotate = rotate.arg(authority.file("ca.crt")).arg("--external-ca");
    let rotate = rotate.arg(authority.option());
    let mut rotated = None;
    clients::during(stage, &[manager], |clients| {
        thread::scope(|scope| {
            let rotating = scope.spawn(|| rotate.output());
            let interrupted = await_renewed(manager, 2)
                .and_then(|()| {
                    authority.kill();
                    lab::start(late, Daemon::Orchd)
                })
                .and_then(|()| {
                    wait::until("the reason", SOON, || {
                        let trouble = trouble(manager, late)?;
                        ensure!(trouble.contains("external CA at https://"), "{trouble:?}");
                        Ok(())
                    })
                })
                .and_then(|()| clients.more(&[manager], 3))
                .and_then(|()| authority.resume());
            rotated = Some(
                rotating
                    .join()
                    .map_err(|_| anyhow!("the thread of the rotation panicked"))??,
            );
            interrupted
        })
    })?;
    rotated.context("the rotation ended")
}

/// Lets `node` leave the swarm, removes it from the list of nodes, and lets it try to join again.
/// Returns the output of that try.
fn join_again(stage: &Stage, manager: Host, node: Host) -> Result<Output> {
    stage.orchctl(node, "swarm leave")?;
    let forget = format!("node rm --force {}", node.name());
    stage.orchctl(manager, &forget)?;
    let token = docker(manager, "swarm join-token -q worker").ok()?;
    let join = format!(
        "swarm join --token {} {}:2377",
        token.trim(),
        manager.address()
    );
    docker(node, &join).output()
}

#[test]
fn external_authority_signs_certificates_and_its_outage_delays_rotation_and_fails_joins()
-> Result<()> {
    in_lab(Options::swarm(3), |stage| {
        let (manager, joining) = (stage.host(1)?, stage.host(2)?);
        let mut authority = Authority::start(&docker(manager, "swarm ca").ok()?)?;
        let rotated = take_over(stage, &mut authority)?;
        let wanted = [
            "waiting for n3: it gets no certificate: the external CA at https://",
            "rotated CA certificates: 3/3 nodes",
            "BEGIN CERTIFICATE",
        ];
        stage.says(
            "the rotation shows which node it waits for, and why",
            &rotated.shown(),
            &wanted,
        )?;
        ensure!(rotated.success(), "{}", rotated.shown());
        let root = fs::read_to_string(authority.file("ca.crt"))?;
        let shown = docker(manager, "swarm ca").ok()?;
        ensure!(shown.trim() == root.trim(), "{shown}");
        ensure!(trouble(manager, stage.host(3)?)?.is_empty());
        // A rotation to the authority that is already in use must succeed, too.
        let again = docker(manager, "swarm ca --rotate --ca-cert").arg(authority.file("ca.crt"));
        again.arg("--external-ca").arg(authority.option()).ok()?;
        let update = docker(manager, "swarm update --external-ca");
        update.arg(authority.option()).ok()?;

        authority.kill();
        let refused = join_again(stage, manager, joining)?.shown();
        stage.says(
            "no host can join while the authority is down",
            &refused,
            &["external CA", "refused"],
        )?;
        authority.resume()?;
        let token = docker(manager, "swarm join-token -q manager").ok()?;
        let join = format!(
            "swarm join --token {} {}:2377",
            token.trim(),
            manager.address()
        );
        docker(joining, &join).ok()?;
        await_managers(stage, manager, &[manager, joining])?;
        stage.orchctl(manager, "node promote n3")?;
        await_managers(stage, manager, &[manager, joining, stage.host(3)?])?;

        // Replaces CFSSL by an authority that belongs to the swarm itself, and so works without
        // CFSSL.
        docker(manager, "swarm ca --rotate").ok()?;
        authority.kill();
        stage.orchctl(manager, "node demote n3")?;
        await_managers(stage, manager, &[manager, joining])?;
        let trusted = wait::until("them", SOON, || {
            let trusted = docker(manager, "node ls --format {{.TLSStatus}}").ok()?;
            ensure!(trusted == "Ready\n".repeat(3), "{trusted}");
            Ok(())
        });
        stage.holds("all nodes trust the swarm's own authority", trusted)
    })
}
