//! Builds earlier commits of orchd from the project's history. The upgrade test installs the last
//! release on hosts. Benchmarks compare today's build with any commit.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use xtask_base::arch::Arch;
use xtask_base::cmd::Cmd;
use xtask_base::package::UNIT;
use xtask_base::wait::secs;
use xtask_base::workspace;

use crate::lab::{self, Host};

/// The commit of the last release.
const LAST: &str = "9c00a3b6";
const LAST_VERSION: &str = "0.6.0";
/// The commit of 0.3.0, the first release with both programs of [`Optimised`].
const OLDEST_OPTIMISED: &str = "da33f5c5";
/// Folder of the built commits. It is outside of the workspace, so that all clones of the
/// repository on this machine share it.
const CACHE: &str = "/var/cache/orchd-lab/released";

/// Builds the last release, unless that was done on this machine before.
pub fn prepare() -> Result<()> {
    build_once(LAST, &unpacked(), |source| {
        cargo_in(source, "xtask package --debug")?;
        let name = format!("orchd_{LAST_VERSION}_{}.deb", Arch::of_this_machine());
        fs::copy(source.join("target/package").join(name), package())?;
        let unpack = Cmd::new("dpkg-deb").arg("-x").arg(package());
        let unpack = unpack.arg(source.join("installed"));
        unpack.limit(secs(300)).ok().map(drop)
    })
}

/// Installs the last release on a full host, and waits until its orchd answers. [`prepare`] must
/// have built it.
pub fn install(host: Host) -> Result<()> {
    lab::install_package(host, &package())
}

/// The path of one of the last release's programs.
pub fn program(name: &str) -> PathBuf {
    unpacked().join("usr/bin").join(name)
}

/// The directory with the contents of [`package`].
fn unpacked() -> PathBuf {
    Path::new(CACHE).join(LAST)
}

fn package() -> PathBuf {
    unpacked().with_extension("deb")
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
        let is_recent = git("merge-base --is-ancestor").args([OLDEST_OPTIMISED, &build.commit]);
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
