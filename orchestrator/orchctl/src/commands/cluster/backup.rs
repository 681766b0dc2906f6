//! `swarm backup` and `swarm restore`: the swarm as a file, or from a repository.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use anyhow::{Context, Result};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use jiff::Timestamp;
use orch_api_types::orch::{Backup, RestoredSwarm, Token};
use orch_project::branch::Egress;
use serde_json::{Value, json};

use crate::commands::swarm::{locks_managers, manager_address};
use crate::{args::SwarmRestore, client::Client, input, model::Swarm, output, view};

/// Writes the backup to a file, and prints the key that opens it.
pub async fn make(client: &Client, quiet: bool, file: &Path) -> Result<()> {
    let backup: Backup = client.post_orch("/swarm/backup").json().await?;
    let content = STANDARD.decode(backup.backup);
    let content = content.context("the daemon's backup is not base64")?;
    write(file, &content).with_context(|| format!("cannot write {}", file.display()))?;
    if quiet {
        output::line(&backup.key)?;
    } else {
        output::print(&view::backed_up(file, &backup.key))?;
    }
    Ok(())
}

/// Lets the daemon continue the swarm from the file or the repository.
pub async fn restore(client: &Client, args: &SwarmRestore) -> Result<()> {
    let mut request = json!({
        "ListenAddr": args.addresses.listen_addr,
        "AdvertiseAddr": args.addresses.advertise_addr.as_deref().unwrap_or_default(),
        "DataPathAddr": args.addresses.data_path_addr.as_deref().unwrap_or_default(),
        "Rehearsal": args.rehearsal,
        "Egress": args.egress.unwrap_or_default(),
    });
    if let Some(repository) = &args.from {
        request["Repository"] = json!(read_as_base64(repository)?);
        request["Snapshot"] = json!(args.snapshot);
        return restore_snapshot(client, args, &request).await;
    }
    let file = args
        .file
        .as_ref()
        .context("name a backup file, or --from")?;
    request["Backup"] = json!(read_as_base64(file)?);
    let key = match &args.key_file {
        Some(path) => fs::read_to_string(path).with_context(|| cannot_read(path))?,
        None => input::secret("Enter backup key: ")?,
    };
    request["Key"] = json!(key.trim());
    let call = client.post_orch("/swarm/restore").body(&request)?;
    show_restored(client, args, &call.json::<String>().await?).await
}

async fn restore_snapshot(client: &Client, args: &SwarmRestore, request: &Value) -> Result<()> {
    let call = client.post_orch("/swarm/restore-snapshot").body(request)?;
    let restored: RestoredSwarm = call.json().await?;
    let snapshot = view::swarm_snapshot(&restored.snapshot, Timestamp::now());
    output::line(&format!("Restored snapshot {snapshot}."))?;
    if let Some(warning) = view::missing_artifacts(&restored.snapshot) {
        output::diagnostic(&warning);
    }
    show_restored(client, args, &restored.node_id).await?;
    let swarm: Value = client.get("/swarm").json().await?;
    if locks_managers(&swarm["Spec"]) {
        output::line(view::STILL_LOCKED)?;
    }
    if !args.rehearsal {
        output::line(view::AFTER_RESTORE)?;
    }
    Ok(())
}

async fn show_restored(client: &Client, args: &SwarmRestore, node_id: &str) -> Result<()> {
    let swarm: Swarm = client.get("/swarm").json().await?;
    let address = manager_address(client, node_id).await?;
    let text = match args.rehearsal {
        true => view::rehearsal_restored(node_id, &swarm.join_tokens.worker, &address),
        false => view::restored(node_id, &swarm.join_tokens.worker, &address),
    };
    output::print(&text)?;
    if args.rehearsal && args.egress != Some(Egress::Open) {
        output::line(
            "Its tasks cannot connect to anything outside of it. To allow that, restore with \
             \"--egress open\".",
        )?;
    }
    show_tokens(client).await
}

/// A backup has the tokens of its time, also those that were revoked later.
async fn show_tokens(client: &Client) -> Result<()> {
    let tokens: Vec<Token> = client.get_orch("/tokens").json().await?;
    let names = Vec::from_iter(tokens.iter().map(|token| token.name.as_str()));
    if !names.is_empty() {
        output::line(&format!(
            "These API tokens are valid again: {}. If you have revoked one since the backup, run \
             \"orchctl token rm NAME\".",
            names.join(", ")
        ))?;
    }
    Ok(())
}

/// A file's bytes as they are: the daemon knows what they may be.
pub(in crate::commands) fn read_as_base64(path: &Path) -> Result<String> {
    Ok(STANDARD.encode(fs::read(path).with_context(|| cannot_read(path))?))
}

fn cannot_read(path: &Path) -> String {
    format!("cannot read {}", path.display())
}

/// Writes a file that only its owner may read, whole or not at all.
fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let folder = match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        Some(_) | None => Path::new("."),
    };
    let mut file = tempfile::NamedTempFile::new_in(folder)?;
    file.write_all(content)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn backup_file_is_private_and_replaces_an_older_one() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("swarm.backup");
        fs::write(&path, b"old").unwrap();
        write(&path, b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert!(write(&folder.path().join("none/x"), b"new").is_err());
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
