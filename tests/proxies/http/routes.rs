//! Which service gets a request, who may claim a name, and what the proxy can reach.

use std::fs;

use anyhow::{Context, Result};
use orch_lab::lab::place::{self, Place};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{self, Daemon, Options, https, proxies};
use orch_lab::story::stage::{SOON, Stage, contains, ensure};
use serde_json::Value;
use xtask_base::wait;

use super::{
    NOT_FOUND, OK, PROXY, all, certify, create, in_lab, middlewares, orchctl, proxy_on,
    proxy_serves, responds, responds_at, route, serves,
};

#[test]
fn labels_route_names_to_their_own_services_only() -> Result<()> {
    in_lab(Options::swarm(2), |stage| {
        // n2 can get this image only from the cluster.
        let n1 = stage.host(1)?;
        proxies::TRAEFIK.import_into(n1)?;
        lab::shell(
            n1,
            "docker tag traefik:3 edge:1 && orchctl image push edge:1",
        )
        .ok()?;
        orchctl(stage, "http enable --image edge:1")?;
        stage.running(PROXY, 2)?;
        certify(stage, "*.lab.test")?;
        first_label(stage)?;
        all([
            paths(stage),
            middlewares::check(stage),
            networks(stage),
            unrouted_ports(stage),
            two_stacks(stage),
            sleeping(stage),
            deployer(stage),
            traefik_labels(stage),
            disable(stage),
        ])
    })
}

fn first_label(stage: &Stage) -> Result<()> {
    create(stage, "web", "")?;
    let before = stage.running("web", 1)?;
    route(stage, "web", "web.lab.test")?;
    for host in stage.cluster.hosts() {
        proxy_serves(stage, *host, "web.lab.test")?;
    }
    let after = stage.cluster.tasks("web")?;
    let is_same = ensure(before == after, format!("{after:?}"));
    stage.holds("the label has replaced no task", is_same)?;
    responds(
        stage,
        "http://web.lab.test/a?b",
        &["https://web.lab.test/a?b"],
    )?;
    responds(stage, "https://unknown.lab.test", &[NOT_FOUND]).map(drop)
}

fn paths(stage: &Stage) -> Result<()> {
    create(stage, "api", "--replicas 0")?;
    route(stage, "api", "web.lab.test/api,paths.lab.test/v1.0/Api")?;
    responds(stage, "https://web.lab.test/api", &["HTTP/2 503"])?;
    orchctl(stage, "service scale -d api=1")?;
    for (path, app) in [("api", "api"), ("api/x", "api"), ("apiary", "web")] {
        serves(stage, &format!("web.lab.test/{path}"), app)?;
    }
    serves(stage, "paths.lab.test/v1.0/Api", "api")?;
    responds(stage, "https://paths.lab.test/v1.0/api", &[NOT_FOUND])?;
    orchctl(stage, "service scale -d api=0")?;
    responds(stage, "https://web.lab.test/api", &["HTTP/2 503"]).map(drop)
}

fn sleeping(stage: &Stage) -> Result<()> {
    let labels = "-l orch.sleep.after=1h -l com.docker.stack.namespace=nap";
    create(stage, "nap_web", labels)?;
    stage.running("nap_web", 1)?;
    route(stage, "nap_web", "nap.lab.test")?;
    for host in stage.cluster.hosts() {
        proxy_serves(stage, *host, "nap.lab.test")?;
    }
    wait::until("the proxy to close its idle connections", SOON, || {
        lab::orchctl(stage.host(1)?).words("stack sleep nap").ok()
    })?;
    orch_lab::sleep::await_stopped(stage.cluster.hosts(), "nap")?;
    responds(stage, "https://unknown.lab.test", &[NOT_FOUND])?;
    stage.says(
        "another name wakes nothing",
        &orchctl(stage, "stack ls")?,
        &["asleep"],
    )?;
    let first = https::curl(&stage.host(2)?.address()).words("-m 50 https://nap.lab.test");
    stage.says("the first request wakes", &first.ok()?, &[OK, "nap_web"])
}

