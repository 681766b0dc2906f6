//! Tests of new content for secrets and configs that services use.

use std::collections::BTreeSet;

use super::*;
use crate::base::ids::{FileId, ServiceId};
use crate::objects::network::REPLACES;
use crate::objects::service::{ServiceMode, UpdateConfig};
use crate::objects::{Content, FileKind, FileMount, FileSpec, Labels};

fn content(text: &str) -> Content {
    Content(text.as_bytes().to_vec())
}

fn spec(data: &str) -> FileSpec {
    FileSpec {
        name: "password".into(),
        labels: Labels::default(),
        data: content(data),
        is_template: false,
    }
}

fn mount(secret: &FileId) -> FileMount {
    FileMount {
        file: secret.clone(),
        kind: FileKind::Secret,
        source: "password".into(),
        target: "password".into(),
        uid: 0,
        gid: 0,
        mode: 0o444,
    }
}

/// A secret, and two services that read it.
fn read_by_two(bench: &mut Bench) -> (FileId, [ServiceId; 2]) {
    let old = bench.write(|tx| create_file(tx, FileKind::Secret, spec("old")));
    let old = old.unwrap();
    let services = ["web", "other"].map(|name| {
        let mut spec = service_spec(name, 1);
        spec.task.container.files.push(mount(&old));
        bench.create(spec)
    });
    (old, services)
}

fn mounted(bench: &Bench, service: &ServiceId) -> FileId {
    bench.service(service).spec.task.container.files[0]
        .file
        .clone()
}

/// Replaces the current version of a secret for all services but one.
fn replace(bench: &mut Bench, id: &FileId, spec: FileSpec, except: &str) -> FileId {
    let version = bench.state.file(id).unwrap().meta.version;
    let except = BTreeSet::from([except.to_owned()]);
    let new = bench.write(|tx| replace_file(tx, id, version, spec, &except));
    new.unwrap()
}

#[test]
fn service_gets_the_replaced_secret_unless_excluded_and_can_be_rolled_back() {
    let mut bench = Bench::with_nodes(1);
    let (old, [web, other]) = read_by_two(&mut bench);

    let version = bench.state.file(&old).unwrap().meta.version;
    let mut refused = |version, spec| {
        let write = |tx: &mut Tx<'_>| replace_file(tx, &old, version, spec, &BTreeSet::new());
        bench.write(write).unwrap_err()
    };
    assert_eq!(
        refused(version + 1, spec("new")),
        ControlError::OutOfSequence
    );
    let renamed = FileSpec {
        name: "key".into(),
        ..spec("new")
    };
    let error = refused(version, renamed).to_string();
    assert!(
        error.contains("secret password cannot be renamed"),
        "{error}"
    );
    let new = replace(&mut bench, &old, spec("new"), "other");

    assert_eq!(mounted(&bench, &web), new);
    // Only the user updates this service.
    assert_eq!(mounted(&bench, &other), old);
    assert!(bench.service(&other).previous_spec.is_none());
    let named = |id| bench.state.file(id).unwrap().spec.clone();
    assert_eq!(named(&new), spec("new"));
    assert_eq!(named(&old).name, "password.1");
    assert_eq!(named(&old).data, content("old"));

    let version = bench.service(&web).meta.version;
    let rolled_back = bench.write(|tx| rollback_service(tx, &web, version));
    rolled_back.unwrap();
    assert_eq!(mounted(&bench, &web), old);
}

#[test]
fn secret_replaced_with_the_same_content_changes_only_its_labels() {
    let mut bench = Bench::with_nodes(1);
    let (id, [web, _]) = read_by_two(&mut bench);
    let before = bench.state.version();
    assert_eq!(replace(&mut bench, &id, spec("old"), ""), id);
    assert_eq!(bench.state.version(), before);
    let labelled = FileSpec {
        labels: Labels::from([("a".to_owned(), "b".to_owned())]),
        ..spec("old")
    };
    assert_eq!(replace(&mut bench, &id, labelled.clone(), ""), id);
    assert_eq!(bench.state.file(&id).unwrap().spec, labelled);
    // The same bytes mean something else as a template.
    let template = FileSpec {
        is_template: true,
        ..labelled
    };
    let new = replace(&mut bench, &id, template, "");
    assert_ne!(new, id);
    assert_eq!(mounted(&bench, &web), new);
}

