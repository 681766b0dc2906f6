//! The flags of `up` in the project's record.

use super::*;
use crate::control::stack::current_stack;

const PORTS: &str = "orchctl.compose.flag.ports";

/// The stored values of `--ports` for `db` and `web`.
fn ports(world: &World) -> [Option<String>; 2] {
    let settings = current_stack(&world.bench.state, SHOP).record.settings;
    ["db", "web"].map(|key| settings.get(&name(key))?.get(PORTS).cloned())
}

#[test]
fn flags_outlive_a_failed_deployment_until_a_label_changes_or_the_project_is_down() {
    let mut world = World::new();
    finish(&mut world, |world| up(world, "db:1"));
    let mut submission = up(&world, BROKEN);
    for service in submission.services.values_mut() {
        service.spec = with_labels(service.spec.clone(), &[(PORTS, "auto")]);
    }
    let id = world.submit(submission).unwrap();
    world.settle();
    world.cancel(&id);
    world.settle();
    assert!(
        !world
            .service("web")
            .unwrap()
            .spec
            .labels
            .contains_key(PORTS)
    );
    let auto = Some("auto".to_owned());
    assert_eq!(ports(&world), [auto.clone(), auto.clone()]);

    // As orchctl 0.5.0 does it.
    let db = world.service("db").unwrap().clone();
    let update = Command::UpdateService {
        id: db.id,
        version: db.meta.version,
        spec: Box::new(with_labels(db.spec, &[(PORTS, "none")])),
        credentials: None,
    };
    world.run(update).unwrap();
    assert_eq!(ports(&world), [None, auto]);

    finish(&mut world, |world| {
        let removal = Removal {
            services: names(&["db", "web"]),
            ..Removal::default()
        };
        world.request(Operation::Remove(removal), Graph::default())
    });
    assert_eq!(ports(&world), [None, None]);
}
