//! Runs each step twice on the state folders of all releases. tests/golden/README.md says how they
//! were made.

use std::process::Command;

use clap::Parser as _;
use orch_core::base::ids::{ClusterId, CopyId, FileId};
use orch_core::objects::Operation;
use orch_core::objects::operation::{Phase, Restore, SnapshotChoice, Work};
use orch_core::objects::writer::Writer;

use super::*;

const SINGLE_FILE: [&str; 2] = ["f15e996", "b183286"];
const SEVERAL_FILES: [&str; 4] = ["da33f5c5", "62a85642", "a1800206", "9c00a3b6"];

/// A host with the state folder of a release.
struct Host {
    _root: tempfile::TempDir,
    options: Options,
    node: NodeId,
    seal: Seal,
}

impl Host {
    fn of(release: &str) -> Self {
        let root = tempfile::tempdir().unwrap();
        let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/golden");
        let mut tar = Command::new("tar");
        tar.arg("-xJf")
            .arg(golden.join(release).join("state.tar.xz"));
        assert!(tar.arg("-C").arg(root.path()).status().unwrap().success());
        let mut options = Options::parse_from(["orchd"]);
        options.state_dir = root.path().to_owned();
        options.run_dir = root.path().join("run");
        let membership = fs::read(root.path().join("membership.json")).unwrap();
        let membership: serde_json::Value = serde_json::from_slice(&membership).unwrap();
        Self {
            node: NodeId::parse(membership["node_id"].as_str().unwrap()).unwrap(),
            seal: Seal::read(&root.path().join("seal.key"), None).unwrap(),
            options,
            _root: root,
        }
    }

    fn saved(&self) -> SavedAssignment {
        SavedAssignment::new(&folder(&self.options), self.node.clone(), self.seal.clone())
    }

    fn single_file(&self) -> PathBuf {
        SingleFile::path(&folder(&self.options))
    }

    /// The assignment with which the agent begins.
    fn start(&self) -> Option<Assignment> {
        saved_assignment(&self.options, &self.node, &self.seal).unwrap();
        self.saved().load().unwrap()
    }
}

#[test]
fn single_file_is_converted_completely_also_after_an_interruption() {
    for release in SINGLE_FILE {
        let host = Host::of(release);
        assert_eq!(unconverted_owner(&host.options), Some(host.node.clone()));
        let bytes = fs::read(host.single_file()).unwrap();
        let single: SingleFile = rmp_serde::from_slice(&bytes).unwrap();
        let plain = host.seal.open(PLACE, &single.sealed.0).unwrap();
        let old = Assignment::from_bytes(&plain).unwrap();
        assert!(!old.tasks.is_empty() && !old.files.is_empty(), "{release}");
        for _ in 0..2 {
            assert_eq!(host.start().as_ref(), Some(&old), "{release}");
            assert!(!host.single_file().exists());
        }
        // The single file is removed last, and the other files may be anything until then.
        host.saved().save(&Assignment::default()).unwrap();
        fs::write(host.single_file(), bytes).unwrap();
        assert_eq!(host.start(), Some(old), "{release}");
    }
}

#[test]
fn damaged_single_file_leaves_no_outdated_assignment() {
    let host = Host::of(SEVERAL_FILES[0]);
    fs::write(host.single_file(), b"nonsense").unwrap();
    assert_eq!(host.start(), None);
    assert!(!host.single_file().exists());
}

#[test]
fn later_assignments_lose_only_the_restores_without_a_writer() {
    for release in SEVERAL_FILES {
        let host = Host::of(release);
        let mut old = host.saved().load().unwrap().unwrap();
        assert!(!old.tasks.is_empty(), "{release}");
        let writer = Writer {
            cluster: ClusterId::from_random(1),
            forks: Vec::new(),
        };
        let [without, with] = [(1, None), (2, Some(writer))]
            .map(|(id, writer)| restore(CopyId::from_random(id), &host.node, writer));
        old.operations.insert(without.id.clone(), without.into());
        old.operations.insert(with.id.clone(), with.clone().into());
        host.saved().save(&old).unwrap();
        old.operations
            .retain(|id, of| of.choices().is_empty() || *id == with.id);
        for _ in 0..2 {
            assert_eq!(host.start().as_ref(), Some(&old), "{release}");
        }
    }
}

fn restore(id: CopyId, worker: &NodeId, writer: Option<Writer>) -> Operation {
    let choice = SnapshotChoice {
        since: None,
        secret: FileId::from_random(1),
        volume: "db".to_owned(),
        id: None,
        timeline: None,
        writer,
        anchor: None,
        is_companion: false,
    };
    Operation {
        id,
        meta: Default::default(),
        work: Work::Restore(Restore {
            snapshots: [("db".to_owned(), choice)].into(),
            is_automatic: false,
            plan: None,
        }),
        volumes: ["db".to_owned()].into(),
        source: None,
        worker: worker.clone(),
        phase: Phase::Preparing,
        progress: None,
    }
}

#[test]
fn upgraded_member_keeps_its_table_sizes_also_after_it_has_left() {
    for release in SINGLE_FILE.into_iter().chain(SEVERAL_FILES) {
        let upgraded = Host::of(release);
        // Only the host of 0.6.0 has a record, which says to follow the memory.
        let expected = (release == "9c00a3b6").then_some(1 << 30);
        for is_member in [true, true, false] {
            host(&upgraded.options, is_member);
            assert_eq!(
                tables::sizes(&upgraded.options, Some(1 << 30)).memory,
                expected
            );
        }
    }
}

#[test]
fn host_that_was_no_member_follows_its_memory_also_after_it_has_joined() {
    let new = Host::of(SEVERAL_FILES[0]);
    for is_member in [false, true] {
        host(&new.options, is_member);
        let memory = Some(1 << 30);
        assert_eq!(tables::sizes(&new.options, memory).memory, memory);
    }
}
