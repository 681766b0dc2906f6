//! Tests of image archives and file archives.

mod company;
mod comparison;
mod store;

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::PathBuf;
use std::time::Duration;

use serde_json::json;
use tempfile::TempDir;

use crate::manifest::{Checkout, Role};
use crate::pack::{MAX_BYTES, Tree};
use crate::unpack::{Directory, Update, Wanted, Writes};
use crate::{Blob, Store, digest_of, image};

fn store() -> (TempDir, Store) {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::new(directory.path().join("blobs"));
    (directory, store)
}

fn blob(mut content: &[u8]) -> Blob {
    digest_of(&mut content).unwrap()
}

/// Sweeps as a node does once the time `later` has passed. Only the blob `used` has a user.
fn sweep(store: &Store, later: Duration, used: &Blob) {
    let may_delete =
        |digest, age: Duration| digest != Some(used.digest) && age + later > Blob::UPLOAD_PERIOD;
    store.sweep(may_delete).unwrap();
}

#[test]
fn image_has_the_same_blobs_however_its_layers_are_compressed() {
    let layer = b"layer ".repeat(50_000);
    let rootfs = json!({"diff_ids": [blob(&layer).digest]});
    let config = json!({"os": "linux", "architecture": "arm64", "rootfs": rootfs}).to_string();
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&layer).unwrap();
    let frame =
        |part| ruzstd::encoding::compress_to_vec(part, ruzstd::encoding::CompressionLevel::Fastest);
    let skippable = vec![0x50, 0x2a, 0x4d, 0x18, 1, 0, 0, 0, 7];
    let zstd = [frame(&layer[..1000]), skippable, frame(&layer[1000..])].concat();
    for stored in [layer.clone(), gzip.finish().unwrap(), zstd] {
        let mut archive = tar::Builder::new(Vec::new());
        let manifest = br#"[{"Config": "c"}]"#;
        for (name, content) in [
            ("l", &stored[..]),
            ("c", config.as_bytes()),
            ("index.json", b"{}"),
            ("manifest.json", manifest),
        ] {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            archive.append_data(&mut header, name, content).unwrap();
        }
        let (_directory, store) = store();
        let id = image::ingest(&store, &mut &archive.into_inner().unwrap()[..], |_| false).unwrap();
        sweep(&store, Blob::RELEASE_PERIOD * 2, &blob(b""));
        assert!(!store.has(&blob(b"{}")));
        let blobs = image::blobs(&store, &id).unwrap();
        assert_eq!(blobs, [blob(config.as_bytes()), blob(&layer)]);
        let size = |omitted| {
            let mut archive = Vec::new();
            let image = image::Archive {
                name: "a:1".to_owned(),
                blobs: blobs.clone(),
                omitted,
                is_isolated: false,
            };
            image::write_archive(&store, &image, &mut archive).unwrap();
            archive.len()
        };
        assert!(size(0) > size(1) + layer.len());
    }
}

fn checkout(root: &std::path::Path) -> Checkout {
    let found = root.metadata().unwrap();
    Checkout {
        id: 1,
        uid: found.uid(),
        gid: found.gid(),
    }
}

/// A project directory, and a volume that gets its files.
struct Project {
    root: TempDir,
    local: PathBuf,
    volume: Directory,
}

impl Project {
    fn with(files: &[(&str, &str)]) -> Self {
        let root = tempfile::tempdir().unwrap();
        let (local, volume) = (root.path().join("local"), root.path().join("_data"));
        fs::create_dir(&volume).unwrap();
        for (name, content) in files {
            fs::create_dir_all(local.join(name).parent().unwrap()).unwrap();
            fs::write(local.join(name), content).unwrap();
        }
        Self {
            root,
            local,
            volume: Directory(volume),
        }
    }

    fn ship(&self, update: Update, sync: u64) -> io::Result<()> {
        self.ship_after(update, sync, || {})
    }

    /// `meanwhile` runs whenever the archive is opened.
    fn ship_after(&self, update: Update, sync: u64, meanwhile: impl Fn()) -> io::Result<()> {
        let (tree, mut bytes) = (Tree::scan(&self.local, &[])?, Vec::new());
        let manifest = tree.manifest(checkout(&self.local), |_| Role::Tracked)?;
        tree.with_manifest(manifest, None).write(&mut bytes)?;
        let archive = blob(&bytes).digest;
        self.volume.update(
            &Wanted {
                archive,
                update,
                sync,
            },
            || {
                meanwhile();
                Ok(&bytes[..])
            },
        )
    }

    fn read(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.volume.0.join(name)).ok()
    }
}

