//! The releases of Docker Engine that the lab can run, and their download.
//!
//! Each release is unpacked from Debian's packages into its own folder and not installed. So it
//! does not affect an engine that is installed on this machine. Thin hosts run these unpacked
//! engines, with this machine's runc. Full hosts have the newest engine and runc in their own
//! Debian.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use clap::builder::PossibleValue;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::cmd::Cmd;
use crate::search_path;
use crate::suite::Suite;

/// All releases that the lab can run. The first one must be the newest, which is the default.
const ENGINES: [Engine; 3] = [
    Engine::of("28", "forky", &["docker-cli", "tini-static"]),
    Engine::of("26", "trixie", &["docker-cli", "tini"]),
    Engine::of("20.10", "bookworm", &["tini"]),
];

/// The release of Debian that has the newest Docker Engine.
pub const NEWEST_SUITE: &str = ENGINES[0].suite;

/// Folder of the unpacked engines. It is outside of the workspace, so that all clones of the
/// repository on this machine share it.
const CACHE: &str = "/var/cache/orchd-lab/engines";
/// Environment variable that names the release of Docker Engine for new labs.
pub const VARIABLE: &str = "ORCH_ENGINE";

static CHOSEN: OnceLock<Engine> = OnceLock::new();

/// Sets the release of Docker Engine for all labs of this process that do not ask for a certain
/// one. Does nothing for `None`, or if an earlier call has set a release.
pub fn choose(engine: Option<Engine>) {
    if let Some(engine) = engine {
        CHOSEN.get_or_init(|| engine);
    }
}

/// A release of Docker Engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(into = "String")]
pub struct Engine {
    release: &'static str,
    /// The release of Debian that has this release of Docker Engine.
    suite: &'static str,
    /// Debian packages that this engine needs besides docker.io and containerd.
    packages: &'static [&'static str],
}

