//! `orchctl node add` takes rented servers as they come, and the commands that it suggests work.

use anyhow::{Context as _, Result, ensure};
use orch_lab::lab::environment::{Firewall, IPTABLES_FILE};
use orch_lab::lab::wiring::clouds::{VPC_NEIGHBORS, reserved_address};
use orch_lab::lab::{Nat, Options, PRIVATE_ADDRESS, servers};
use orch_lab::story::stage::Stage;

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const FAULTS: &[Fault] = &[
    Fault::DisturbedUnderlay,
    Fault::EncryptionChange,
    Fault::LostAddress,
    Fault::MembershipChange,
];
const ADD_ALL: &str = "orchctl node add ubuntu@n1 ubuntu@n2 ubuntu@n3";
const SITE: &str = "mkdir /srv/blog; cd /srv/blog
    echo 'services: {web: {image: busybox:1.35, command: httpd -f -h /etc, hostname: old-site,
        init: true, ports: [80:80]}}' >compose.yaml
    docker compose up -d";
/// Returns when the lock is held.
const LOCK_APT: &str = "systemd-run --unit=first-boot -p Type=notify -p NotifyAccess=all \
    python3 -c 'import fcntl, os, signal; file = open(\"/var/lib/apt/lists/lock\", \"w\"); \
    fcntl.lockf(file, fcntl.LOCK_EX); os.system(\"systemd-notify --ready\"); signal.pause()'";
/// Releases the lock as soon as `node add` waits for it.
const ADD_WHILE_LOCKED: &str = r#"orchctl node add --yes --encrypt-networks=false ubuntu@n2 2>&1 |
while read -r line; do
    echo "$line"
    case $line in *"locked apt"*) ssh -n ubuntu@n2 sudo systemctl stop first-boot ;; esac
done"#;
/// Two aliases with one address, as behind the bastions of staging and production.
const BASTIONS: &str = r"for host in n1 n2; do
        printf 'Host via-%s\nHostName 127.0.0.1\nHostKeyAlias %s\n' $host $host
        echo ProxyCommand ssh -W %h:%p ubuntu@$host
    done >>.ssh/config
    for host in n1 n2; do orchctl -H ssh://ubuntu@via-$host info -f 'reached {{.Name}}'; done";

fn as_root(stage: &Stage, number: usize, script: &str) -> Result<()> {
    stage
        .host(number)?
        .cmd("sh")?
        .args(["-ec", script])
        .ok()
        .map(drop)
}

/// The first quoted command after `marker`.
fn hint<'a>(text: &'a str, marker: &str) -> Result<&'a str> {
    let quoted = text
        .split_once(marker)
        .and_then(|(_, rest)| rest.split(['`', '"']).nth(1));
    quoted.with_context(|| format!("no command after {marker:?} in: {text}"))
}

/// Runs a command on a terminal, and agrees to two questions.
fn on_terminal(command: &str) -> String {
    format!(r"printf 'y\ny\n' | script -qec '{command}' /dev/null")
}

#[test]
fn server_with_a_site_grows_to_three_in_plain_text_and_is_then_encrypted() -> Result<()> {
    in_lab_with(Options::rented(3), FAULTS, |stage| {
        servers::set_up_laptop(stage.cluster.hosts())?;
        unsuitable_servers_are_refused(stage)?;
        as_root(stage, 1, SITE)?;
        stage.on_laptop(
            "orchctl node add --yes ubuntu@n1",
            &[
                "Docker Compose runs blog on n1",
                "with encrypted networks",
                "Nodes: 1",
            ],
        )?;
        stage.on_laptop(
            "docker -c orchd node ls; orchctl why",
            &["Leader", "no problems"],
        )?;
        firewalls_are_opened_by_hand(stage)?;
        // From here on, the refusal of plain text comes before the check of the ports.
        stage.on_laptop("orchctl network update --encrypted=false ingress", &[])?;
        let warned = stage.on_laptop(
            &format!("! {ADD_ALL} --yes"),
            &["in plain text", "Nothing was changed"],
        )?;
        new_server_joins_in_plain_text(stage)?;
        stage.on_laptop("orchctl why", &["no problems"])?;
        let grown = stage.on_laptop(
            &on_terminal(ADD_ALL),
            &["Promote n2 and n3?", "Nodes: 3, managers: 3"],
        )?;
        stage.on_laptop(hint(&grown, "To spread them")?, &[])?;
        stage.on_laptop(hint(&warned, "To encrypt it")?, &[])?;
        stage.on_laptop(
            &format!("{ADD_ALL} --encrypt-networks; orchctl why"),
            &["no problems"],
        )?;
        api_port_is_opened_by_hand(stage)?;
        let site = format!(
            "curl -fsS -m 9 http://{}/hostname",
            stage.host(1)?.address()
        );
        stage.on_laptop(&site, &["old-site"]).map(drop)
    })
}

