//! What a deployer of the stack `shop` can and cannot do beside the stacks `blog` and `shop_eu`.

mod addresses;
mod grants;
mod patterns;
mod sidecars;
mod specs;

use std::collections::BTreeSet;

use super::*;
use crate::base::ids::{FileId, NetworkId};
use crate::control::{self, TokenCommand, Upload};
use crate::objects::artifact::{Blob, Digest, Platform};
use crate::objects::encryption::EncryptedOption;
use crate::objects::mount::{Mount, MountSource};
use crate::objects::net::Protocol;
use crate::objects::options::cluster::ENCRYPT_NETWORKS;
use crate::objects::service::{PortConfig, PublishMode};
use crate::objects::task::{AppArmor, LogDriver, Seccomp, Ulimit};
use crate::objects::token::{Grants, STACK};
use crate::objects::{
    Cluster, Content, FileKind, FileMount, FileSpec, Labels, Meta, RegistryCredentials, Token,
};
use crate::store::Tx;
use crate::testing::fixture::{Bench, network_spec, on_network, service_spec, with_labels};

struct Scene {
    world: Bench,
    actor: Actor,
    /// The spec of `shop_web`, which the deployer may create.
    web: ServiceSpec,
}

fn labels(stack: &str) -> Labels {
    [(STACK.to_owned(), stack.to_owned())].into()
}

fn file(stack: &str, name: &str) -> FileSpec {
    FileSpec {
        name: name.to_owned(),
        labels: labels(stack),
        data: Content(name.into()),
        is_template: false,
    }
}

impl Scene {
    fn new() -> Self {
        let mut world = Bench::with_nodes(1);
        let mut network = |name: &str, stack| {
            let mut spec = network_spec(name, None);
            spec.labels = labels(stack);
            world.write(|tx| control::create_network(tx, spec)).unwrap()
        };
        let own = network("shop_default", "shop");
        network("blog_default", "blog");
        network("proxy", "traefik");
        for (stack, name) in [("shop", "shop_key"), ("blog", "blog_key"), ("", "backups")] {
            let mut spec = file(stack, name);
            spec.labels.retain(|_, stack| !stack.is_empty());
            world
                .write(|tx| control::create_file(tx, FileKind::Secret, spec))
                .unwrap();
        }
        let mut other = with_labels(service_spec("shop_eu_web", 0), &[(STACK, "shop_eu")]);
        other.task.container.mounts = vec![volume("shop_custom", labels("shop_eu"))];
        world.create(other);
        let rights = Rights {
            role: Role::Deployer,
            stacks: ["shop".to_owned()].into(),
            grants: Grants {
                networks: ["proxy".to_owned()].into(),
                secrets: ["backups".to_owned()].into(),
                ports: vec!["8000-8010".parse().unwrap()],
                ..Grants::default()
            },
        };
        let web = with_labels(
            on_network(service_spec("shop_web", 1), &own),
            &[(STACK, "shop")],
        );
        let actor = Actor {
            token: None,
            rights,
        };
        Self { world, actor, web }
    }

    fn network(&self, name: &str) -> NetworkId {
        self.world.state.network_by_name(name).unwrap().id.clone()
    }

    fn secret(&self, name: &str) -> FileId {
        self.world
            .state
            .file_by_name(FileKind::Secret, name)
            .unwrap()
            .id
            .clone()
    }

    /// The field that is refused; empty if none is.
    fn refused(&self, command: &Command) -> String {
        match self
            .actor
            .authorize(&self.world.state, self.world.now, command)
        {
            Ok(()) => String::new(),
            Err(ControlError::Forbidden {
                field,
                reason,
                grant,
                ..
            }) => {
                assert!(
                    reason.contains(grant.as_deref().unwrap_or("role")),
                    "{reason}"
                );
                field
                    .replace("TaskTemplate.", "")
                    .replace("ContainerSpec.", "")
            }
            Err(error) => error.to_string(),
        }
    }

    fn creating(&self, change: impl FnOnce(&mut ServiceSpec)) -> String {
        let mut spec = Box::new(self.web.clone());
        change(&mut spec);
        self.refused(&Command::CreateService {
            spec,
            credentials: None,
        })
    }

    fn updating(&self, id: &ServiceId, spec: ServiceSpec) -> String {
        let (id, spec) = (id.clone(), Box::new(spec));
        self.refused(&Command::UpdateService {
            id,
            version: 0,
            spec,
            credentials: None,
        })
    }

