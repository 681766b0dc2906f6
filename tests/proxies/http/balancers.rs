//! The real HAProxy in front of the proxy, in each way that `http enable --balancer` supports.

use std::fs;

use anyhow::Result;
use orch_lab::lab::{self, CLIENT, Options, host, https};
use orch_lab::story::stage::{Stage, contains, ensure};

use super::{OK, create, enable, in_lab, orchctl, responds, responds_at};

/// The only visitor in the allowlist. The balancer's own address is in it too.
const FRIEND: &str = "127.0.0.2";
const STRANGER: &str = "127.0.0.3";
/// The public address that the imitation of Google's balancer appends, and never connects from.
const GOOGLES_ADDRESS: &str = "198.51.100.7";

#[test]
fn allowlists_and_rate_limits_see_the_visitor_behind_a_balancer() -> Result<()> {
    in_lab(Options::swarm(1), |stage| {
        let (balancer, direct) = (lab::client_address(), format!("[{}]", lab::address6(1)));
        let (config, pem) = (https::file("balancer.cfg"), https::file("balancer.both"));
        fs::write(&config, include_str!("balancer.cfg"))?;
        fs::write(&pem, https::sign("balancer", "DNS:shop.test")?)?;
        https::trust(&fs::read_to_string(https::file("root.pem"))?)?;
        let haproxy = host::cmd_in(CLIENT, "haproxy").words("-db -f").arg(config);
        let _haproxy = haproxy
            .env("PEM", pem)
            .env("NODE", lab::address(1))
            .background()?;
        let flags = format!("--balancer {balancer},{GOOGLES_ADDRESS} --balancer-http");
        let refusal = stage.refused(stage.host(1)?, &format!("http enable {flags}"))?;
        stage.says("it needs a protocol", &refusal, &["--balancer-protocol"])?;
        enable(stage, &format!("{flags} --balancer-protocol headers"))?;
        deploy(stage)?;

        sees_visitors(stage, 8001, "once")?;
        sees_visitors(stage, 8002, "once")?;
        sees_visitors(stage, 8006, "google")?;
        sees_visitors(stage, 8008, "azure")?;
        azure_needs_its_rewrite_rule(stage)?;
        let plain = visit(8003, FRIEND, "http://shop.test")?;
        stage.says(
            "plain visitors are redirected",
            &plain,
            &["https://shop.test"],
        )?;
        let forged = format!("-k -H X-Forwarded-For:{FRIEND} -H X-Forwarded-Proto:https");
        for (url, status) in [
            ("https://shop.test/lan", "HTTP/2 403"),
            ("https://shop.test/direct", OK),
            ("http://shop.test", "HTTP/1.1 301"),
            ("http://any/orch-ping", "HTTP/1.1 200"),
            ("https://any/orch-ping", OK),
        ] {
            responds_at(stage, &direct, &format!("{forged} {url}"), &[status])?;
        }
        responds(stage, "-k https://shop.test/lan", &["HTTP/2 403"])?;
        let list = orchctl(stage, "http ls")?;
        stage.holds(
            "no certificate is missed",
            ensure(!list.contains("no certificate"), list),
        )?;

        orchctl(
            stage,
            "http enable --balancer-protocol proxy --arg=--accesslog",
        )?;
        sees_visitors(stage, 8004, "once")?;
        sees_visitors(stage, 8005, "once")?;
        responds_at(stage, &direct, "-m 2 http://shop.test", &["curl: ("])?;
        responds(stage, "http://any/orch-ping", &["HTTP/1.1 200"])?;
        names_risks(stage)
    })
}

fn deploy(stage: &Stage) -> Result<()> {
    let once = "rateLimit average=1 burst=1 period=1h";
    let mut labels = vec!["-l orch.http.3000.hosts=shop.test".to_owned()];
    for (name, definition) in [
        (
            "lan",
            format!("ipAllowList sourceRange={FRIEND},{}", lab::client_address()),
        ),
        (
            "direct",
            format!("ipAllowList sourceRange={}", lab::client_address6()),
        ),
        ("once", once.to_owned()),
        ("google", once.to_owned()),
        ("azure", once.to_owned()),
    ] {
        orchctl(stage, &format!("http middleware set {name} {definition}"))?;
        labels.push(format!("-l orch.http.3000.{name}.hosts=shop.test/{name}"));
        labels.push(format!("-l orch.http.3000.{name}.middlewares={name}"));
    }
    create(stage, "web", &labels.join(" "))?;
    responds(stage, "-k https://shop.test", &[OK]).map(drop)
}

/// Every visitor claims to be [`FRIEND`].
fn visit(port: u16, visitor: &str, url: &str) -> Result<String> {
    host::cmd_in(CLIENT, "curl")
        .words("-sSik --http1.1 --noproxy * -m 30")
        .words(&format!(
            "--interface {visitor} --connect-to ::127.0.0.1:{port}"
        ))
        .words(&format!("-H X-Forwarded-For:{FRIEND} {url}"))
        .ok()
}

/// `limited` is a path whose rate limit no earlier visit has used up.
fn sees_visitors(stage: &Stage, port: u16, limited: &str) -> Result<()> {
    for (visitor, path, wanted) in [
        (FRIEND, "lan", r#""x-forwarded-proto":"https""#),
        (STRANGER, "lan", "HTTP/1.1 403"),
        (STRANGER, "lan%2Fx", "HTTP/1.1 400"),
        (FRIEND, limited, "HTTP/1.1 200"),
        (FRIEND, limited, "HTTP/1.1 429"),
        (STRANGER, limited, "HTTP/1.1 200"),
    ] {
        let response = visit(port, visitor, &format!("https://shop.test/{path}"))?;
        let claim = format!("{visitor} gets {wanted} for /{path} through port {port}");
        stage.holds(&claim, contains(&response, &[wanted]))?;
    }
    Ok(())
}

/// With the visitor's port in the header, an allowlist works, but each connection has its own rate
/// limit. The guide says so.
fn azure_needs_its_rewrite_rule(stage: &Stage) -> Result<()> {
    for (visitor, path, wanted) in [
        (FRIEND, "lan", "HTTP/1.1 200"),
        (STRANGER, "lan", "HTTP/1.1 403"),
        (FRIEND, "azure", "HTTP/1.1 200"),
        (FRIEND, "azure", "HTTP/1.1 200"),
    ] {
        let response = visit(8007, visitor, &format!("https://shop.test/{path}"))?;
        let claim = format!("{visitor} gets {wanted} for /{path} with its port in the header");
        stage.holds(&claim, contains(&response, &[wanted]))?;
    }
    Ok(())
}

fn names_risks(stage: &Stage) -> Result<()> {
    let sso = "http middleware set sso forwardAuth address=http://127.0.0.1:1";
    orchctl(stage, sso)?;
    let words = format!(
        "http enable -d --balancer {}/24 --balancer-protocol headers --arg=",
        lab::address(0)
    );
    let refusal = stage.refused(stage.host(1)?, &words)?;
    stage.says("it refuses", &refusal, &["middleware sso"])?;
    orchctl(stage, &format!("{sso} trustForwardHeader=true"))?;
    let output = lab::orchctl(stage.host(1)?).words(&words).output()?.shown();
    stage.says(
        "it warns",
        &output,
        &["includes the node", "flag --accesslog"],
    )
}
