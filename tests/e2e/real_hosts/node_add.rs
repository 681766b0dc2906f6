//! From a laptop, `orchctl node add` makes a cluster of servers that do not have orchd.

use anyhow::{Result, ensure};
use orch_lab::lab::{Daemon, Kind, Options, host, servers};
use orch_lab::story::stage::{Stage, contains};
use xtask_base::package::{self, Programs, VERSION};

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const ADD: &str = "orchctl node add root@n1 root@n2 root@n3";
/// Moves the laptop's package into a release, and makes a CA and a certificate for its server.
const RELEASE: &str = "mkdir release; mv orchd_*.deb release
    (cd release; sha256sum orchd_*.deb >SHA256SUMS)
    new='openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256'
    $new -subj /CN=CA -keyout ca.key -out ca.pem
    $new -subj /CN=release -keyout server.key -out server.pem -CA ca.pem -CAkey ca.key \
        -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";
/// Serves the release over HTTPS while the command in its arguments runs.
const WITH_RELEASE: &str = r#"
import functools, http.server, os, ssl, subprocess, sys, threading
handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory="release")
server = http.server.HTTPServer(("127.0.0.1", 0), handler)
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("server.pem", "server.key")
server.socket = tls.wrap_socket(server.socket, server_side=True)
threading.Thread(target=server.serve_forever, daemon=True).start()
os.environ["ORCH_RELEASE_URL"] = f"https://127.0.0.1:{server.server_port}"
os.environ["CURL_CA_BUNDLE"] = "ca.pem"
sys.exit(subprocess.call(sys.argv[1:]))
"#;

#[test]
fn empty_servers_become_a_cluster_whose_contexts_survive_a_manager() -> Result<()> {
    let options = Options {
        kind: Kind::Full,
        engines_only: true,
        ..Options::daemons(3)
    };
    let faults = &[
        Fault::DisturbedUnderlay,
        Fault::LostAddress,
        Fault::MembershipChange,
    ];
    in_lab_with(options, faults, |stage| {
        servers::set_up_laptop(stage.cluster.hosts())?;
        servers::empty(stage.host(2)?)?;
        package::client_archive(
            &Programs::built_last(),
            &servers::home().join("client.tar.gz"),
        )?;
        stage.on_laptop("tar -C bin -xzf client.tar.gz orchctl", &[])?;
        refusals_change_nothing(stage)?;
        failed_runs_are_continued(stage)?;
        contexts_survive(stage)
    })
}

#[test]
fn two_servers_become_a_cluster_that_the_laptop_deploys_to() -> Result<()> {
    let options = Options {
        kind: Kind::Full,
        engines_only: true,
        ..Options::daemons(2)
    };
    in_lab_with(options, &[Fault::MembershipChange], |stage| {
        servers::set_up_laptop(stage.cluster.hosts())?;
        stage.on_laptop("orchctl node add root@n1 root@n2", &["Nodes: 2"])?;
        stage.on_laptop(
            "echo docker: $(docker context show), orchctl: $(orchctl context show)",
            &["docker: default, orchctl: orchd"],
        )?;
        let deploy = format!(
            "orchctl service create -q --name web --constraint node.hostname==n2 -p 8080:80 \
               --hostname storefront --update-monitor 1s busybox:1.35 httpd -f -h /etc
             curl -fsS http://{}:8080/hostname",
            stage.host(1)?.address()
        );
        stage.on_laptop(&deploy, &["storefront"]).map(drop)
    })
}

#[test]
fn servers_are_installed_from_a_release_without_a_local_package() -> Result<()> {
    let options = Options {
        kind: Kind::Full,
        engines_only: true,
        ..Options::daemons(2)
    };
    in_lab_with(options, &[Fault::MembershipChange], |stage| {
        servers::set_up_laptop(stage.cluster.hosts())?;
        std::fs::write(servers::home().join("with_release.py"), WITH_RELEASE)?;
        stage.on_laptop(RELEASE, &[])?;
        // A copy, because orchctl would find a package beside the built program.
        stage.on_laptop("cp \"$(command -v orchctl)\" bin/orchctl", &[])?;
        let add = "orchctl node add root@n1 root@n2";
        stage.on_laptop(
            &format!("! {add}"),
            &["no package was found", "ORCH_RELEASE_URL"],
        )?;

        let add = format!("python3 with_release.py {add}");
        stage.on_laptop(
            &format!(
                "sed -i.good 's/^[0-9a-f]*/{:064}/' release/SHA256SUMS; ! {add}",
                0
            ),
            &["is damaged", "Nothing was changed"],
        )?;
        ensure!(!stage.host(1)?.path("/usr/bin/orchd")?.exists());

        stage.on_laptop("mv release/SHA256SUMS.good release/SHA256SUMS", &[])?;
        let printed = stage.on_laptop(&add, &["Nodes: 2"])?;
        ensure!(
            printed.matches("Downloading").count() == 1,
            "two servers of one architecture share a download"
        );
        let local = format!("mv release/orchd_*.deb .; rm release/SHA256SUMS; {add} --upgrade");
        stage
            .on_laptop(&local, &["so orchd_", "Nodes: 2"])
            .map(drop)
    })
}