    fn upload(&self, name: &str) -> Upload {
        Upload {
            node: self.world.node(0),
            stack: None,
            blobs: vec![Blob {
                digest: Digest([7; 32]),
                size: 1,
            }],
            platform: Some(Platform {
                os: "linux".to_owned(),
                architecture: "amd64".to_owned(),
            }),
            volumes: Vec::new(),
            name: Some(name.to_owned()),
        }
    }
}

fn mount(source: MountSource) -> Mount {
    Mount {
        target: "/data".to_owned(),
        source,
        read_only: false,
    }
}

fn volume(name: &str, labels: Labels) -> Mount {
    mount(MountSource::Volume {
        name: Some(name.to_owned()),
        labels,
        driver: None,
        options: Labels::new(),
        no_copy: false,
        subpath: None,
    })
}

fn secret_mount(file: FileId) -> FileMount {
    FileMount {
        file,
        kind: FileKind::Secret,
        source: "shop_key".to_owned(),
        target: "key".to_owned(),
        uid: 0,
        gid: 0,
        mode: 0o444,
    }
}

#[test]
fn spec_that_the_deployer_could_not_create_is_closed_to_it_in_every_way() {
    let mut scene = Scene::new();
    let (key, mut rooted) = (scene.secret("shop_key"), scene.web.clone());
    rooted.task.container.mounts = vec![mount(MountSource::bind("/".to_owned()))];
    rooted.task.container.files = vec![secret_mount(key.clone())];
    rooted.task.container.image = "shop-web".to_owned();
    let id = scene.world.create(rooted);
    let task = scene.world.tasks(&id).remove(0);
    assert_eq!(scene.updating(&id, scene.web.clone()), "Mounts");
    for command in [
        Command::RemoveService(id.clone()),
        Command::StartService(id.clone()),
    ] {
        assert_eq!(scene.refused(&command), "Mounts");
    }
    let (spec, except) = (file("shop", "shop_key"), BTreeSet::new());
    assert_eq!(
        scene.refused(&Command::ReplaceFile {
            id: key,
            version: 0,
            spec,
            except
        }),
        "Data"
    );
    assert_eq!(
        scene.refused(&Command::PutArtifact(scene.upload("shop-web"))),
        "Image"
    );

    let plain = scene.web.clone();
    scene.world.update(&id, |spec| *spec = plain).unwrap();
    scene.world.run_for(60);
    assert_eq!(scene.updating(&id, scene.web.clone()), "");
    assert_eq!(
        scene.refused(&Command::RollbackService {
            id: id.clone(),
            version: 0
        }),
        "Mounts"
    );
    let state = &scene.world.state;
    assert!(
        scene.actor.authorize_shell(state, &task).is_err(),
        "the old task keeps its mount"
    );
    assert_eq!(
        scene
            .actor
            .authorize_shell(state, &scene.world.wanted(&id)[0]),
        Ok(())
    );
}

#[test]
fn stored_registry_login_is_not_sent_to_another_repository() {
    let mut scene = Scene::new();
    let id = scene.world.create(scene.web.clone());
    let login = RegistryCredentials("secret".to_owned());
    scene
        .world
        .write(|tx| control::give_credentials(tx, &id, login))
        .unwrap();
    let mut spec = scene.web.clone();
    assert_eq!(scene.updating(&id, spec.clone()), "");
    spec.task.container.image = "evil.example/web".to_owned();
    assert_eq!(scene.updating(&id, spec), "Image");
}

#[test]
fn deployer_pushes_and_runs_only_its_own_images() {
    let mut scene = Scene::new();
    for (name, field) in [
        ("shop-web:1", ""),
        ("shop/web", ""),
        ("postgres:16", "Image"),
        ("shop", "Image"),
        ("shop_eu-web", "Image"),
        ("shop-registry.example/base", "Image"),
    ] {
        assert_eq!(
            scene.refused(&Command::PutArtifact(scene.upload(name))),
            field,
            "{name}"
        );
        assert_eq!(
            scene.refused(&Command::RemoveImage(name.to_owned())),
            field,
            "{name}"
        );
    }
    let upload = scene.upload("blog-web");
    scene
        .world
        .write(|tx| control::put_artifact(tx, upload))
        .unwrap();
    for image in [
        "blog-web".to_owned(),
        format!("shop-web@{}", Digest([7; 32])),
    ] {
        assert_eq!(
            scene.creating(|it| it.task.container.image = image),
            "Image"
        );
    }
    scene
        .actor
        .rights
        .grants
        .images
        .insert("blog-web".to_owned());
    assert_eq!(
        scene.creating(|it| it.task.container.image = "blog-web".to_owned()),
        ""
    );
}

