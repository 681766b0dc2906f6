//! Which namespaces a deployer's service can share.

use super::*;
use crate::cluster::consensus::Group;
use crate::objects::options::container::PRIVILEGED;
use crate::objects::options::namespaces::{CGROUP, HOST, IPC, NETWORK, PID, USER, UTS};

fn set(spec: &mut ServiceSpec, label: &str, value: &str) {
    let labels = &mut spec.task.container.labels;
    labels.insert(label.to_owned(), value.to_owned());
}

impl Scene {
    fn named(&self, name: &str, label: &str, value: &str) -> ServiceSpec {
        let mut spec = self.web.clone();
        spec.name = name.to_owned();
        set(&mut spec, label, value);
        if label == NETWORK {
            spec.task.networks.clear();
        }
        spec
    }

    /// Creates or updates a service as this caller.
    fn deploy(&mut self, actor: &Actor, spec: ServiceSpec) -> Result<(), String> {
        let (old, spec) = (self.world.state.service_by_name(&spec.name), Box::new(spec));
        let credentials = None;
        let command = match old {
            Some(old) => Command::UpdateService {
                id: old.id.clone(),
                version: old.meta.version,
                spec,
                credentials,
            },
            None => Command::CreateService { spec, credentials },
        };
        let run =
            |tx: &mut crate::store::Tx<'_>, command| control::run(tx, command, &Group::default());
        let result = self.world.write(|tx| actor.run(tx, command, run));
        result.map(drop).map_err(|error| error.to_string())
    }
}

#[test]
fn namespaces_of_the_node_are_closed_to_deployers() {
    let scene = Scene::new();
    for label in [PID, IPC, UTS, CGROUP, USER] {
        assert_eq!(
            scene.creating(|spec| set(spec, label, HOST)),
            format!("Labels.{label}")
        );
    }
    assert_eq!(scene.creating(|spec| set(spec, IPC, "shareable")), "");
}

#[test]
fn deployer_joins_only_what_it_could_have_deployed() {
    let mut scene = Scene::new();
    for spec in [
        scene.named("shop_plain", "tier", "any"),
        scene.named("shop_privileged", PRIVILEGED, "true"),
        scene.named("shop_monitor", PID, HOST),
        scene.named("shop_behind", NETWORK, "service:shop_privileged"),
    ] {
        scene.world.create(spec);
    }
    for (owner, is_allowed) in [
        ("shop_plain", true),
        ("shop_later", true),
        ("shop_privileged", false),
        ("shop_monitor", false),
        ("shop_behind", false),
        ("shop_eu_web", false),
        ("blog_later", false),
    ] {
        for label in [NETWORK, PID, IPC] {
            let sidecar = scene.named("shop_app", label, &format!("service:{owner}"));
            let draft = scene.actor.authorize_draft(&scene.world.state, &sidecar);
            let refused = scene.creating(|spec| *spec = sidecar);
            assert_eq!(
                [draft.is_ok(), refused.is_empty()],
                [is_allowed; 2],
                "{owner}: {refused}"
            );
        }
    }
}

#[test]
fn operator_gives_a_deployers_sidecar_no_privileges_by_accident() {
    let mut scene = Scene::new();
    let (deployer, admin) = (scene.actor.clone(), Actor::with_role(Role::Admin));
    let mut sidecar = scene.named("shop_app", PID, "service:shop_vpn");
    let (plain, privileged) = (
        scene.named("shop_vpn", "tier", "any"),
        scene.named("shop_vpn", PRIVILEGED, "true"),
    );
    scene.deploy(&deployer, sidecar.clone()).unwrap();
    // Once for a new owner, and once for an update.
    for _ in 0..2 {
        let error = scene.deploy(&admin, privileged.clone()).unwrap_err();
        assert!(error.contains("service update --force shop_app"), "{error}");
        scene.deploy(&admin, plain.clone()).unwrap();
    }

    sidecar.task.force_update += 1;
    scene.deploy(&admin, sidecar.clone()).unwrap();
    scene.deploy(&admin, privileged).unwrap();
    let error = scene.deploy(&deployer, sidecar).unwrap_err();
    assert!(error.contains("role operator"), "{error}");
}