fn unsuitable_servers_are_refused(stage: &Stage) -> Result<()> {
    stage.on_laptop("! orchctl node add root@n1", &["Please login as the user"])?;
    as_root(
        stage,
        2,
        "mkdir -p /snap/bin; ln -s /usr/bin/snap /snap/bin/docker",
    )?;
    as_root(
        stage,
        3,
        "echo 'ubuntu ALL=(ALL) PASSWD: ALL' >/etc/sudoers.d/zz",
    )?;
    stage.on_laptop(
        &format!("! {ADD_ALL} --open-firewall"),
        &["n2: its Docker is a snap", "n3: the user is not root"],
    )?;
    as_root(
        stage,
        1,
        "test ! -e /usr/bin/orchd; ! ufw status | grep 2377",
    )?;
    as_root(stage, 2, "rm /snap/bin/docker")?;
    as_root(stage, 3, "rm /etc/sudoers.d/zz")
}

fn firewalls_are_opened_by_hand(stage: &Stage) -> Result<()> {
    as_root(
        stage,
        3,
        "ufw disable; systemctl start firewalld; systemctl restart docker",
    )?;
    let rejected = format!("cannot reach TCP port 2377 of {}", stage.host(3)?.address());
    let refusal = stage.on_laptop(
        &format!("! {ADD_ALL} --manager"),
        &[&rejected, "n3 has firewalld", "Nothing was changed"],
    )?;
    (1..=3)
        .try_for_each(|number| as_root(stage, number, hint(&refusal, &format!("n{number} has"))?))
}

fn new_server_joins_in_plain_text(stage: &Stage) -> Result<()> {
    servers::empty(stage.host(2)?)?;
    as_root(stage, 2, "rm -f /etc/docker/daemon.json")?;
    as_root(stage, 2, LOCK_APT)?;
    stage.on_laptop(ADD_WHILE_LOCKED, &["locked apt", "Nodes: 2"])?;
    let rotates = "tar -c /etc/hostname | docker import - tiny; docker create --name tiny tiny x
        docker inspect -f '{{.HostConfig.LogConfig}}' tiny | grep max-size:10m";
    as_root(stage, 2, rotates)
}

fn api_port_is_opened_by_hand(stage: &Stage) -> Result<()> {
    let warning = stage.on_laptop("orchctl api enable", &["cannot reach"])?;
    for (number, marker) in [(1, "each manager"), (2, "each manager"), (3, "` or")] {
        as_root(stage, number, hint(&warning, marker)?)?;
    }
    ensure!(
        !stage
            .on_laptop("orchctl api enable", &[])?
            .contains("Warning")
    );
    Ok(())
}

#[test]
fn server_behind_nat_serves_ci_and_encrypts_with_one_of_another_provider() -> Result<()> {
    in_lab_with(
        Options::rented(2).behind_nat(1, Nat::NoHairpin),
        FAULTS,
        |stage| {
            servers::set_up_laptop(stage.cluster.hosts())?;
            let public = stage.host(1)?.address();
            stage.on_laptop(
                "orchctl node add --open-firewall ubuntu@n1; orchctl api enable
             orchctl token create ci --role viewer --context-file ci.context >/dev/null
             docker context import ci ci.context; docker -c ci node ls",
                &[
                    &format!("create the cluster at {PRIVATE_ADDRESS}"),
                    "Leader",
                ],
            )?;
            stage.on_laptop("! orchctl node add ubuntu@n2", &["in plain text"])?;
            let refusal = stage.on_laptop(
                "! orchctl node add --encrypt-networks=false ubuntu@n2",
                &["list it too", "Nothing was changed"],
            )?;
            stage.on_laptop(hint(&refusal, "Encrypt it first")?, &[])?;
            as_root(
                stage,
                1,
                &hint(&refusal, "Then run")?.replace("PUBLIC-ADDRESS", &public),
            )?;
            as_root(stage, 2, "ufw allow 2377/tcp; ufw allow 4789/udp")?;
            // Only the manager sees that the port is closed.
            let stopped = stage.on_laptop("! orchctl node add ubuntu@n2", &[])?;
            as_root(stage, 2, hint(&stopped, "port 2377 is closed")?)?;
            stage.on_laptop(
                "orchctl node add --open-firewall ubuntu@n1 ubuntu@n2",
                &["Nodes: 2"],
            )?;
            stage.on_laptop(BASTIONS, &["reached n1", "reached n2"])?;
            new_clusters_use_public_addresses(stage)
        },
    )
}

