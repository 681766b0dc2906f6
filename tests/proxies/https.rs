//! The package's stack file for Traefik, with a certificate of the test's own authority.

use std::path::Path;

use anyhow::Result;
use orch_lab::lab::{self, CLIENT, host, proxies};
use orch_lab::story::stage::contains;
use xtask_base::cmd::Cmd;
use xtask_base::workspace;

use crate::in_swarm;

const SITE: &str = "shop.example.com";
/// The exit status of curl if no trusted authority has signed the server's certificate.
const UNTRUSTED: &str = "(60)";

#[test]
fn packaged_stack_serves_https_with_the_users_certificate() -> Result<()> {
    in_swarm(1, |stage| {
        let n1 = stage.host(1)?;
        proxies::TRAEFIK.import_into(n1)?;
        let folder = tempfile::tempdir()?;
        let folder = folder.path();
        make_certificates(folder)?;
        let stack = workspace::root().join("packaging/files/usr/share/orchd/traefik.yml");
        // The network has IPv6, and the service listens on IPv4 only.
        let ipv6 = folder.join("ipv6.yml");
        std::fs::write(&ipv6, "networks: {proxy: {enable_ipv6: true}}")?;
        lab::orchctl(n1)
            .env("TLS_CERTIFICATE", folder.join("site.pem"))
            .env("TLS_KEY", folder.join("site.key"))
            .words("stack deploy --detach proxy -c")
            .arg(stack)
            .arg("-c")
            .arg(ipv6)
            .ok()?;
        let shop = format!(
            "service create --detach --name shop --network proxy --label traefik.enable=true \
             --label traefik.http.routers.shop.rule=Host(`{SITE}`) \
             --label traefik.http.services.shop.loadbalancer.server.port=80 \
             busybox:1.35 httpd -f -h /etc -p 0.0.0.0:80"
        );
        stage.orchctl(n1, &shop)?;
        stage.running("proxy_traefik", 1)?;

        let curl = |words: &str| {
            let to_n1 = format!("::{}:", n1.address());
            let curl = host::cmd_in(CLIENT, "curl").dir(folder);
            let curl = curl.words("-sS --max-time 5 --noproxy * --connect-to");
            curl.arg(to_n1).words(words)
        };
        let follow = format!("--cacert authority.pem --include --location http://{SITE}/passwd");
        let answers = [&format!("https://{SITE}/passwd"), "root:x:0:0"];
        let claim = "HTTP leads to HTTPS, where the client verifies the certificate";
        stage.until(
            CLIENT,
            claim,
            || Ok(curl(&follow)),
            |output| contains(&output.shown(), &answers),
        )?;
        let refused = curl(&format!("https://{SITE}/passwd")).output()?.shown();
        let claim = "a client without the authority refuses the certificate";
        stage.says(claim, &refused, &[UNTRUSTED])
    })
}

/// Makes `authority.pem`, and the certificate `site.pem` with its key `site.key`.
fn make_certificates(folder: &Path) -> Result<()> {
    let new = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1";
    let authority = "-subj /CN=authority -keyout authority.key -out authority.pem";
    let site = format!(
        "-subj /CN={SITE} -addext subjectAltName=DNS:{SITE} -addext basicConstraints=CA:FALSE \
         -CA authority.pem -CAkey authority.key -keyout site.key -out site.pem"
    );
    for words in [authority, &site] {
        Cmd::new("openssl")
            .words(new)
            .words(words)
            .dir(folder)
            .ok()?;
    }
    Ok(())
}
