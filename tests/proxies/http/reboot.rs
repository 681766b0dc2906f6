//! Routes and keys come from the assignment that a node has saved.

use anyhow::Result;
use orch_lab::lab::{Kind, Options, power};

use super::{OK, certify, create, enable, in_lab, responds_at};

#[test]
fn worker_serves_https_after_a_reboot_without_managers() -> Result<()> {
    let options = Options {
        kind: Kind::Full,
        ..Options::swarm(2)
    };
    in_lab(options, |stage| {
        let (manager, worker) = (stage.host(1)?, stage.host(2)?);
        let serves = || responds_at(stage, &worker.address(), "https://shop.lab.test", &[OK]);
        enable(stage, "")?;
        certify(stage, "*.lab.test")?;
        let flags = "--constraint node.role==worker -l orch.http.3000.hosts=shop.lab.test";
        create(stage, "shop", flags)?;
        serves()?;
        power::cut(&[manager])?;
        serves()?;
        power::reboot(worker)?;
        serves().map(drop)
    })
}
