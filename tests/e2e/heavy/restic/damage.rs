//! Damaged files in a repository's directory, and in the cache.

use std::fs;
use std::os::unix::net::UnixListener;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use orchd_node::restic::{Failure, IfMissing, Tree};
use xtask_base::restic::{NEWEST, OLDEST};

use super::{Client, TAG, empty_repository, fails_with, ids, shell, with_restic};

const ODD_FILES: &str = r#"mkdir -p a/b z; mkfifo pipe; cd a; head -c 3000000 /dev/urandom >large
    ln large twin; ln -s /nowhere link; ln -s "$(printf 'caf\351')" odd; mkfifo pipe; touch empty
    echo x >"$(printf 'caf\351 "\\\n9 size=1')"; touch $(printf %0250d 0); mknod null c 1 3
    chown 4000000000:4000000000 empty; touch -d 1960-01-01 empty
    setfattr -n user.note -v 0x000aff b; setfattr -n user.empty b; setfacl -m u:72:r large"#;
/// With the row that each snapshot has.
const BYTES: u64 = 2 * 3_000_000 + 2 + 4;

#[test]
fn damage_is_found_with_the_oldest_restic() -> Result<()> {
    with_restic(OLDEST, play())
}

#[test]
fn damage_is_found_with_the_newest_restic() -> Result<()> {
    with_restic(NEWEST, play())
}

async fn play() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let root = directory.path();
    let client = Client::new(&root.display().to_string())?;
    let error = client
        .open(IfMissing::Fail)
        .await
        .err()
        .context("it exists")?;
    ensure!(
        matches!(error.downcast_ref(), Some(Failure::NoRepository(_))),
        "{error}"
    );
    shell(&empty_repository(), &format!("cp -r . {}", root.display()))?;
    shell(&client.files(), ODD_FILES)?;
    UnixListener::bind(client.files().join("a/socket"))?;
    let restic = client.restic().await?;
    let old = client.save(&restic, "old\n").await?;
    ensure!(restic.verify(&old).await? == BYTES && restic.bytes_done() == BYTES);
    every_file_is_needed(root, &client, &old).await?;

    // A tar archive cannot have this attribute.
    shell(&client.files(), "setfattr -n user.a=b -v c a/large")?;
    let new = client.save(&restic, "new\n").await?;
    ensure!(restic.verify(&new).await? == BYTES);
    ensure!(restic.snapshots(&["volume=other"]).await?.is_empty());

    let cached = format!("file=$(ls agent/restic/*/snapshots/*/{new}); truncate -s 99 $file");
    shell(client.directory.path(), &cached)?;
    ensure!(ids(&restic).await? == [old.as_str(), &new]);

    shell(root, &format!("truncate -s 99 snapshots/{new}"))?;
    fails_with(restic.has_snapshot(&new).await, &["cannot be read"])?;
    shell(client.directory.path(), "rm -r agent/restic files/*")?;
    fails_with(
        ids(&restic).await,
        &[&format!("snapshot {new:.8} cannot be read")],
    )?;
    let listing = restic.readable_snapshots(&[TAG]).await?;
    ensure!(listing.unreadable == [new] && listing.snapshots.len() == 1);
    restic.restore(&old, Tree::Directory(client.files())).await
}

/// The client's cache has the intact snapshot, index and directories.
async fn every_file_is_needed(root: &Path, client: &Client, id: &str) -> Result<()> {
    let restic = client.restic().await?;
    let files = shell(root, "find data index snapshots -type f")?;
    ensure!(files.lines().count() >= 4, "{files}");
    for name in files.lines() {
        let path = root.join(name);
        let intact = fs::read(&path)?;
        let mut flipped = intact.clone();
        // In a pack, this is in the first blob: a file's data, or an innermost directory.
        flipped[20] ^= 1;
        fs::write(&path, flipped)?;
        is_noticed(root, client, id)
            .await
            .with_context(|| format!("a flipped byte in {name}"))?;
        fs::remove_file(&path)?;
        is_noticed(root, client, id)
            .await
            .with_context(|| format!("without {name}"))?;
        fs::write(&path, intact)?;
    }
    restic.verify(id).await.map(drop)
}

async fn is_noticed(root: &Path, client: &Client, id: &str) -> Result<()> {
    let verified = client.restic().await?.verify(id).await;
    let error = verified.err().context("it was verified")?.to_string();
    ensure!(
        !error.contains("panic") && !error.contains(".go:"),
        "{error}"
    );
    println!("{error}");
    let other = Client::new(&root.display().to_string())?;
    let target = Tree::Directory(other.files());
    let restored = other.restic().await?.restore(id, target).await;
    println!("{:#}", restored.err().context("it was restored")?);
    Ok(())
}