#[test]
fn files_arrive_with_modes_links_and_odd_names_and_times_do_not_matter() {
    let long = "n".repeat(200);
    let project = Project::with(&[("bin/run", "x"), (&long, "long")]);
    let odd = OsStr::from_bytes(b"caf\xe9");
    fs::write(project.local.join(odd), "odd").unwrap();
    fs::set_permissions(
        project.local.join("bin/run"),
        Permissions::from_mode(0o4750),
    )
    .unwrap();
    symlink("/nowhere", project.local.join("link")).unwrap();
    project.ship(Update::UnlessWritten, 0).unwrap();
    let copy = &project.volume.0;
    assert_eq!(
        fs::metadata(copy.join("bin/run")).unwrap().mode() & 0o7777,
        0o4750
    );
    let digest = |root| Tree::scan(root, &[]).unwrap().blob().unwrap();
    assert_eq!(digest(copy), digest(&project.local));
    assert!(copy.join(odd).exists() && project.volume.is_unchanged());
}

#[test]
fn update_replaces_and_removes_files_beside_those_of_tasks() {
    let project = Project::with(&[("a", "1"), ("old/b", "1")]);
    project.ship(Update::UnlessWritten, 0).unwrap();
    fs::create_dir(project.volume.0.join("mount-point")).unwrap();
    fs::write(project.local.join("a"), "2").unwrap();
    fs::remove_dir_all(project.local.join("old")).unwrap();
    project.ship(Update::UnlessWritten, 0).unwrap();
    assert_eq!(project.read("a").unwrap(), "2");
    assert!(!project.volume.0.join("old").exists());

    fs::write(project.volume.0.join("upload"), "data").unwrap();
    assert!(!project.volume.is_unchanged());
    fs::write(project.local.join("a"), "3").unwrap();
    project.ship(Update::UnlessWritten, 0).unwrap();
    assert_eq!(
        [project.read("a").unwrap(), project.read("upload").unwrap()],
        ["3", "data"]
    );
}

#[test]
fn every_kind_of_write_is_noticed_but_no_mount_point() {
    for (script, expected) in [
        ("mkdir -p mount/point; mkfifo pipe", Writes::None),
        ("touch installed", Writes::Metadata),
        ("mkdir -p mount/other", Writes::Metadata),
        ("chmod 400 sub/a", Writes::Metadata),
        ("chmod 711 .", Writes::Metadata),
        ("rm sub/a", Writes::Content),
        ("mv sub other", Writes::Content),
        (": >sub/a", Writes::Content),
        ("ln -s sub link", Writes::Content),
    ] {
        let project = Project::with(&[("sub/a", "1")]);
        project.ship(Update::UnlessWritten, 0).unwrap();
        let volume = &project.volume;
        volume.expect_mount_points(&["mount/point".into()]).unwrap();
        let mut shell = std::process::Command::new("sh");
        let status = shell.args(["-ec", script]).current_dir(&volume.0).status();
        assert!(status.unwrap().success());
        assert_eq!(volume.writes(), expected, "{script}");
    }
}

#[test]
fn update_keeps_empty_files_and_modes_also_if_the_record_had_no_details() {
    let project = Project::with(&[("key", "1")]);
    let (local, volume) = (&project.local, &project.volume);
    let chmod = |path, mode| fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    chmod(local.join("key"), 0o644);
    project.ship(Update::UnlessWritten, 0).unwrap();
    let path = project.root.path().join(crate::unpack::RECORD);
    let mut record: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    record.as_object_mut().unwrap().remove("details").unwrap();
    fs::write(path, record.to_string()).unwrap();
    assert!(volume.is_unchanged());
    volume.expect_mount_points(&[]).unwrap();
    assert!(volume.is_unchanged());

    chmod(volume.0.join("key"), 0o600);
    fs::write(volume.0.join("installed"), "").unwrap();
    chmod(local.join("key"), 0o744);
    for content in ["2", "3"] {
        fs::write(local.join("key"), content).unwrap();
        project.ship(Update::UnlessWritten, 0).unwrap();
        assert_eq!(project.read("key").unwrap(), content);
        assert_eq!(
            volume.0.join("key").metadata().unwrap().mode() & 0o777,
            0o700
        );
        assert!(project.read("installed").is_some() && !volume.is_unchanged());
    }
}

#[test]
fn missing_directories_are_created_and_no_link_is_followed() {
    let project = Project::with(&[("conf/a", "1"), ("logs/a", "1")]);
    project.ship(Update::UnlessWritten, 0).unwrap();
    let volume = &project.volume;
    symlink(&project.local, volume.0.join("link")).unwrap();
    for path in ["new/sub", "conf/a", "link/new"] {
        volume.create_if_missing(path.as_ref()).unwrap();
    }
    assert!(volume.0.join("new/sub").is_dir() && !project.local.join("new").exists());
}

