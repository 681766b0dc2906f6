//! orchd's calls of the oldest and the newest restic, without a cluster.
//!
//! `empty` is a repository with the password `secret`. Its key has the lowest scrypt parameters,
//! which saves half a CPU second in each of about a thousand runs.

mod damage;
mod matrix;
mod outages;
mod proxy;
mod server;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Result, bail};
use clap::Parser as _;
use nix::sched::{CloneFlags, unshare};
use orch_core::objects::Repository;
use orch_lab::story::stage::contains;
use orchd_node::options::Options;
use orchd_node::restic::{Deletions, IfMissing, NewSnapshot, Restic, Timeouts, Tree};
use tempfile::TempDir;
use xtask_base::cmd::Cmd;
use xtask_base::{restic, workspace};

const TAG: &str = "volume=db";
const SHORT_RETRIES: Timeouts = Timeouts {
    retry: Duration::from_secs(2),
    ..Timeouts::QUERY
};

/// Runs a test with the restic of a release of Debian, which only its own threads see.
fn with_restic(suite: &str, test: impl Future<Output = Result<()>>) -> Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    Cmd::new("mount").words("--make-rprivate /").ok()?;
    let mount = Cmd::new("mount").arg("--bind").arg(restic::program(suite));
    mount.arg("/usr/bin/restic").ok()?;
    tokio::runtime::Runtime::new()?.block_on(test)
}

fn empty_repository() -> PathBuf {
    workspace::root().join("tests/e2e/heavy/restic/empty")
}

fn shell(directory: &Path, script: &str) -> Result<String> {
    Cmd::new("sh").args(["-ec", script]).dir(directory).ok()
}

fn fails_with<T>(result: Result<T>, wanted: &[&str]) -> Result<()> {
    match result {
        Ok(_) => bail!("it has succeeded, instead of failing with {wanted:?}"),
        Err(error) => contains(&format!("{error:#}"), wanted),
    }
}

/// A node with a cache of its own.
struct Client {
    directory: TempDir,
    options: Arc<Options>,
    repository: Repository,
}

impl Client {
    fn new(address: &str) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().display().to_string();
        let options = Options::try_parse_from(["orchd", "--state-dir", &path, "--run-dir", &path])?;
        // RESTIC_HOST must not hide any snapshot.
        let secret = format!(
            "RESTIC_REPOSITORY={address}\nRESTIC_PASSWORD=secret\nRESTIC_HOST=other\n\
             AWS_ACCESS_KEY_ID={}\nAWS_SECRET_ACCESS_KEY={}\nAWS_DEFAULT_REGION=us-east-1",
            server::USER,
            server::PASSWORD
        );
        fs::create_dir(directory.path().join("files"))?;
        Ok(Self {
            directory,
            options: Arc::new(options),
            repository: Repository::parse(secret.as_bytes()).map_err(anyhow::Error::msg)?,
        })
    }

    async fn restic(&self) -> Result<Restic> {
        let restic = Restic::new(&self.options, self.repository.clone()).await?;
        Ok(restic.with_transfer_timeouts(SHORT_RETRIES))
    }

    async fn open(&self, if_missing: IfMissing) -> Result<Restic> {
        Restic::open(&self.options, self.repository.clone(), if_missing).await
    }

    fn files(&self) -> PathBuf {
        self.directory.path().join("files")
    }

    /// Writes `a/b/row` in its files, and saves all of them.
    async fn save(&self, restic: &Restic, row: &str) -> Result<String> {
        fs::create_dir_all(self.files().join("a/b"))?;
        fs::write(self.files().join("a/b/row"), row)?;
        let snapshot = NewSnapshot {
            tree: Tree::Directory(self.files()),
            host: "cluster".to_owned(),
            tags: vec![TAG.to_owned()],
            time: SystemTime::now().into(),
            deletions: Deletions::Fail,
            parent: None,
        };
        restic.back_up(snapshot).await
    }
}

async fn ids(restic: &Restic) -> Result<Vec<String>> {
    let snapshots = restic.snapshots(&[TAG]).await?;
    Ok(snapshots.into_iter().map(|listed| listed.id).collect())
}
