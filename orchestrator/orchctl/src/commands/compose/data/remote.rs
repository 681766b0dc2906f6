//! The cluster's side of a comparison.

use std::collections::BTreeSet;
use std::io::Write as _;

use anyhow::{Result, ensure};
use http_body_util::BodyExt as _;
use orch_content::manifest::{Comparison, Manifest};
use orch_content::{Digest, digest_of};
use tempfile::NamedTempFile;

use crate::client::{Client, segment};

/// What a comparison asks a cluster.
pub trait Remote {
    /// Whether some node has an archive.
    fn has(&self, archive: Digest) -> bool;
    async fn manifest(&self, archive: Digest) -> Result<Manifest>;
    async fn download(&self, archive: Digest) -> Result<NamedTempFile>;
    /// What a version would meet in a volume.
    async fn compare(&self, volume: &str, manifest: &Manifest) -> Result<Comparison>;
}

/// The manager that a command talks to.
pub struct Manager<'a> {
    pub client: &'a Client,
    pub project: &'a str,
    pub archives: &'a BTreeSet<Digest>,
}

impl Remote for Manager<'_> {
    fn has(&self, archive: Digest) -> bool {
        self.archives.contains(&archive)
    }

    async fn manifest(&self, archive: Digest) -> Result<Manifest> {
        let call = self.client.get_orch(&format!("/files/{archive}/manifest"));
        Ok(call.json().await?)
    }

    async fn download(&self, archive: Digest) -> Result<NamedTempFile> {
        let call = self.client.get_orch(&format!("/files/{archive}"));
        let (mut body, mut file) = (call.stream().await?, NamedTempFile::new()?);
        while let Some(frame) = body.frame().await {
            file.write_all(&frame?.into_data().unwrap_or_default())?;
        }
        ensure!(
            digest_of(&mut file.reopen()?)?.digest == archive,
            "the deployed archive {archive} has arrived damaged: try again"
        );
        Ok(file)
    }

    async fn compare(&self, volume: &str, manifest: &Manifest) -> Result<Comparison> {
        ask_nodes(self.client, self.project, volume, manifest).await
    }
}

/// See [`Remote::compare`].
pub async fn ask_nodes(
    client: &Client,
    project: &str,
    volume: &str,
    manifest: &Manifest,
) -> Result<Comparison> {
    let call = client.post_orch(&format!("/stacks/{}/comparison", segment(project)));
    Ok(call.query("volume", volume).body(manifest)?.json().await?)
}
