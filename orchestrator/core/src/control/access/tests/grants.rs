//! What a refusal says, how a token gets what is missing, and a deployer's backups.

use super::*;
use crate::control::{Expiry, TokenUpdate};

impl Scene {
    fn with_token() -> Self {
        let mut scene = Self::new();
        let token = Box::new(Token {
            id: TokenId::from_random(1),
            meta: Meta::default(),
            name: "ci".to_owned(),
            rights: scene.actor.rights.clone(),
            secret: Digest::LOWEST,
            certificate: None,
            expires_at: None,
            last_used: None,
        });
        scene.actor.token = Some(token.id.clone());
        scene
            .world
            .write(|tx| control::token::run(tx, TokenCommand::Create(token)))
            .unwrap();
        scene
    }

    fn update_token(&mut self, edit: impl FnOnce(&mut TokenUpdate)) -> Verdict {
        let mut update = Box::new(TokenUpdate {
            id: TokenId::from_random(1),
            added_stacks: BTreeSet::new(),
            removed_stacks: BTreeSet::new(),
            added: Grants::default(),
            removed: Grants::default(),
            expiry: Expiry::Unchanged,
        });
        edit(&mut update);
        self.world
            .write(|tx| control::token::run(tx, TokenCommand::Update(update)))
    }
}

#[test]
fn refusal_lists_everything_with_edits_before_the_role() {
    let scene = Scene::new();
    let mut spec = scene.web.clone();
    spec.task.networks[0].target = scene.network("blog_default");
    spec.task.container.files = vec![secret_mount(scene.secret("blog_key"))];
    spec.task.container.mounts = vec![
        mount(MountSource::bind("/etc/localtime".to_owned())),
        volume("pgdata", labels("shop")),
    ];
    let refusal = scene
        .actor
        .authorize_draft(&scene.world.state, &spec)
        .unwrap_err()
        .to_string();
    let wanted = [
        "variable TZ instead. Otherwise",
        "shop_pgdata. Otherwise",
        "with --secret blog_key",
        "with --network blog_default",
        "token update TOKEN --network blog_default --secret blog_key",
    ];
    assert_eq!(refusal.lines().count(), wanted.len(), "{refusal}");
    for (line, wanted) in refusal.lines().zip(wanted) {
        assert!(line.contains(wanted), "{refusal}");
    }
}

#[test]
fn leader_decides_by_the_updated_token_and_not_by_the_request() {
    let mut scene = Scene::with_token();
    scene.web.task.networks[0].target = scene.network("proxy");
    let proxy = || BTreeSet::from(["proxy".to_owned()]);
    scene
        .update_token(|update| update.removed.networks = proxy())
        .unwrap();
    assert_eq!(scene.creating(|_| ()), "Networks");
    let now = scene.world.now;
    scene
        .update_token(|update| update.expiry = Expiry::At(now))
        .unwrap();
    scene
        .update_token(|update| update.added.networks = proxy())
        .unwrap();
    assert!(scene.creating(|_| ()).contains("expired"));
    scene
        .update_token(|update| update.expiry = Expiry::Never)
        .unwrap();
    assert_eq!(scene.creating(|_| ()), "");
}

#[test]
fn removal_neither_widens_a_token_nor_passes_without_effect() {
    let mut scene = Scene::with_token();
    let last = scene.update_token(|update| update.removed_stacks = ["shop".to_owned()].into());
    assert!(
        last.unwrap_err()
            .to_string()
            .contains("cannot lose its last stack")
    );
    let part = scene.update_token(|update| update.removed.ports = vec!["8001".parse().unwrap()]);
    assert!(
        part.unwrap_err()
            .to_string()
            .contains("does not have --port 8001/tcp")
    );
}

#[test]
fn star_covers_all_stacks_and_stands_alone() {
    let mut scene = Scene::with_token();
    let one = |stack: &str| BTreeSet::from([stack.to_owned()]);
    let both = scene.update_token(|update| update.added_stacks = one("*"));
    assert!(both.unwrap_err().to_string().contains("--stack-rm '*'"));
    for (removed, added, has_blog) in [("shop", "*", true), ("*", "shop", false)] {
        scene
            .update_token(|it| (it.removed_stacks, it.added_stacks) = (one(removed), one(added)))
            .unwrap();
        let rights = &scene.world.state.tokens().next().unwrap().rights;
        assert_eq!(rights.scope().has_stack(Some("blog")), has_blog);
        assert!(!rights.scope().has_stack(None));
        assert!(rights.includes(&scene.actor.rights));
    }
}

#[test]
fn deployer_names_a_repository_outside_of_stacks_but_cannot_mount_it() {
    let mut scene = Scene::new();
    scene.actor.rights.grants.secrets.clear();
    let to = "orch.volumes.backup.to";
    for (secret, is_allowed) in [
        ("backups", true),
        ("removed", true),
        ("shop_key", false),
        ("blog_key", false),
        ("blog_future", false),
    ] {
        let refused = scene.creating(|it| drop(it.labels.insert(to.into(), secret.into())));
        assert_eq!(refused.is_empty(), is_allowed, "{secret}: {refused}");
    }
    let mount = secret_mount(scene.secret("backups"));
    assert_eq!(
        scene.creating(|it| it.task.container.files = vec![mount]),
        "Secrets"
    );
}

#[test]
fn deployer_backs_up_only_its_own_volumes_to_repositories_that_it_cannot_write() {
    let mut scene = Scene::new();
    scene
        .actor
        .rights
        .grants
        .secrets
        .insert("shop_key".to_owned());
    for (stack, name, used) in [
        ("shop", "shop_db", "shop_data"),
        ("blog", "blog_db", "blog_data"),
        ("blog", "blog_reader", "shop_shared"),
    ] {
        let mut spec = with_labels(
            scene.web.clone(),
            &[(STACK, stack), ("orch.volumes", "wait")],
        );
        spec.name = name.to_owned();
        spec.task.container.mounts = vec![volume(used, Labels::new())];
        scene.world.create(spec);
    }
    scene.world.run_for(5);
    for (name, secret, field) in [
        ("shop_data", "backups", ""),
        ("shop_data", "shop_key", "repository"),
        ("shop_data", "blog_key", "repository"),
        ("blog_data", "backups", "Name"),
        ("shop_shared", "backups", "Name"),
    ] {
        let backup = VolumeCommand::Backup {
            name: name.to_owned(),
            repository: Some(secret.to_owned()),
        };
        for command in [backup.clone(), backup.queued()] {
            assert_eq!(
                scene.refused(&Command::Volume(command)),
                field,
                "{name} to {secret}"
            );
        }
    }
}