#[test]
fn data_gets_local_files_only_when_it_is_new_or_synced_once() {
    let project = Project::with(&[("a", "1"), ("b", "1")]);
    project.ship(Update::Never, 0).unwrap();
    fs::write(project.local.join("a"), "2").unwrap();
    fs::remove_file(project.local.join("b")).unwrap();
    project.ship(Update::Never, 0).unwrap();
    assert_eq!(project.read("a").unwrap(), "1");
    project.ship(Update::Never, 5).unwrap();
    assert_eq!(
        [project.read("a").unwrap(), project.read("b").unwrap()],
        ["2", "1"]
    );
    fs::write(project.volume.0.join("a"), "written").unwrap();
    project.ship(Update::Never, 5).unwrap();
    assert_eq!(project.read("a").unwrap(), "written");
}

#[test]
fn symbolic_link_in_the_volume_is_replaced_and_never_followed() {
    let project = Project::with(&[("etc/passwd", "1"), ("file", "1")]);
    project.ship(Update::Always, 0).unwrap();
    let outside = project.root.path().join("outside");
    fs::create_dir(&outside).unwrap();
    fs::remove_dir_all(project.volume.0.join("etc")).unwrap();
    fs::remove_file(project.volume.0.join("file")).unwrap();
    symlink(&outside, project.volume.0.join("etc")).unwrap();
    symlink(outside.join("file"), project.volume.0.join("file")).unwrap();
    fs::write(project.local.join("file"), "2").unwrap();
    project.ship(Update::Always, 0).unwrap();
    assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
    assert_eq!(project.read("etc/passwd").unwrap(), "1");
}

#[test]
fn interrupted_update_is_repeated_and_not_mistaken_for_a_write() {
    let project = Project::with(&[("a", "1"), ("b", &"x".repeat(5000))]);
    let mut bytes = Vec::new();
    Tree::scan(&project.local, &[])
        .unwrap()
        .write(&mut bytes)
        .unwrap();
    let wanted = Wanted {
        archive: blob(&bytes).digest,
        update: Update::Never,
        sync: 0,
    };
    project
        .volume
        .update(&wanted, || Ok(&bytes[..3000]))
        .unwrap_err();
    project.ship(Update::Never, 0).unwrap();
    assert!(project.read("b").unwrap().len() == 5000 && project.volume.is_unchanged());
}

#[test]
fn write_during_an_update_is_kept() {
    let project = Project::with(&[("a", "1"), ("b", "1")]);
    project.ship(Update::UnlessWritten, 0).unwrap();
    fs::write(project.local.join("a"), "2").unwrap();
    let write = || fs::write(project.volume.0.join("a"), "written").unwrap();
    project.ship_after(Update::UnlessWritten, 0, write).unwrap();
    assert_eq!(project.read("a").unwrap(), "written");
}

#[test]
fn file_that_is_open_for_writing_is_neither_replaced_nor_removed() {
    let project = Project::with(&[("db", "1"), ("logs/old", "1"), ("code", "1")]);
    project.ship(Update::UnlessWritten, 0).unwrap();
    let open = |name| {
        fs::File::options()
            .append(true)
            .open(project.volume.0.join(name))
    };
    let files = ["db", "logs/old"].map(|name| open(name).unwrap());
    fs::write(project.local.join("db"), "2").unwrap();
    fs::write(project.local.join("code"), "2").unwrap();
    fs::remove_dir_all(project.local.join("logs")).unwrap();
    project.ship(Update::UnlessWritten, 0).unwrap();
    for mut file in files {
        io::Write::write_all(&mut file, b" and more").unwrap();
    }
    let contents = ["db", "logs/old", "code"].map(|name| project.read(name).unwrap());
    assert_eq!(contents, ["1 and more", "1 and more", "2"]);
    assert!(!project.volume.is_unchanged());
}

#[test]
fn rollback_after_an_interrupted_sync_leaves_the_data() {
    let project = Project::with(&[("a", "1"), ("b", "1")]);
    project.ship(Update::Never, 0).unwrap();
    fs::write(project.volume.0.join("a"), "written").unwrap();
    // A directory with contents stops the sync halfway.
    fs::remove_file(project.volume.0.join("b")).unwrap();
    fs::create_dir_all(project.volume.0.join("b/c")).unwrap();
    project.ship(Update::Never, 1).unwrap_err();
    fs::write(project.volume.0.join("a"), "written again").unwrap();
    fs::remove_dir_all(project.volume.0.join("b")).unwrap();
    for update in [Update::Never, Update::UnlessWritten] {
        project.ship(update, 0).unwrap();
        assert_eq!(project.read("a").unwrap(), "written again");
        assert_eq!(project.read("b"), None);
    }
}