#[test]
fn secret_copied_from_a_swarm_loses_its_label_when_its_content_is_replaced() {
    let mut bench = Bench::with_nodes(1);
    let copy = |data| FileSpec {
        labels: Labels::from([(REPLACES.to_owned(), "id".to_owned())]),
        ..spec(data)
    };
    let old = bench.write(|tx| create_file(tx, FileKind::Secret, copy("old")));
    let old = old.unwrap();
    let same = replace(&mut bench, &old, copy("old"), "");
    assert_eq!(bench.state.file(&same).unwrap().spec, copy("old"));
    let new = replace(&mut bench, &old, copy("new"), "");
    assert_eq!(bench.state.file(&new).unwrap().spec, spec("new"));
}

#[test]
fn replaced_file_is_kept_only_while_a_service_may_need_it() {
    let mut bench = Bench::with_nodes(1);
    let own = FileSpec {
        name: "password.old".into(),
        ..spec("by hand")
    };
    let own = bench.write(|tx| create_file(tx, FileKind::Secret, own));
    let own = own.unwrap();
    let (first, [web, _]) = read_by_two(&mut bench);
    bench.simulate_nodes();
    let mut last = first.clone();
    for round in 0..9 {
        last = replace(&mut bench, &last, spec(&format!("new {round}")), "other");
        bench.step();
        bench.simulate_nodes();
    }
    let before = bench.service(&web).previous_spec.unwrap().task.container;
    // `other` was not updated, so it still has the first secret.
    let mut kept = vec![own, first, before.files[0].file.clone(), last];
    kept.sort();
    let mut there: Vec<FileId> = bench.state.files().map(|file| file.id.clone()).collect();
    there.sort();
    assert_eq!(there, kept);
}

#[test]
fn file_dropped_by_an_update_cannot_be_removed_before_the_update_ends() {
    let mut bench = Bench::with_nodes(1);
    let (old, [web, other]) = read_by_two(&mut bench);
    bench.write(|tx| remove_service(tx, &other)).unwrap();
    bench.simulate_nodes();
    let remove = |bench: &mut Bench| bench.write(|tx| remove_file(tx, &old));
    bench
        .update(&web, |spec| spec.task.container.files.clear())
        .unwrap();
    let error = remove(&mut bench).unwrap_err().to_string();
    assert!(
        error.contains("web (until its update has ended)"),
        "{error}"
    );
    // Its only task is replaced, but the new one may still fail.
    bench.simulate_nodes();
    remove(&mut bench).unwrap_err();
    bench.advance(UpdateConfig::DEFAULT_MONITOR);
    remove(&mut bench).unwrap();
}

#[test]
fn secret_can_be_removed_although_an_update_skipped_a_host_that_is_down() {
    let mut bench = Bench::with_nodes(2);
    let old = bench.write(|tx| create_file(tx, FileKind::Secret, spec("old")));
    let old = old.unwrap();
    let mut agent = service_spec("agent", 1);
    agent.mode = ServiceMode::Global;
    agent.task.container.files = vec![mount(&old)];
    let agent = bench.create(agent);
    bench.simulate_nodes();
    bench.set_node(1, NodeState::Down);
    bench
        .update(&agent, |spec| spec.task.container.files.clear())
        .unwrap();
    bench.simulate_nodes();
    bench.advance(UpdateConfig::DEFAULT_MONITOR);
    bench.write(|tx| remove_file(tx, &old)).unwrap();
}

#[test]
fn secret_of_a_removed_service_can_be_removed() {
    let mut bench = Bench::with_nodes(1);
    let (secret, services) = read_by_two(&mut bench);
    bench.simulate_nodes();
    for id in services {
        bench.write(|tx| remove_service(tx, &id)).unwrap();
    }
    bench.write(|tx| remove_file(tx, &secret)).unwrap();
}
