//! `swarm backup` and `swarm restore`: the swarm as a file.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use anyhow::{Context, Result};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use orch_api_types::orch::Backup;
use serde_json::json;

use super::swarm::manager_address;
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

/// Lets the daemon continue the swarm from the file.
pub async fn restore(client: &Client, args: &SwarmRestore) -> Result<()> {
    let shown = |path: &Path| format!("cannot read {}", path.display());
    let content = fs::read(&args.file).with_context(|| shown(&args.file))?;
    let key = match &args.key_file {
        Some(path) => fs::read_to_string(path).with_context(|| shown(path))?,
        None => input::secret("Enter backup key: ")?,
    };
    let request = json!({
        "ListenAddr": args.addresses.listen_addr,
        "AdvertiseAddr": args.addresses.advertise_addr.as_deref().unwrap_or_default(),
        "DataPathAddr": args.addresses.data_path_addr.as_deref().unwrap_or_default(),
        "Key": key.trim(),
        "Backup": STANDARD.encode(content),
    });
    let call = client.post_orch("/swarm/restore").body(&request)?;
    let node_id: String = call.json().await?;
    let swarm: Swarm = client.get("/swarm").json().await?;
    let address = manager_address(client, &node_id).await?;
    output::print(&view::restored(
        &node_id,
        &swarm.join_tokens.worker,
        &address,
    ))?;
    Ok(())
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