#[test]
fn resumed_update_keeps_what_was_written_meanwhile() {
    let project = Project::with(&[("a", "1"), ("b", "1")]);
    project.ship(Update::Always, 0).unwrap();
    fs::remove_file(project.volume.0.join("b")).unwrap();
    fs::create_dir_all(project.volume.0.join("b/c")).unwrap();
    fs::write(project.local.join("new"), "2").unwrap();
    project.ship(Update::Always, 0).unwrap_err();
    fs::write(project.volume.0.join("a"), "written").unwrap();
    project.ship(Update::UnlessWritten, 0).unwrap();
    let contents = ["a", "new"].map(|name| project.read(name).unwrap());
    assert_eq!(contents, ["written", "2"]);
    assert!(project.volume.0.join("b/c").exists());
}

#[test]
fn file_and_directory_can_replace_each_other() {
    let project = Project::with(&[("a", "1"), ("b/c", "1")]);
    project.ship(Update::UnlessWritten, 0).unwrap();
    fs::remove_dir_all(&project.local).unwrap();
    fs::create_dir_all(project.local.join("a")).unwrap();
    for name in ["a/c", "b"] {
        fs::write(project.local.join(name), "2").unwrap();
    }
    project.ship(Update::UnlessWritten, 0).unwrap();
    assert_eq!(
        ["a/c", "b"].map(|name| project.read(name).unwrap()),
        ["2"; 2]
    );
    assert!(project.volume.is_unchanged());
}

#[test]
fn directory_above_the_limit_is_refused_without_reading_it() {
    let project = Project::with(&[("data/big", "")]);
    let big = fs::File::create(project.local.join("data/big")).unwrap();
    big.set_len(MAX_BYTES + 1).unwrap();
    let error = Tree::scan(&project.local, &[]).unwrap_err().to_string();
    assert!(
        error.ends_with("local exceeds the limit of 1 GiB or 50000 files"),
        "{error}"
    );
    let without = Tree::scan(&project.local, &[project.local.join("data")]).unwrap();
    assert_eq!(without.files().count(), 0);
}

#[test]
fn fingerprint_ignores_git_and_the_umask_but_no_mode_that_a_task_depends_on() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let fingerprint = |mode| {
        fs::write(root.join("script"), "true").unwrap();
        fs::set_permissions(root.join("script"), Permissions::from_mode(mode)).unwrap();
        let tree = Tree::scan(root, &[]).unwrap();
        tree.fingerprint(checkout(root)).unwrap()
    };
    let first = fingerprint(0o644);
    fs::create_dir(root.join(".git")).unwrap();
    assert_eq!(fingerprint(0o664), first);
    for mode in [0o755, 0o600, 0o666] {
        assert_ne!(fingerprint(mode), first, "{mode:o}");
    }
}

#[test]
fn platform_is_parsed_and_written_as_the_engine_reads_it() {
    let platform: image::Platform = "linux/arm/v7".parse().unwrap();
    assert_eq!(platform.to_string(), "linux/arm/v7");
    assert_eq!(
        platform.to_json(),
        r#"{"os":"linux","architecture":"arm","variant":"v7"}"#
    );
    for text in ["", "arm64", "linux/", "a/b/c/d"] {
        assert!(text.parse::<image::Platform>().is_err(), "{text}");
    }
}

#[test]
fn data_keeps_times_and_hard_links_through_an_update() {
    let project = Project::with(&[("db/table", "")]);
    let (local, volume) = (&project.local, &project.volume);
    fs::hard_link(local.join("db/table"), local.join("link")).unwrap();
    let names = ["", "db", "db/table", "link"];
    for content in ["one", "two"] {
        fs::write(local.join("link"), content).unwrap();
        for name in names {
            let file = fs::File::open(local.join(name)).unwrap();
            file.set_modified(std::time::UNIX_EPOCH + std::time::Duration::from_secs(77))
                .unwrap();
        }
        let (tree, mut bytes) = (Tree::scan(local, &[]).unwrap(), Vec::new());
        tree.with_times_and_links().write(&mut bytes).unwrap();
        let wanted = Wanted {
            archive: blob(&bytes).digest,
            update: Update::UnlessWritten,
            sync: 0,
        };
        volume.update(&wanted, || Ok(&bytes[..])).unwrap();
        let found = |name| fs::metadata(volume.0.join(name)).unwrap();
        assert_eq!(names.map(|name| found(name).mtime()), [77; 4]);
        assert_eq!(found("link").ino(), found("db/table").ino());
        assert_eq!(project.read("link").unwrap(), content);
        assert!(volume.is_unchanged());
    }
    fs::write(volume.0.join("link"), "own").unwrap();
    assert_eq!(volume.writes(), Writes::Content);
}
