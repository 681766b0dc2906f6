//! A deployer of `shop-*` beside the stacks `shop` and `shop-a_b`.

use super::*;

fn create_token(world: &mut Bench, pattern: &str) -> Result<Actor, ControlError> {
    let mut actor = Actor::with_role(Role::Deployer);
    actor.rights.stacks.insert(pattern.to_owned());
    let command = Command::Token(TokenCommand::Create(Box::new(Token {
        id: TokenId::LOWEST,
        meta: Meta::default(),
        name: "branches".to_owned(),
        rights: actor.rights.clone(),
        secret: Digest([1; 32]),
        certificate: None,
        expires_at: None,
        last_used: None,
    })));
    world.write(|tx| control::run(tx, command, &crate::cluster::consensus::Group::default()))?;
    Ok(actor)
}

#[test]
fn pattern_covers_only_plain_names_after_a_hyphen() {
    let mut world = Scene::new().world;
    for pattern in [
        "**", "-*", "shop*", "shop_*", "shop_a-*", "Shop-*", "*-shop", "shop-*-*",
    ] {
        assert!(create_token(&mut world, pattern).is_err(), "{pattern}");
    }
    let scope = create_token(&mut world, "shop-*").unwrap().rights.scope();
    assert!(scope.has_stack(Some("shop-fix-12")));
    for stack in [
        "shop", "shop-", "shop-*", "shop-a_b", "shop-A", "shop-a.b", "shopping",
    ] {
        assert!(!scope.has_stack(Some(stack)), "{stack}");
    }
}

#[test]
fn branch_takes_no_name_from_another_stack() {
    let Scene {
        mut world,
        actor: shop,
        mut web,
    } = Scene::new();
    let branches = create_token(&mut world, "shop-*").unwrap();
    web.task.container.image = "shop-admin-ui:1".to_owned();
    web.task.container.mounts = vec![volume("shop-db_data", Labels::new())];
    world.create(web);
    for stack in ["shop-admin", "shop-a_b"] {
        world.create(with_labels(
            service_spec(&format!("{stack}_web"), 0),
            &[(STACK, stack)],
        ));
    }
    let state = &world.state;
    let may_push = |image| {
        [(&shop, "shop"), (&branches, "shop-admin")].map(|(actor, stack)| {
            actor
                .authorize_part(state, stack, StackPart::Image(image))
                .is_ok()
        })
    };
    assert_eq!(may_push("shop-web"), [true, false]);
    assert_eq!(may_push("shop-admin-ui:2"), [true, false]);
    assert_eq!(may_push("shop-admin-web"), [false, true]);
    let is_own = branches.volume_filter(state);
    assert!(is_own("shop-a_data"));
    for name in [
        "shop_data",
        "shop-a_b_data",
        "shop-db_data",
        "shop-db_{{.Task.Slot}}",
    ] {
        assert!(!is_own(name), "{name}");
    }
    let may_create = |name| {
        branches
            .authorize_part(state, "shop-a", StackPart::File(name))
            .is_ok()
    };
    assert!(may_create("shop-a_key") && !may_create("shop-a_b_key"));
}
