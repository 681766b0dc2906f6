//! Ports that others hold, an old image, protected paths, and new keys after a compromise.

use std::fs;

use anyhow::Result;
use orch_lab::lab::https::{self, Pebble};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{self, Options, proxies};
use orch_lab::story::stage::{SOON, Stage, ensure};
use xtask_base::wait;

use super::{MONTH, OK, all, certify, create, enable, in_lab, orchctl, responds, serves, shows};

#[test]
fn proxy_asks_for_ports_reports_its_age_guards_paths_and_replaces_keys() -> Result<()> {
    in_lab(Options::swarm(1), |stage| {
        let pebble = Pebble::start(MONTH)?;
        pebble.point("shop.test", &lab::address(1))?;
        let load = lab::shell(stage.host(1)?, include_str!("old_image.sh"));
        load.env("TAR", proxies::TRAEFIK.tar())
            .limit(3 * SOON)
            .ok()?;
        held_ports(stage)?;
        shows(
            stage,
            "why orch-http",
            &["days ago", "orchctl http enable --image traefik:3"],
        )?;
        enable(stage, &pebble.flags())?;
        let why = orchctl(stage, "why orch-http")?;
        stage.holds(
            "the problem is gone",
            ensure(!why.contains("days ago"), why),
        )?;
        certify(stage, "*.lab.test")?;
        all([guarded_paths(stage), new_keys(stage)])
    })
}

fn held_ports(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    let project = Project::copy(n1, "tests/proxies/http/shop")?;
    let prepare = "docker run -d --name site -p 80:80 -p 8080:80 busybox:1.35 httpd -f
        echo 'services: {db: {image: \"redis:7\", ports: [\"8080:6379\"]}}' >compose.yaml";
    stage.typed(n1, &project, prepare)?;
    let (http, up) = (
        "orchctl http enable --image traefik:old",
        "orchctl compose up -d",
    );
    let on_terminal =
        |answer, command| format!("echo {answer} | script -qec '{command}' /dev/null");
    for (command, port) in [(http, 80), (up, 8080)] {
        let output = stage.typed(
            n1,
            &project,
            &format!("{} || echo refused", on_terminal("n", command)),
        )?;
        let holder = format!("n1: port {port}/tcp is held by container site");
        stage.says("it asks", &output, &[&holder, "[y/N]", "refused"])?;
    }
    let services = orchctl(stage, "service ls -q")?;
    stage.holds(
        "nothing is deployed",
        ensure(services.trim().is_empty(), services),
    )?;
    let output = stage.typed(n1, &project, &format!("! {http}"))?;
    stage.says("a script is refused", &output, &["container site", "--yes"])?;
    stage.typed(n1, &project, &format!("{http} --yes"))?;
    stage.typed(n1, &project, &on_terminal("y", up))?;
    stage.tell("A port that is published already needs no answer.");
    stage.typed(n1, &project, &on_terminal("n", up)).map(drop)
}

/// The examples of the guide.
fn guarded_paths(stage: &Stage) -> Result<()> {
    for definition in [
        "login basicAuth users=ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g= headerField=X-Who",
        r"no-www redirectRegex regex=(?i)^https?://www\.(.*) replacement=https://${1}",
    ] {
        orchctl(stage, &format!("http middleware set {definition}"))?;
    }
    let labels = "-l orch.http.3000.hosts=shop.test,open.lab.test,www.lab.test \
        -l orch.http.3000.open.hosts=open.lab.test/admin,www.lab.test/admin \
        -l orch.http.3000.middlewares=no-www \
        -l orch.http.3000.admin.hosts=shop.test/admin -l orch.http.3000.admin.middlewares=login";
    create(stage, "web", labels)?;
    for (request, wanted) in [
        ("https://shop.test/?next=%2Fa", OK),
        ("https://shop.test/admin/x", "HTTP/2 401"),
        ("https://shop.test/%61dmin", "HTTP/2 401"),
        ("https://shop.test/admin%2Fx", "HTTP/2 400"),
        ("https://shop.test/a/..%2fadmin", "HTTP/2 400"),
        ("https://shop.test/%2Fadmin", "HTTP/2 400"),
        ("https://shop.test/Admin/x", "HTTP/2 400"),
        ("https://shop.test/admin;a/x", "HTTP/2 400"),
        ("https://shop.test/administrator", OK),
        ("https://shop.test/admin/queues/%2F", "HTTP/2 401"),
        ("https://shop.test/a%2Fb", r#""path":"/a%2Fb""#),
        ("https://open.lab.test/a%2Fb", r#""path":"/a%2Fb""#),
        ("https://WWW.lab.test/a", "location: https://lab.test/a"),
    ] {
        responds(stage, request, &[wanted])?;
    }
    let request = "-u ann:password -H X_Who:boss https://shop.test/admin";
    let response = responds(stage, request, &[r#""x-who":"ann""#])?;
    stage.holds(
        "the imitated header is gone",
        ensure(!response.contains("boss"), response),
    )?;
    shows(stage, "why shop.test", &["web:3000"])
}

fn new_keys(stage: &Stage) -> Result<()> {
    let key = |name: &str| {
        let script = format!(
            "openssl s_client -connect {}:443 -servername {name} </dev/null | \
             openssl x509 -noout -pubkey",
            lab::address(1)
        );
        lab::host::cmd_in(lab::CLIENT, "sh")
            .args(["-c", &script])
            .ok()
    };
    let names = ["shop.test", "open.lab.test"];
    let before = names.map(key);
    let rotated = orchctl(stage, "http rotate --acme-account --ca")?;
    stage.says("all are renewed", &rotated, &["shop.test", "*.lab.test"])?;
    for (name, old) in names.into_iter().zip(before) {
        let old = old?;
        let changed = wait::until("it", SOON, || ensure(key(name)? != old, &old));
        stage.holds(&format!("{name} has a new key"), changed)?;
    }
    serves(stage, "shop.test", "web")?;
    responds(stage, "https://open.lab.test", &["curl: ("])?;
    fs::write(https::trusted(), orchctl(stage, "http ca")?)?;
    serves(stage, "open.lab.test", "web")?;
    let log = fs::read_to_string(https::file("pebble.log"))?;
    stage.says(
        "the account is replaced",
        &log,
        &["POST /my-account/", "now 2 accounts"],
    )
}
