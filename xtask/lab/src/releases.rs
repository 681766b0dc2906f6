//! Builds earlier releases of orchd from the project's history. Tests install them on hosts, and
//! then upgrade these hosts. Benchmarks compare today's build with them.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use xtask_base::arch::Arch;
use xtask_base::cmd::Cmd;
use xtask_base::package::UNIT;
use xtask_base::wait::secs;
use xtask_base::workspace;

use crate::lab::{self, Daemon, Host};

/// A released commit.
#[derive(Debug, Clone, Copy)]
pub struct Release {
    commit: &'static str,
    /// How the names of tests call it.
    ordinal: &'static str,
    /// Version that this release's orchd states with `--version`.
    pub version: &'static str,
    /// Whether the release has a Debian package. The first release had a script that installed its
    /// files instead.
    has_package: bool,
}

/// Version 0.1. Its orchd works in clusters up to level 1. The level is one number for everything
/// that all nodes of a cluster understand.
pub const FIRST: Release = Release {
    commit: "f15e996",
    ordinal: "first",
    version: "0.1.0",
    has_package: false,
};
/// Version 0.2. Its orchd works in clusters up to level 2. The level is one number for everything
/// that all nodes of a cluster understand.
pub const SECOND: Release = Release {
    commit: "b183286",
    ordinal: "second",
    version: "0.2.0",
    has_package: true,
};
/// Version 0.3. Its orchd works in clusters up to level 3.
pub const THIRD: Release = Release {
    commit: "da33f5c5",
    ordinal: "third",
    version: "0.3.0",
    has_package: true,
};
/// Version 0.4. Its orchd works in clusters up to level 4.
pub const FOURTH: Release = Release {
    commit: "62a85642",
    ordinal: "fourth",
    version: "0.4.0",
    has_package: true,
};
/// Version 0.5. Its orchd works in clusters up to level 5.
pub const FIFTH: Release = Release {
    commit: "a1800206",
    ordinal: "fifth",
    version: "0.5.0",
    has_package: true,
};
/// All releases, oldest first.
const ALL: [Release; 5] = [FIRST, SECOND, THIRD, FOURTH, FIFTH];

/// Builds the releases that these tests have in their names, as in `..._the_third_release_...`.
pub fn prepare_for(tests: &[String]) -> Result<()> {
    let is_named = |release: &&Release| {
        let words = format!("{}_release", release.ordinal);
        tests.iter().any(|test| test.contains(&words))
    };
    ALL.iter().filter(is_named).try_for_each(Release::prepare)
}

/// Folder of the built releases. It is outside of the workspace, so that all clones of the
/// repository on this machine share it.
const CACHE: &str = "/var/cache/orchd-lab/released";
/// Shell commands that install the first release on a host and start its orchd. They also work if a
/// package has installed a newer orchd there.
const INSTALL: &str = "
    systemctl disable --now orchd.socket orchd-standin
    set -e
    cp --recursive --remove-destination /released/. /
    systemctl daemon-reload
    systemctl enable orchd.service
    systemctl restart orchd.service";

impl Release {
    /// The path of one of this release's programs.
    pub fn program(&self, name: &str) -> PathBuf {
        self.files().join("usr/bin").join(name)
    }

    /// The folder with the files that this release installs. They are in the same places as below a
    /// host's root.
    fn files(&self) -> PathBuf {
        Path::new(CACHE).join(self.commit)
    }

    fn package(&self) -> PathBuf {
        self.files().with_extension("deb")
    }

    /// Builds this release, unless that was done on this machine before.
    fn prepare(&self) -> Result<()> {
        build_once(self.commit, &self.files(), |source| self.build(source))
    }

    /// Builds this release in the folder `source`. The files to install are then in its subfolder
    /// `installed`, and the package, if the release has one, is beside `source`.
    fn build(&self, source: &Path) -> Result<()> {
        let target = source.join("target");
        let cargo = |words: &str| cargo_in(source, words);
        let installed = source.join("installed");
        if self.has_package {
            cargo("xtask package --debug")?;
            let name = format!(
                "package/orchd_{}_{}.deb",
                self.version,
                Arch::of_this_machine()
            );
            fs::copy(target.join(name), self.package())?;
            let unpack = Cmd::new("dpkg-deb").arg("-x").arg(self.package());
            return unpack.arg(installed).limit(secs(300)).ok().map(drop);
        }
        cargo("xtask build-ebpf")?;
        cargo("build --quiet --package orchd --package orchctl")?;
        // The installation script takes the programs from a folder `release`. Here, this folder is
        // a link to debug builds, because these take only a third of the time to make.
        let built = source.join("built");
        fs::create_dir_all(&built)?;
        let release = built.join("release");
        if !release.exists() {
            symlink(target.join("debug"), release)?;
        }
        let install = Cmd::new("sh").arg(source.join("packaging/install"));
        let install = install.env("CARGO_TARGET_DIR", &built);
        install.env("DESTDIR", installed).ok().map(drop)
    }