#[test]
fn new_network_cannot_opt_out_of_the_clusters_encryption() {
    let mut scene = Scene::new();
    let mut spec = network_spec("shop_back", None);
    spec.labels = labels("shop");
    spec.encrypted = Some(EncryptedOption("false".to_owned()));
    let create = Command::CreateNetwork(Box::new(spec.clone()));
    assert_eq!(scene.refused(&create), "");

    spec.name = "shop_old".to_owned();
    let old = scene.world.write(|tx| control::create_network(tx, spec));
    let encrypt = |tx: &mut Tx<'_>| {
        let mut cluster = Cluster::clone(tx.cluster().unwrap());
        let label = ENCRYPT_NETWORKS.to_owned();
        cluster.spec.labels.insert(label, "true".to_owned());
        tx.put(cluster);
        Ok(())
    };
    scene.world.write(encrypt).unwrap();
    assert_eq!(scene.refused(&create), "Options.encrypted");
    assert_eq!(scene.refused(&Command::RemoveNetwork(old.unwrap())), "");
}

#[test]
fn networks_and_secrets_stay_within_the_stack() {
    let scene = Scene::new();
    let network = |name: &str, subnet| {
        let mut spec = Box::new(network_spec(name, subnet));
        spec.labels = labels("shop");
        scene.refused(&Command::CreateNetwork(spec))
    };
    assert_eq!(network("shop_back", None), "");
    assert_eq!(network("blog_back", None), "Name");
    assert_eq!(network("shop_lan", Some("192.168.1.0/24")), "IPAM.Config");
    let label = format!("Labels.{STACK}");
    assert_eq!(
        scene.refused(&Command::RemoveNetwork(scene.network("proxy"))),
        label
    );
    assert_eq!(
        scene.refused(&Command::RemoveFile(scene.secret("backups"))),
        label
    );
    for (name, stack) in [("blog_key", "shop"), ("shop_key", "blog")] {
        let relabel = Command::LabelFile {
            id: scene.secret(name),
            version: 0,
            labels: labels(stack),
        };
        assert_eq!(scene.refused(&relabel), label);
    }
}

#[test]
fn leader_refuses_a_revoked_token_and_changes_above_the_role() {
    let mut scene = Scene::new();
    let id = TokenId::from_random(1);
    scene.actor.token = Some(id.clone());
    assert!(scene.creating(|_| ()).contains("revoked"));
    let token = Token {
        id: id.clone(),
        meta: Meta::default(),
        name: "ci".to_owned(),
        rights: scene.actor.rights.clone(),
        secret: Digest::LOWEST,
        certificate: None,
        expires_at: Some(scene.world.now + std::time::Duration::from_secs(9)),
        last_used: None,
    };
    scene
        .world
        .write(|tx| control::token::run(tx, TokenCommand::Create(Box::new(token))))
        .unwrap();
    assert_eq!(scene.creating(|_| ()), "");
    scene.world.advance(std::time::Duration::from_secs(9));
    assert!(scene.creating(|_| ()).contains("expired"));

    scene.actor = Actor::with_role(Role::Viewer);
    assert_eq!(scene.creating(|_| ()), "Command");
    scene.actor = Actor::with_role(Role::Operator);
    assert_eq!(
        scene.refused(&Command::Token(TokenCommand::Remove(id))),
        "Command"
    );
    let node = scene.world.state.node(&scene.world.node(0)).unwrap();
    let (id, mut spec) = (node.id.clone(), node.spec.clone());
    assert_eq!(
        scene.refused(&Command::UpdateNode {
            id: id.clone(),
            version: 0,
            spec: spec.clone()
        }),
        ""
    );
    spec.role = crate::objects::node::Role::Worker;
    assert_eq!(
        scene.refused(&Command::UpdateNode {
            id,
            version: 0,
            spec
        }),
        "Role"
    );
}
