//! HTTPS by host name, with the real Traefik and with Pebble as the CA. The suite `proxies` has the
//! details and the faults.

use anyhow::{Result, ensure};
use orch_lab::lab::https::{self, Pebble};
use orch_lab::lab::{self, CLIENT, proxies};
use orch_lab::story::stage::contains;
use xtask_base::wait::secs;

use crate::support::harness::in_swarm;

#[test]
fn label_gets_a_service_one_certificate_and_a_route_on_every_node() -> Result<()> {
    in_swarm(2, |stage| {
        let (manager, hosts) = (stage.host(1)?, stage.cluster.hosts());
        let pebble = Pebble::start(secs(30 * 86_400))?;
        pebble.point("shop.test", &stage.host(2)?.address())?;
        lab::on_all(hosts, |host| proxies::TRAEFIK.import_into(host))?;
        stage.orchctl(
            manager,
            &format!("http enable --image traefik:3 {}", pebble.flags()),
        )?;
        stage.orchctl(
            manager,
            "service create -d --name shop --hostname storefront -l orch.http.80.hosts=shop.test \
             busybox:1.35 httpd -f -h /etc",
        )?;
        for host in hosts {
            for (request, wanted) in [
                ("https://shop.test/hostname", "storefront"),
                ("http://shop.test/hostname", "https://shop.test/hostname"),
                ("-k https://other.test/hostname", "HTTP/2 404"),
            ] {
                let curl = || Ok(https::curl(&host.address()).words(request));
                let claim = format!("{} responds with {wanted}", host.name());
                stage.until(CLIENT, &claim, curl, |output| {
                    contains(&output.stdout, &[wanted])
                })?;
            }
        }
        let nodes = lab::address(0);
        stage.orchctl(
            manager,
            &format!("http middleware set lan ipAllowList sourceRange={nodes}/28"),
        )?;
        stage.orchctl(
            manager,
            "service update -d --label-add orch.http.80.middlewares=lan shop",
        )?;
        let curl = || Ok(https::curl(&format!("[{}]", lab::address6(2))).arg("https://shop.test"));
        stage.until(
            CLIENT,
            "an IPv6 client does not pass as a node",
            curl,
            |output| contains(&output.stdout, &["HTTP/2 403"]),
        )?;
        let counted = || {
            https::curl(&manager.address())
                .arg("https://shop.test/hostname")
                .ok()?;
            Ok(lab::orchctl(manager).words("http ls --format {{.Requests}}"))
        };
        stage.until(&manager.name(), "requests are counted", counted, |output| {
            ensure!(output.stdout.trim().parse::<u64>()? > 0, "there are none");
            Ok(())
        })?;
        let issued = pebble.issued()?;
        ensure!(issued == 1, "the CA has issued {issued} certificates");
        Ok(())
    })
}
