//! Steady traffic of every kind, while services, names, certificates and the proxy change.

use anyhow::Result;
use orch_lab::lab::Options;
use orch_lab::lab::https::Pebble;
use orch_lab::story::stage::Stage;
use xtask_base::wait::secs;

use super::client::Client;
use super::{
    PROXY, all, certify, create, enable, in_lab, orchctl, proxy_serves, replaced, route, serves,
    shows,
};

/// `IFS` keeps the command in one word.
const HEALTHY: &str = "--health-cmd wget${IFS}-qO-${IFS}127.0.0.1:3000 --health-interval 3s \
     --health-start-period 1m --health-start-interval 1s --update-order start-first";

#[test]
fn updates_scaling_canaries_and_renewals_fail_no_request() -> Result<()> {
    in_lab(Options::swarm(2), |stage| {
        let (pebble, address) = (Pebble::start(secs(120))?, stage.host(1)?.address());
        pebble.point("shop.test", &address)?;
        enable(stage, &pebble.flags())?;
        deploy(stage)?;
        let fresh = Client::start("fresh", &address, "shop.test")?;
        let pooled = Client::start("pooled", &address, "shop.test")?;
        let grpc = Client::start("grpc", &address, "grpc.lab.test")?;
        let websocket = Client::start("websocket", &address, "chat.lab.test")?;
        let upload = Client::start("upload", &address, "files.lab.test")?;

        orchctl(stage, "service update -d --env-add APP=updated files")?;
        serves(stage, "files.lab.test", "updated")?;
        let old = stage.running("calls", 1)?;
        orchctl(stage, "service update -d --force calls")?;
        change_tasks(stage, &pooled)?;
        replaced(stage, "calls", &old)?;
        pebble.point("added.test", &address)?;
        route(stage, "shop", "shop.test,added.test")?;
        serves(stage, "added.test", "canary")?;
        stage.holds(
            "the certificate is renewed in time",
            fresh.reach("serial", 2),
        )?;
        let serials = fresh.count("serial")?;
        orchctl(stage, "certificate renew shop.test")?;
        stage.holds("and on request", fresh.reach("serial", serials + 1))?;
        pooled.reach("ok", 10_000)?;
        let ended = [fresh, pooled, grpc, websocket, upload].map(|client| client.end(stage));
        all(ended.into_iter().chain([update_proxy(stage, &address)]))
    })
}

fn deploy(stage: &Stage) -> Result<()> {
    certify(stage, "*.lab.test")?;
    let grpc = "-l orch.http.3001.hosts=grpc.lab.test -l orch.http.3001.protocol=h2c";
    for (service, name, flags) in [
        // Its updates would take too long if the proxy kept a connection to a stopping task.
        ("shop", "shop.test", "-l orch.endpoint.drain=10m"),
        ("calls", "calls.lab.test", grpc),
        ("chat", "chat.lab.test", ""),
        ("files", "files.lab.test", "--stop-grace-period 30m"),
    ] {
        let flags = format!("{HEALTHY} -l orch.http.3000.hosts={name} {flags}");
        create(stage, service, &flags)?;
        serves(stage, name, service)?;
    }
    // The last change must have reached every proxy, and not only the one that has responded.
    for host in stage.cluster.hosts() {
        proxy_serves(stage, *host, "files.lab.test")?;
    }
    Ok(())
}

fn change_tasks(stage: &Stage, pooled: &Client) -> Result<()> {
    orchctl(stage, "service scale -d shop=3")?;
    stage.running("shop", 3)?;
    stage.holds("all replicas get requests", pooled.reach("task", 3))?;
    for order in ["stop-first", "start-first"] {
        let old = stage.running("shop", 3)?;
        let update = format!("service update -d --force --update-order {order} shop");
        orchctl(stage, &update)?;
        replaced(stage, "shop", &old)?;
    }
    orchctl(stage, "service scale -d shop=2")?;
    let old = stage.running("shop", 2)?;
    orchctl(
        stage,
        "service update -q --update-canary 50% --env-add APP=canary shop",
    )?;
    stage.holds("the canary gets requests", pooled.reach("app canary", 1))?;
    orchctl(stage, "service promote -d shop")?;
    replaced(stage, "shop", &old)
}

/// A proxy that stops closes its idle connections, so only new ones are counted.
fn update_proxy(stage: &Stage, address: &str) -> Result<()> {
    let old = stage.running(PROXY, 2)?;
    let client = Client::start("fresh", address, "shop.test")?;
    orchctl(stage, "http enable --arg=--log.level=INFO")?;
    replaced(stage, PROXY, &old)?;
    shows(
        stage,
        "service inspect --pretty orch-http",
        &["--log.level=INFO"],
    )?;
    client.reach("ok", client.count("ok")? + 30)?;
    client.end(stage)
}
