//! The options of both ends with the real rsync, and the messages for 0.6.0.

use std::fs::{self, File};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::*;
use crate::volumes::layout::DATA;
use crate::volumes::transfer::suspects;

/// Where `cargo xtask setup` unpacks Debian 12's original rsync.
const OLD_RSYNC: &str = "/var/cache/orchd-lab/rsync/bookworm/usr/bin";
const LENGTH: u64 = 2 << 20;

/// A source and its copy, which an rsync from the directories `path` receives.
struct Ends {
    root: tempfile::TempDir,
    path: String,
}

impl Ends {
    /// With this machine's rsync, and with the old one if it is there.
    fn for_each_receiver() -> [Self; 2] {
        let installed = std::env::var("PATH").unwrap();
        [format!("{OLD_RSYNC}:{installed}"), installed].map(|path| {
            let root = tempfile::tempdir().unwrap();
            fs::create_dir_all(root.path().join("source").join(DATA)).unwrap();
            Self { root, path }
        })
    }

    fn file(&self, end: &str, name: &str) -> PathBuf {
        self.root.path().join(end).join(DATA).join(name)
    }

    fn version(&self) -> Version {
        let mut rsync = Command::new("rsync");
        let output = rsync.arg("--version").env("PATH", &self.path).output();
        Version::parse(&String::from_utf8(output.unwrap().stdout).unwrap()).unwrap()
    }

    fn rsync(&self, mode: Mode) {
        let (sending, receiving) = UnixStream::pair().unwrap();
        let mut sender = Command::new("rsync")
            .args(mode.sender_options().split(' '))
            .args([".", "source/"])
            .current_dir(&self.root)
            .stdin(OwnedFd::from(sending.try_clone().unwrap()))
            .stdout(OwnedFd::from(sending))
            .spawn()
            .unwrap();
        let options = mode.receiver_options(Some(self.version()));
        let received = Command::new("sh")
            .args(["-c", RECEIVER, "rsync"])
            .args(options.replace("/input", "input").split(' '))
            .args(["source:source/", "copy/"])
            .current_dir(&self.root)
            .env("PATH", &self.path)
            .stdin(OwnedFd::from(receiving))
            .status();
        assert!(sender.wait().unwrap().success() && received.unwrap().success());
    }

    /// Copies a large file, lets `change` write to it, and makes a later pass.
    fn update(&self, name: &str, change: impl Fn(&File)) {
        let source = self.file("source", name);
        fs::write(&source, vec![b'y'; LENGTH as usize]).unwrap();
        self.rsync(Mode::Everything);
        let file = File::options().write(true).open(&source).unwrap();
        let modified = file.metadata().unwrap().modified().unwrap();
        change(&file);
        file.set_modified(modified).unwrap();
        let copy = self.root.path().join("copy");
        let list = suspects::prepare(&copy, &[Content(name.into())]).unwrap();
        if !list.is_empty() {
            fs::write(self.root.path().join("input"), list).unwrap();
            self.rsync(Mode::Listed);
        }
        self.rsync(Mode::Tree);
        let is_equal = read(&source) == read(&self.file("copy", name));
        assert!(is_equal, "{name} with rsync {}", self.version());
    }
}

fn read(path: &Path) -> Vec<u8> {
    fs::read(path).unwrap()
}

#[test]
fn file_whose_end_has_become_zeros_arrives() {
    for ends in Ends::for_each_receiver() {
        ends.update("file", |file| {
            file.write_all_at(&[0; 4096], LENGTH - 4096).unwrap()
        });
    }
}

#[test]
fn large_files_with_the_characters_of_patterns_in_their_names_arrive() {
    for ends in Ends::for_each_receiver() {
        for name in [r"a\[b", r"a\*b", "[a]*?", "- a\nb"] {
            ends.update(name, |file| file.write_all_at(b"changed", 7).unwrap());
        }
    }
}

#[test]
fn new_holes_arrive_unless_the_receiver_is_old() {
    for ends in Ends::for_each_receiver() {
        ends.update("file", |file| {
            file.write_all_at(b"end", 8 * LENGTH).unwrap()
        });
        let bytes = fs::metadata(ends.file("copy", "file")).unwrap().blocks() * 512;
        assert!(bytes < 4 * LENGTH || ends.version() < MAKES_HOLES_IN_PLACE);
    }
}

#[test]
fn survey_has_what_a_target_with_0_6_0_needs_to_verify_its_copy() {
    #[derive(Deserialize)]
    struct Released {
        root_group: u32,
        root_ids: Option<RootIds>,
        has_digests: bool,
    }
    let survey = Survey {
        token: 1,
        fingerprint: Fingerprint::default(),
        usage: Usage::default(),
        suspects: None,
        is_incremental: true,
        labels: Labels::new(),
        root_ids: RootIds { user: 7, group: 8 },
        root_group: 0,
        has_digests: true,
    };
    let bytes = rmp_serde::to_vec_named(&survey).unwrap();
    let read: Released = rmp_serde::from_slice(&bytes).unwrap();
    assert!(read.has_digests && read.root_group == 0);
    assert_eq!(read.root_ids, Some(survey.root_ids));
    let own: Survey = rmp_serde::from_slice(&bytes).unwrap();
    assert_eq!(own.root_ids, survey.root_ids);
}