    /// Installs this release on a full host, in place of any other release, and waits until its
    /// orchd answers. [`prepare_for`] must have built the release.
    pub fn install(&self, host: Host) -> Result<()> {
        if self.has_package {
            return lab::install_package(host, &self.package());
        }
        let copy = Cmd::new("cp").arg("--recursive").arg(self.files());
        copy.arg(host.path("/released")?).ok()?;
        host.cmd("sh")?
            .args(["-c", INSTALL])
            .limit(secs(120))
            .ok()?;
        fs::remove_dir_all(host.path("/released")?)?;
        host.answers(Daemon::Orchd)
    }
}

/// Creates the directory `files`, unless it exists. `build` gets a directory with the commit's
/// source, and leaves the files in its subdirectory `installed`.
fn build_once(commit: &str, files: &Path, build: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    if files.exists() {
        return Ok(());
    }
    println!("setup: building commit {commit} (minutes, once on this machine)");
    // The source stays if the build is interrupted. The next build then continues in it.
    let source = PathBuf::from(format!("{}.source", files.display()));
    fs::create_dir_all(&source)?;
    let unpack = format!("git archive {commit} | tar -x -C \"$0\"");
    let git = Cmd::new("sh").args(["-c", &unpack]).arg(&source);
    git.dir(workspace::root()).ok()?;
    build(&source).with_context(|| format!("cannot build commit {commit}"))?;
    fs::rename(source.join("installed"), files)?;
    Ok(fs::remove_dir_all(source)?)
}

fn cargo_in(source: &Path, words: &str) -> Result<()> {
    let cargo = workspace::cargo().dir(source).env_remove("ORCH_BPF_OBJECT");
    let cargo = cargo.env("CARGO_TARGET_DIR", source.join("target"));
    cargo.words(words).limit(secs(3600)).through_ok()
}

/// The optimised daemon of any commit since release 0.3.
#[derive(Debug, Clone)]
pub struct Optimised {
    /// The first eight digits of the commit's hash.
    pub commit: String,
}

impl Optimised {
    const PROGRAMS: [&str; 2] = ["orchd", "orchd-wireguard"];

    /// Builds a revision, such as a hash or a tag, unless that was done on this machine before.
    pub fn prepare(revision: &str) -> Result<Self> {
        let git = |words| Cmd::new("git").dir(workspace::root()).words(words);
        let hash = git("rev-parse --verify --short=8").arg(format!("{revision}^{{commit}}"));
        let hash = hash
            .ok()
            .with_context(|| format!("{revision} is no commit of this repository"))?;
        let build = Self {
            commit: hash.trim().to_owned(),
        };
        let is_recent = git("merge-base --is-ancestor").args([THIRD.commit, &build.commit]);
        ensure!(
            is_recent.output()?.success(),
            "{revision} is too old: choose release 0.3 or later"
        );
        build_once(&build.commit, &build.files(), |source| {
            let programs = Self::PROGRAMS.join(" --bin ");
            cargo_in(
                source,
                &format!("build --release --workspace --bin {programs}"),
            )?;
            let (built, installed) = (source.join("target/release"), source.join("installed"));
            fs::create_dir_all(&installed)?;
            fs::copy(source.join(UNIT), installed.join("unit"))?;
            for program in Self::PROGRAMS {
                fs::copy(built.join(program), installed.join(program))?;
            }
            Ok(())
        })?;
        Ok(build)
    }

    fn files(&self) -> PathBuf {
        Path::new(CACHE).join(format!("{}.optimised", self.commit))
    }

    /// Mounts programs and unit over today's on one thin host, for all later starts of its orchd.
    pub fn install(&self, host: Host) -> Result<()> {
        let unit = [self.files().join("unit"), workspace::root().join(UNIT)];
        host.cmd("mount")?.arg("--bind").args(unit).ok()?;
        for program in Self::PROGRAMS {
            let files = [self.files().join(program), workspace::binary(program)];
            host.cmd("mount")?.arg("--bind").args(files).ok()?;
        }
        Ok(())
    }
}