fn networks(stage: &Stage) -> Result<()> {
    let kinds = [
        ("encrypted", "--opt encrypted"),
        ("internal", "--internal"),
        ("dual", "--ipv6"),
    ];
    all(kinds.map(|(name, flag)| {
        orchctl(stage, &format!("network create -d overlay {flag} {name}"))?;
        create(stage, name, &format!("--network {name}"))?;
        let site = format!("{name}.lab.test");
        route(stage, name, &site)?;
        let mut hosts = stage.cluster.hosts().iter();
        hosts.try_for_each(|host| proxy_serves(stage, *host, &site))
    }))
}

fn unrouted_ports(stage: &Stage) -> Result<()> {
    let (n1, cluster) = (stage.host(1)?, &stage.cluster);
    let (container, task) = (proxy_on(n1)?, cluster.only("dual")?);
    let pid = place::inspect(n1, &container, "{{.State.Pid}}")?;
    let file = n1.path(&format!("/proc/{pid}/root/run/orch-http/orchd.yml"))?;
    let config: Value = serde_json::from_slice(&fs::read(file)?)?;
    let routed = &config["http"]["services"]["dual-3000"]["loadBalancer"]["servers"][0]["url"];
    let routed = routed.as_str().context("the route has no server")?;
    let (gateway, _) = routed.rsplit_once(':').context("the URL has no port")?;
    let proxy = Place::container(n1, &container)?;
    let member = Place::container(cluster.host_of(&task)?, &task.container)?;
    let reaches = |place: &Place, url: &str| -> Result<bool> {
        let curl = place
            .cmd("curl")?
            .words("-s --noproxy * --connect-timeout 2");
        Ok(curl.arg(url).output()?.success())
    };
    ensure(reaches(&proxy, routed)?, "the proxy lacks its route")?;
    ensure(!reaches(&member, routed)?, "a task can use the route")?;
    for address in [
        cluster.address(&task, "dual")?,
        cluster.vip("dual", "dual")?,
    ] {
        let url = format!("http://{address}:3002");
        ensure(reaches(&member, &url)?, format!("{url} is closed"))?;
        ensure(!reaches(&proxy, &url)?, format!("the proxy reaches {url}"))?;
    }
    let url = format!("{gateway}:3002");
    ensure(!reaches(&proxy, &url)?, format!("the proxy reaches {url}"))?;
    orchctl(
        stage,
        "service update -d --label-rm orch.http.3000.hosts dual",
    )?;
    let closed = wait::until("it", SOON, || ensure(!reaches(&proxy, routed)?, routed));
    stage.holds("the proxy reaches only routed ports", closed)
}

fn two_stacks(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    let project = Project::copy(n1, "tests/proxies/http/shop")?;
    for site in ["red", "blue"] {
        let up = format!("SITE={site} orchctl compose -p {site} up -d");
        let (output, url) = (
            stage.typed(n1, &project, &up)?,
            format!("https://{site}.lab.test"),
        );
        stage.says("`up` prints the URL", &output, &[&url])?;
    }
    for (site, other) in [("red", "blue"), ("blue", "red")] {
        serves(stage, &format!("{site}.lab.test"), &format!("{site}-web"))?;
        let web = stage.cluster.only(&format!("{site}_web"))?;
        stage.inside_until(&web, "wget -qO- db:3000", "db is its own", |output| {
            contains(&output.stdout, &[&format!("{site}-db")])
        })?;
        let foreign = stage.inside(&web, &format!("wget -qO- {other}_web:3000"))?;
        stage.says("the other is unknown", &foreign.shown(), &["bad address"])?;
    }
    Ok(())
}

/// Runs `orchctl` with a token's context, and checks its exit status and its output.
fn as_deployer(stage: &Stage, token: &str, words: &str, refusal: Option<&str>) -> Result<()> {
    let output = lab::orchctl(stage.host(1)?)
        .env_remove("ORCH_HOST")
        .env("DOCKER_CONFIG", https::file("docker"))
        .args(["--context", token])
        .words(words);
    let output = Place::Namespace(lab::CLIENT.to_owned()).within(|| output.output())?;
    ensure(output.success() == refusal.is_none(), output.shown())?;
    let claim = match refusal {
        Some(_) => format!("{token} may not run `{words}`"),
        None => format!("{token} may run `{words}`"),
    };
    stage.says(&claim, &output.shown(), refusal.as_slice())
}

