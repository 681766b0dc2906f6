//! Fixed addresses.

use super::*;
use crate::testing::fixture::addresses::fix;

#[test]
fn deployer_chooses_addresses_only_in_its_own_networks() {
    let scene = Scene::new();
    assert_eq!(scene.creating(|spec| fix(&mut spec.task, "10.0.0.9")), "");
    for address in ["10.0.2.9", "fd00::9"] {
        let refused = scene.creating(|spec| {
            spec.task.networks[0].target = scene.network("proxy");
            fix(&mut spec.task, address);
        });
        assert_eq!(refused, "Networks.DriverOpts");
    }
}