/// A command that adds (`I`) or deletes (`D`) a rule on n3 that closes a port.
fn firewall(verb: char, protocol: &str, port: u16) -> String {
    format!("ssh root@n3 iptables -{verb} INPUT -p {protocol} --dport {port} -j DROP")
}

fn refusals_change_nothing(stage: &Stage) -> Result<()> {
    let other = format!("orchd_{VERSION}_riscv64.deb");
    stage.on_laptop(
        &format!("touch {other}; ! {ADD} --package {other}"),
        &["root@n3: its architecture is", "is for riscv64"],
    )?;
    stage.on_laptop("! orchctl node add nobody@n1", &["Permission denied"])?;
    stage.on_laptop(&firewall('I', "tcp", 2377), &[])?;
    let closed = format!(
        "root@n1: cannot reach TCP port 2377 of {}",
        stage.host(3)?.address()
    );
    stage.on_laptop(&format!("! {ADD}"), &[&closed])?;
    stage.on_laptop(&firewall('D', "tcp", 2377), &[])?;
    stage.on_laptop(
        &format!("{ADD} --dry-run --advertise-addr eth0"),
        &[
            "a new cluster",
            "n2: install dockerd, docker, rsync, restic",
            "n3: promote",
        ],
    )?;

    stage.on_laptop("orchctl --config other node add root@n3", &["Nodes: 1"])?;
    stage.on_laptop(
        &format!("! {ADD}"),
        &["root@n3: it is a node of another cluster"],
    )?;
    ensure!(!stage.host(1)?.path("/usr/bin/orchd")?.exists());
    stage
        .on_laptop("orchctl --config other swarm leave --force", &[])
        .map(drop)
}

fn failed_runs_are_continued(stage: &Stage) -> Result<()> {
    stage.on_laptop("ssh root@n2 mv /srv/apt /srv/away", &[])?;
    stage.on_laptop(
        &format!("! {ADD}"),
        &["Step 3 failed on n2", "docker.io", "again"],
    )?;
    stage.on_laptop("ssh root@n2 mv /srv/away /srv/apt", &[])?;
    stage.on_laptop(&firewall('I', "udp", 4789), &[])?;
    stage.on_laptop(&format!("! {ADD}"), &["[6/6] n3: promote", "UDP port 4789"])?;
    stage.on_laptop(&firewall('D', "udp", 4789), &[])?;
    let repeated = stage.on_laptop(ADD, &["Nodes: 3, managers: 3"])?;
    ensure!(!repeated.contains("[1/"), "nothing was left to do");
    stage.on_laptop("ssh root@n2 'restic version && command -v rsync'", &[])?;
    let swarm = stage.host(1)?.api(Daemon::Orchd).want("/swarm")?;
    contains(
        &swarm["Spec"]["Labels"].to_string(),
        &[r#"{"orch.volumes":"move","orch.volumes.mounts":"wait"}"#],
    )
}

fn contexts_survive(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    stage.on_laptop(
        "orchctl api enable
         orchctl -H ssh://root@n1 token create ci --role admin --context-file ci.context >/dev/null
         docker context import ci ci.context; docker -c orchd node ls; docker -c ci node ls",
        &[],
    )?;
    let write = |name: &str| {
        let create =
            |context| format!("echo x | orchctl -c {context} config create {name}-{context} -");
        stage.on_laptop(&["orchd", "ci"].map(create).join("\n"), &[])
    };
    n1.signal(Daemon::Orchd, "STOP")?;
    write("hanging")?;
    host::set_link(n1, false)?;
    n1.signal(Daemon::Orchd, "CONT")?;
    write("cut")?;
    // Compose builds on the manager that orchctl has chosen.
    stage.on_laptop(
        r#"mkdir site; cd site; printf 'FROM busybox:1.35\nCMD ["sleep", "999"]' >Dockerfile
           echo 'services: {web: {build: .}}' >compose.yaml
           orchctl compose up -d; orchctl -c ci compose build"#,
        &[],
    )?;
    // The name's first address is the lost manager's.
    let names = stage
        .cluster
        .hosts()
        .iter()
        .map(|host| format!("{} localhost\n", host.address()));
    std::fs::write(
        servers::home().join("hosts"),
        Vec::from_iter(names).concat(),
    )?;
    stage.on_laptop(
        "tar -xf ci.context; export DOCKER_CERT_PATH=tls/docker DOCKER_TLS_VERIFY=1
         unshare --mount sh -c 'mount --bind hosts /etc/hosts &&
             RESOLV_MULTI=on orchctl -H tcp://localhost:2374 config ls'",
        &["cut-ci"],
    )?;

    stage.host(2)?.kill(Daemon::Orchd)?;
    let listed = stage.on_laptop("orchctl -c ci node ls", &["n3"])?;
    ensure!(
        listed.matches("may be old").count() == 1,
        "the warning is printed once"
    );
    Ok(())
}