fn create_token(stage: &Stage, name: &str, grants: &str) -> Result<()> {
    let (n1, context) = (stage.host(1)?, https::file(name));
    let create = format!("token create {name} --role deployer --stack red {grants} --context-file");
    lab::orchctl(n1).words(&create).arg(&context).ok()?;
    let docker = lab::docker(n1, Daemon::Engine).env("DOCKER_CONFIG", https::file("docker"));
    docker
        .args(["context", "import", name])
        .arg(context)
        .ok()
        .map(drop)
}

fn deployer(stage: &Stage) -> Result<()> {
    orchctl(stage, "api enable")?;
    create_token(stage, "ci", "--hostname *.lab.test")?;
    for (hosts, refusal) in [
        ("blue.lab.test", Some("is taken")),
        ("blue.lab.test/admin", Some("is taken")),
        ("*.lab.test", Some("is taken")),
        ("other.test", Some("--hostname other.test")),
        ("a.lab.test/`)||Host(`b", Some("orch.http.3000.hosts")),
        ("branch.lab.test", None),
    ] {
        let claim = format!("service update -d --label-add orch.http.3000.hosts={hosts} red_web");
        as_deployer(stage, "ci", &claim, refusal)?;
    }
    as_deployer(stage, "ci", "certificate rm *.lab.test", Some("operator"))?;
    serves(stage, "branch.lab.test", "red-web")?;
    serves(stage, "blue.lab.test", "blue-web")
}

fn traefik_labels(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    let pebble = https::Pebble::start(super::MONTH)?;
    orchctl(stage, "network create -d overlay shared")?;
    let flags = "--network shared -l traefik.enable=true \
         -l traefik.http.services.old.loadbalancer.server.port=3000 \
         -l traefik.http.routers.tls.rule=PathPrefix(`/`) -l traefik.http.routers.tls.tls=true \
         -l traefik.http.routers.tls.priority=4294967295 \
         -l traefik.http.routers.plain.rule=PathPrefix(`/`) \
         -l traefik.http.routers.plain.priority=4294967295";
    create(stage, "greedy", flags)?;
    orchctl(
        stage,
        &format!("http enable --traefik-labels shared {}", pebble.flags()),
    )?;
    let host = stage.cluster.host_of(&stage.running(PROXY, 1)?[0])?;
    stage.holds(
        "only the manager has a proxy",
        ensure(host == n1, host.name()),
    )?;
    serves(stage, "unknown.lab.test", "greedy")?;
    serves(stage, "web.lab.test", "web")?;
    responds(stage, "https://paths.lab.test/other", &[NOT_FOUND])?;
    pebble.point("public.test", &stage.host(2)?.address())?;
    route(stage, "web", "web.lab.test,public.test")?;
    serves(stage, "public.test", "web")?;
    for label in [
        "http.routers.tls.priority=9999999999",
        "tcp.routers.a.rule=HostSNI(`*`)",
    ] {
        let update = format!("service update -d --label-add traefik.{label} greedy");
        stage.says(
            "it is refused",
            &stage.refused(n1, &update)?,
            &["could override"],
        )?;
    }
    create_token(stage, "trusted", "--hostname *.lab.test --traefik-labels")?;
    let update = "service update -d --label-add traefik.enable=false red_web";
    as_deployer(stage, "ci", update, Some("--traefik-labels"))?;
    as_deployer(stage, "trusted", update, None)
}

/// The proxy comes back on an operator's network, which gets IPv6. Routes and certificates stay.
fn disable(stage: &Stage) -> Result<()> {
    orchctl(stage, "http disable")?;
    responds(stage, "https://web.lab.test", &["curl: (7)"])?;
    orchctl(stage, "network create -d overlay orch-http")?;
    orchctl(stage, "http enable --image edge:1 --no-traefik-labels")?;
    stage.running(PROXY, 2)?;
    serves(stage, "web.lab.test", "web")?;
    let (address, client) = (format!("[{}]", lab::address6(2)), lab::client_address6());
    responds_at(stage, &address, "https://web.lab.test", &[OK, &client]).map(drop)
}