fn new_clusters_use_public_addresses(stage: &Stage) -> Result<()> {
    let leave = || {
        [2, 1]
            .into_iter()
            .try_for_each(|number| as_root(stage, number, "orchctl swarm leave --force"))
    };
    let add = "orchctl node add ubuntu@n1 ubuntu@n2 --name";
    leave()?;
    stage.on_laptop(
        &format!("{add} plain --encrypt-networks=false; orchctl why"),
        &["behind NAT", "no problems"],
    )?;
    leave()?;
    stage.on_laptop(&format!("{add} safe"), &["Nodes: 2"])?;
    stage
        .on_laptop("orchctl network ls", &["ENCRYPTED"])
        .map(drop)
}

#[test]
fn servers_at_reserved_ips_advertise_their_own_public_addresses() -> Result<()> {
    let mut options = Options::rented(2);
    options.environment.anchor = true;
    in_lab_with(options, FAULTS, |stage| {
        servers::set_up_laptop(stage.cluster.hosts())?;
        let (n1, n2) = (stage.host(1)?.address(), stage.host(2)?.address());
        let add = "orchctl node add --encrypt-networks --open-firewall ubuntu@n1";
        let created = format!("create the cluster at {n1}, with");
        stage.on_laptop(&format!("{add} --dry-run"), &[&created])?;
        stage.on_laptop(
            &format!("! {add} --advertise-addr {}", reserved_address(1)),
            &[&format!("pass --advertise-addr {n1}")],
        )?;
        let wanted: [&str; 3] = [&created, &format!("join as {n2}"), "Nodes: 2"];
        stage
            .on_laptop(&format!("{add} ubuntu@n2"), &wanted)
            .map(drop)
    })
}

#[test]
fn networks_leave_the_other_subnets_of_a_vpc_alone() -> Result<()> {
    let mut options = Options::swarm(1);
    options.environment.vpc = true;
    in_lab_with(options, &[], |stage| {
        let n1 = stage.host(1)?;
        for (number, neighbor) in VPC_NEIGHBORS.iter().enumerate() {
            stage.orchctl(n1, &format!("network create -d overlay net{number}"))?;
            let create = format!("service create -q --init --network net{number} busybox:1.35");
            stage.orchctl(n1, &format!("{create} sleep 1d"))?;
            let route = n1.cmd("ip")?.args(["route", "get", neighbor]).ok()?;
            ensure!(route.contains("dev eth0"), "{route}");
        }
        let hiding = "network create -d overlay --subnet 10.0.0.0/16 vpc";
        let refusal = orch_lab::lab::orchctl(n1).words(hiding).output()?.shown();
        ensure!(refusal.contains("of node n1"), "{refusal}");
        Ok(())
    })
}

#[test]
fn plain_iptables_rules_are_opened_for_good() -> Result<()> {
    const OWN_CHAIN: &str = "nft 'add table inet own
        add chain inet own guard { type filter hook input priority 0; }
        add rule inet own guard ct state established accept
        add rule inet own guard tcp dport 22 accept
        add rule inet own guard reject'";
    let mut options = Options::rented(2);
    options.environment.firewall = Some(Firewall::Iptables);
    in_lab_with(options, FAULTS, |stage| {
        servers::set_up_laptop(stage.cluster.hosts())?;
        let add = "orchctl node add --encrypt-networks ubuntu@n1 ubuntu@n2";
        let open = format!("{add} --open-firewall");
        let unchanged = "Nothing was changed";
        stage.on_laptop(&format!("! {add}"), &["n1 has iptables", unchanged])?;
        as_root(stage, 2, OWN_CHAIN)?;
        stage.on_laptop(&format!("! {open}"), &["rule inet own guard", unchanged])?;
        as_root(stage, 2, "nft delete table inet own")?;

        stage.on_laptop(&open, &["Nodes: 2"])?;
        // As a boot would, this leaves only the stored rules.
        let reload = format!(
            "iptables -F INPUT; iptables-restore --noflush {IPTABLES_FILE}
             test $(iptables -S INPUT | grep -Ec 'dport (2377|4789|2374) ') = 4"
        );
        as_root(stage, 1, &reload)?;
        let printed = stage.on_laptop("orchctl api enable", &[])?;
        ensure!(!printed.contains("cannot reach"), "{printed}");
        Ok(())
    })
}
