//! Certificates from each issuer, while leaders, nodes, DNS and the CA fail.

use std::fs;

use anyhow::Result;
use orch_lab::lab::https::{self, Pebble, Step};
use orch_lab::lab::{self, Daemon, Options, host};
use orch_lab::story::stage::{Stage, ensure};

use super::client::Client;
use super::{
    MONTH, OK, PROXY, all, create, enable, in_lab, orchctl, responds, responds_at, route, serves,
    shows,
};

fn floating() -> String {
    lab::address(50)
}

#[test]
fn each_name_gets_one_certificate_that_outlives_leaders_and_nodes() -> Result<()> {
    let options = Options {
        managers: 3,
        ..Options::swarm(3)
    };
    in_lab(options, |stage| {
        let pebble = Pebble::start(MONTH)?;
        lab::on_all(stage.cluster.hosts(), |host| {
            host.end(Daemon::Orchd, "TERM")?;
            pebble.start_with_hook(host)
        })?;
        https::leader(stage.cluster.hosts())?;
        enable(stage, &pebble.flags())?;
        orchctl(stage, &format!("address create {}", floating()))?;
        create(stage, "web", "--mode global")?;
        challenge_everywhere(stage, &pebble)?;
        all([
            kill_leaders(stage, &pebble),
            wrong_dns(stage, &pebble),
            wildcard_by_hook(stage),
            wildcard_from_secret(stage),
            lose_each_node(stage, &pebble),
            lose_the_ca(stage, pebble),
        ])
    })
}

fn has_issued(stage: &Stage, pebble: &Pebble, count: usize) -> Result<()> {
    let issued = pebble.issued()?;
    let claim = format!("the CA has issued {count} certificates");
    stage.holds(&claim, ensure(issued == count, issued.to_string()))
}

fn challenge_everywhere(stage: &Stage, pebble: &Pebble) -> Result<()> {
    let names = ["n1.test", "n2.test", "n3.test", "floating.test"];
    let addresses = [
        lab::address(1),
        lab::address(2),
        lab::address(3),
        floating(),
    ];
    for (name, address) in names.iter().zip(&addresses) {
        pebble.point(name, address)?;
    }
    route(stage, "web", &names.join(","))?;
    let client = format!(r#""x-forwarded-for":"{}""#, lab::client_address());
    for name in names {
        for address in &addresses {
            responds_at(stage, address, &format!("https://{name}"), &[OK, &client])?;
        }
    }
    shows(stage, "http ls", &["floating.test", "web:3000"])?;
    has_issued(stage, pebble, names.len())
}

fn kill_leaders(stage: &Stage, pebble: &Pebble) -> Result<()> {
    for step in [Step::Order, Step::Challenge, Step::Finalize, Step::Download] {
        let (name, before) = (format!("{step:?}.test").to_lowercase(), pebble.issued()?);
        pebble.point(&name, &floating())?;
        pebble.kill_leader_at(step, stage.cluster.hosts(), || route(stage, "web", &name))?;
        serves(stage, &name, "web")?;
        has_issued(stage, pebble, before + 1)?;
    }
    Ok(())
}

fn wrong_dns(stage: &Stage, pebble: &Pebble) -> Result<()> {
    pebble.point("wrong.test", &lab::client_address())?;
    route(stage, "web", "wrong.test,missing.test")?;
    let wrong = format!("DNS returns {} for wrong.test", lab::client_address());
    for words in ["http ls", "why web"] {
        shows(
            stage,
            words,
            &[&wrong, "DNS has no address for missing.test"],
        )?;
    }
    let names = ["wrong.test", "missing.test"];
    for name in names {
        pebble.point(name, &floating())?;
    }
    for name in names {
        serves(stage, name, "web")?;
    }
    let list = orchctl(stage, "http ls")?;
    stage.holds("the errors are gone", ensure(!list.contains("DNS"), list))
}

fn wildcard_by_hook(stage: &Stage) -> Result<()> {
    orchctl(stage, "certificate create *.hook.test --issuer dns")?;
    route(stage, "web", "*.hook.test")?;
    serves(stage, "any.hook.test", "web")?;
    let calls = fs::read_to_string(https::file("dns-hook.log"))?;
    let wanted = "present _acme-challenge.hook.test.\ncleanup _acme-challenge.hook.test.\n";
    stage.says("the hook sets and removes the record", &calls, &[wanted])
}

fn wildcard_from_secret(stage: &Stage) -> Result<()> {
    let file = https::file("bought");
    let update = format!("secret update --data {} bought", file.display());
    let presents = |subject| responds(stage, "-v https://a.bought.test", &[OK, subject]);
    fs::write(&file, https::sign("first", "DNS:*.bought.test")?)?;
    https::trust(&fs::read_to_string(https::file("root.pem"))?)?;
    orchctl(stage, &format!("secret create bought {}", file.display()))?;
    orchctl(stage, "certificate create *.bought.test --secret bought")?;
    route(stage, "web", "a.bought.test")?;
    presents("CN=first")?;
    fs::write(&file, "not a certificate")?;
    orchctl(stage, &update)?;
    shows(stage, "certificate ls", &["is not renewed"])?;
    presents("CN=first")?;
    fs::write(&file, https::sign("second", "DNS:*.bought.test")?)?;
    orchctl(stage, &update)?;
    presents("CN=second").map(drop)
}

/// Each lost node holds the floating IP. The others serve an old name and certify a new one.
fn lose_each_node(stage: &Stage, pebble: &Pebble) -> Result<()> {
    let (address, before) = (floating(), pebble.issued()?);
    route(stage, "web", "floating.test")?;
    for &lost in stage.cluster.hosts() {
        let mut others = stage.cluster.hosts().to_vec();
        others.retain(|host| *host != lost);
        orchctl(
            stage,
            &format!("address move {address} --to {}", lost.name()),
        )?;
        host::set_link(lost, false)?;
        responds_at(stage, &address, "https://floating.test", &[OK])?;
        https::leader(&others)?;
        let (rest, name) = (Stage::new(&others), format!("without-{}.test", lost.name()));
        pebble.point(&name, &address)?;
        route(&rest, "web", &format!("floating.test,{name}"))?;
        responds_at(stage, &address, &format!("https://{name}"), &[OK])?;
        let client = Client::start("fresh", &address, "floating.test")?;
        client.reach("ok", 30)?;
        client.end(stage)?;
        host::set_link(lost, true)?;
        shows(
            &rest,
            "node ls --format {{.Status}}",
            &["Ready\nReady\nReady"],
        )?;
        rest.running(PROXY, 3)?;
        rest.running("web", 3)?;
    }
    // The name whose route was removed for a while has kept its certificate.
    has_issued(stage, pebble, before + 3)
}

/// The CA comes back without the cluster's account.
fn lose_the_ca(stage: &Stage, pebble: Pebble) -> Result<()> {
    drop(pebble);
    orchctl(stage, "certificate renew -d floating.test")?;
    for words in ["http ls", "why web"] {
        shows(
            stage,
            words,
            &["is not renewed", "the request to the CA has failed"],
        )?;
    }
    serves(stage, "floating.test", "web")?;
    fs::remove_file(https::trusted())?;
    let pebble = Pebble::start(MONTH)?;
    pebble.point("floating.test", &floating())?;
    serves(stage, "floating.test", "web")?;
    has_issued(stage, &pebble, 1)
}
