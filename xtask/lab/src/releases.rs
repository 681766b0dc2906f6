//! Builds earlier releases of orchd from the project's history. Tests install them on hosts, and
//! then upgrade these hosts.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use xtask_base::arch::Arch;
use xtask_base::cmd::Cmd;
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
/// All releases, oldest first.
const ALL: [Release; 4] = [FIRST, SECOND, THIRD, FOURTH];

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
        if self.files().exists() {
            return Ok(());
        }
        let Self {
            commit, version, ..
        } = self;
        println!("setup: building orchd {version} (minutes, once on this machine)");
        // This folder with the source stays if the build is interrupted. The next build then
        // continues in it.
        let source = self.files().with_extension("source");
        fs::create_dir_all(&source)?;
        self.build(&source)
            .with_context(|| format!("cannot build commit {commit}"))?;
        fs::rename(source.join("installed"), self.files())?;
        Ok(fs::remove_dir_all(source)?)
    }

    /// Builds this release in the folder `source`. The files to install are then in its subfolder
    /// `installed`, and the package, if the release has one, is beside `source`.
    fn build(&self, source: &Path) -> Result<()> {
        let unpack = format!("git archive {} | tar -x -C \"$0\"", self.commit);
        let git = Cmd::new("sh").args(["-c", &unpack]).arg(source);
        git.dir(workspace::root()).ok()?;
        let target = source.join("target");
        let cargo = |words: &str| {
            let cargo = workspace::cargo()
                .dir(source)
                .env("CARGO_TARGET_DIR", &target);
            cargo.words(words).limit(secs(3600)).through_ok()
        };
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
