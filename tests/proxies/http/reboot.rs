//! Routes and keys come from the assignment that a node has saved.

use anyhow::Result;
use orch_lab::lab::{Kind, Options, power};

use super::{OK, certify, create, enable, in_lab, proxy_serves, responds_at};

#[test]
fn worker_serves_https_after_a_reboot_without_managers() -> Result<()> {
    let options = Options {
        kind: Kind::Full,
        ..Options::swarm(3)
    };
    in_lab(options, |stage| {
        let (manager, worker) = (stage.host(1)?, stage.host(2)?);
        let serves = || responds_at(stage, &worker.address(), "https://shop.lab.test", &[OK]);
        enable(stage, "")?;
        certify(stage, "*.lab.test")?;
        // Only the proxy starts again without a manager, so the service runs elsewhere.
        let flags = "--constraint node.hostname==n3 -l orch.http.3000.hosts=shop.lab.test";
        create(stage, "shop", flags)?;
        proxy_serves(stage, worker, "shop.lab.test")?;
        power::cut(&[manager])?;
        serves()?;
        power::reboot(worker)?;
        proxy_serves(stage, worker, "shop.lab.test")?;
        serves()?;
        power::cut(&[worker])?;
        power::restore(&[worker])?;
        proxy_serves(stage, worker, "shop.lab.test")?;
        serves().map(drop)
    })
}