impl Engine {
    const fn of(
        release: &'static str,
        suite: &'static str,
        packages: &'static [&'static str],
    ) -> Self {
        Self {
            release,
            suite,
            packages,
        }
    }

    /// All releases that the lab can run, the newest first.
    pub fn all() -> &'static [Self] {
        &ENGINES
    }

    /// A list with only the oldest release that the lab can run.
    pub fn oldest() -> &'static [Self] {
        let oldest = Self::all().last();
        oldest.map(std::slice::from_ref).unwrap_or_default()
    }

    /// The engine of new labs: the one that was set with [`choose`], or else the one that
    /// [`VARIABLE`] names, or else the newest.
    pub fn chosen() -> Result<Self> {
        match (CHOSEN.get(), std::env::var(VARIABLE)) {
            (Some(&engine), _) => Ok(engine),
            (None, Ok(release)) => release.try_into(),
            (None, Err(_)) => Ok(ENGINES[0]),
        }
    }

    /// Whether this is the newest release of Docker Engine that the lab can run.
    pub fn is_newest(self) -> bool {
        self == ENGINES[0]
    }

    /// The release of the engine, as it is written on the command line.
    pub fn release(self) -> &'static str {
        self.release
    }

    /// The path of one of this engine's programs, such as `dockerd`, in the unpacked `usr/bin` or
    /// `usr/sbin`. If neither has the program, returns the path that it would have in `usr/bin`.
    pub fn program(self, name: &str) -> PathBuf {
        let folders = self.folders();
        let found = folders
            .iter()
            .map(|folder| folder.join(name))
            .find(|file| file.exists());
        found.unwrap_or_else(|| folders[0].join(name))
    }

    /// A value for the variable `PATH` that finds this engine's programs before the installed ones.
    pub fn path(self) -> String {
        let [programs, daemons] = self.folders();
        let path = search_path::value();
        format!("{}:{}:{path}", programs.display(), daemons.display())
    }

    fn folders(self) -> [PathBuf; 2] {
        let root = Path::new(CACHE).join(self.release).join("usr");
        [root.join("bin"), root.join("sbin")]
    }

    /// Downloads and unpacks this engine, unless that was done on this machine before.
    pub fn bring(self) -> Result<()> {
        let root = Path::new(CACHE).join(self.release);
        if root.exists() {
            return Ok(());
        }
        fs::create_dir_all(CACHE).with_context(|| {
            format!("cannot put Docker Engine into {CACHE}: run this as root once")
        })?;
        // Another process may be unpacking an engine right now. This waits until it has finished.
        let lock = File::create(Path::new(CACHE).join("lock"))?;
        lock.lock()?;
        if root.exists() {
            return Ok(());
        }
        println!(
            "setup: downloading Docker Engine {} from Debian {}",
            self.release, self.suite
        );
        // The engine is unpacked into a folder with a temporary name. The folder gets its final
        // name when it is complete, so an interrupted download is never used.
        let partial = root.with_extension("partial");
        if partial.exists() {
            fs::remove_dir_all(&partial)?;
        }
        self.unpack(&partial)
            .with_context(|| format!("cannot get Docker Engine {}", self.release))?;
        Ok(fs::rename(&partial, &root)?)
    }

    fn unpack(self, root: &Path) -> Result<()> {
        let lists = root.join("apt");
        let suite = Suite::fetch(self.suite, lists.clone())?;
        let packages = [&["docker.io", "containerd"], self.packages].concat();
        suite.unpack(&packages, root)?;
        Ok(fs::remove_dir_all(lists)?)
    }

    /// Checks that `dockerd` has this release, because Debian's testing suite moves on to newer
    /// ones. Another release is an error if the user has asked for this one, and otherwise only
    /// causes a warning, so that an older checkout still has a demo.
    pub fn check_version(self, dockerd: Cmd) -> Result<()> {
        let Self { release, suite, .. } = self;
        let version = dockerd.arg("--version").ok().with_context(|| {
            format!("the engine of Debian {suite} does not run here; try an older `--engine`")
        })?;
        if !self.matches(&version) {
            let message = format!(
                "Debian {suite} has supplied \"{}\" instead of Docker Engine {release}; update {}",
                version.trim(),
                file!()
            );
            ensure!(CHOSEN.get() != Some(&self), message);
            println!("warning: {message}");
        }
        Ok(())
    }

    /// Whether the output of `dockerd --version` names this release.
    fn matches(self, version: &str) -> bool {
        version.starts_with(&format!("Docker version {}.", self.release))
    }
}

impl TryFrom<String> for Engine {
    type Error = anyhow::Error;

    fn try_from(release: String) -> Result<Self> {
        let known = ENGINES.iter().find(|engine| engine.release == release);
        known.copied().with_context(|| {
            let all = ENGINES.map(|engine| engine.release).join(", ");
            format!("there is no engine {release:?}; the lab can run {all}")
        })
    }
}

impl<'de> Deserialize<'de> for Engine {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let release = String::deserialize(deserializer)?;
        release.try_into().map_err(D::Error::custom)
    }
}

impl From<Engine> for String {
    fn from(engine: Engine) -> Self {
        engine.release.to_owned()
    }
}

impl ValueEnum for Engine {
    fn value_variants<'a>() -> &'a [Self] {
        &ENGINES
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(PossibleValue::new(self.release))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_release_than_the_chosen_one_is_refused() {
        let engine = Engine::all()[0];
        let check = |version| engine.check_version(Cmd::new("echo").arg(version));
        choose(Some(engine));
        check("Docker version 28.5.2+dfsg4, build 3ef3c07").unwrap();
        let error = check("Docker version 29.1.3, build 28.0").unwrap_err();
        assert!(error.to_string().contains("29.1.3"), "{error}");
    }

    #[test]
    fn engine_release_20_10_is_accepted_but_its_abbreviation_20_is_refused() {
        let old = Engine::try_from("20.10".to_owned()).unwrap();
        assert_eq!(String::from(old), "20.10");
        let error = Engine::try_from("20".to_owned()).unwrap_err().to_string();
        assert!(error.contains("20.10"), "{error}");
    }
}
