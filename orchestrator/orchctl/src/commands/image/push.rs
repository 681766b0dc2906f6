//! Sends images and files to the cluster: only the blobs that the manager lacks.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use futures_util::TryStreamExt as _;
use http_body_util::BodyExt as _;
use orch_api_types::orch::{Artifact, CopyState, Pushed};
use orch_content::image::Platform;
use orch_content::pack::Tree;
use orch_content::{Blob, Digest, Store, image, pipe};
use serde_json::json;

use super::{Engine, Image, NodePlatforms};
use crate::client::{Client, Host, segment};
use crate::commands::warn;
use crate::format::decimal_size;
use crate::output;
use crate::progress::Display;

const POLL: Duration = Duration::from_millis(100);
/// A spare copy is not awaited beyond this time plus a second for each megabyte.
const COPY_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause between two requests that keep a push's layers.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(Blob::RELEASE_PERIOD.as_secs() / 6);
/// After one lost request, the next one still arrives within [`Blob::RELEASE_PERIOD`].
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(Blob::RELEASE_PERIOD.as_secs() / 3);

/// All images and files that the cluster stores.
pub async fn artifacts(client: &Client) -> Result<Vec<Artifact>> {
    Ok(client.get_orch("/artifacts").json().await?)
}

/// Pushes an image of an engine, and gives it the name `label` if `is_named`. Returns its ID in the
/// cluster. It belongs to the `project`, if there is one.
pub async fn push(
    client: &Client,
    engine: &Engine,
    (image, platform): (&Image, Option<&Platform>),
    (label, is_named): (&str, bool),
    project: Option<&str>,
) -> Result<Digest> {
    let nodes = NodePlatforms::read(client).await?;
    let platform = platform.or_else(|| nodes.variant_of(image));
    let is_on_manager = engine.is_managers && matches!(engine.endpoint.host, Host::Unix(_));
    if !is_on_manager {
        output::diagnostic(&format!("Taking {label} from {engine}"));
    }
    let call = client
        .post_orch("/images")
        .query("stack", project.unwrap_or_default())
        .query("name", if is_named { label } else { "" });
    let pushing = async {
        let call = match engine.is_managers {
            true => call.query("from", &image.id).query(
                "platform",
                &platform.map(Platform::to_string).unwrap_or_default(),
            ),
            false => call.query(
                "id",
                &upload_image(client, engine, (image, platform), label)
                    .await?
                    .to_string(),
            ),
        };
        anyhow::Ok(call.json::<Pushed>().await?)
    };
    output::line(&format!("Pushing {label}"))?;
    let pushed = retaining(client, image.layers(), pushing)
        .await
        .with_context(|| format!("cannot push {label}"))?;
    warn(&pushed.warnings);
    output::line(&format!("Pushed {label} as {}", pushed.id.short()))?;
    Ok(pushed.id)
}

/// Keeps the manager's copies of `layers` while `pushing` runs. A push skips them, and they would
/// go if the last image that has them were removed meanwhile.
async fn retaining<T>(client: &Client, layers: &[Digest], pushing: impl Future<Output = T>) -> T {
    let renewing = async {
        loop {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
            // If the manager fails, the push reports it.
            drop(tokio::time::timeout(RENEWAL_TIMEOUT, missing(client, layers)).await);
        }
    };
    tokio::select! {
        pushed = pushing => pushed,
        never = renewing => never,
    }
}

async fn upload_image(
    client: &Client,
    engine: &Engine,
    (image, platform): (&Image, Option<&Platform>),
    label: &str,
) -> Result<Digest> {
    // The inspected layers may be those of another platform. Skipping them saves only time.
    let lacking = missing(client, image.layers()).await?;
    let mut known = BTreeSet::from_iter(image.layers().iter().copied());
    known.retain(|layer| !lacking.contains(layer));
    // /tmp is often in memory.
    let base = std::env::var_os("TMPDIR").unwrap_or_else(|| "/var/tmp".into());
    let directory = tempfile::tempdir_in(base).or_else(|_| tempfile::tempdir())?;
    let store = Store::new(directory.path().to_owned());
    let path = format!("/images/{}/get", segment(&image.id));
    let mut export = engine.client.get(&path);
    if let Some(platform) = platform {
        export = export.query("platform", &platform.to_json());
    }
    let archive = export.stream().await?;
    let spool = store.clone();
    let ingest = move |archive: &mut dyn io::Read| {
        image::ingest(&spool, archive, |digest| known.contains(digest))
    };
    let id = pipe::consume(archive.into_data_stream(), ingest).await?;
    let config = image::Config::read(&store, &id)?;
    for digest in missing(client, config.layers()).await?.iter().chain([&id]) {
        let blob = store
            .find(digest)
            .with_context(|| format!("the engine did not export {digest}"))?;
        let mut file = store.open(digest)?;
        upload(client, label, blob, move |out| {
            io::copy(&mut file, out).map(drop)
        })
        .await?;
    }
    Ok(id)
}

/// Pushes the archive of a project's directory. `blob` is what it must turn out to be.
pub async fn push_files(
    client: &Client,
    project: &str,
    label: &str,
    tree: Tree,
    blob: Blob,
) -> Result<()> {
    let pushing = async {
        if !missing(client, &[blob.digest]).await?.is_empty() {
            upload(client, label, blob, move |out| tree.write(out)).await?;
        }
        anyhow::Ok(
            client
                .post_orch(&format!("/files/{}", blob.digest))
                .query("stack", project)
                .done()
                .await?,
        )
    };
    pushing
        .await
        .with_context(|| format!("cannot send {label} to the cluster"))
}

async fn missing(client: &Client, digests: &[Digest]) -> Result<BTreeSet<Digest>> {
    Ok(client
        .post_orch("/blobs/missing")
        .body(&json!({ "Digests": digests }))?
        .json()
        .await?)
}

async fn upload(
    client: &Client,
    label: &str,
    blob: Blob,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
) -> Result<()> {
    let sent = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&sent);
    let chunks = pipe::produce(write).inspect_ok(move |chunk| {
        counter.fetch_add(chunk.len() as u64, Ordering::Relaxed);
    });
    let path = format!("/orch/blobs/{}", blob.digest);
    let mut uploading = pin!(client.put(&path).archive(chunks).done());
    let mut display = Display::new(false);
    loop {
        if let Ok(result) = tokio::time::timeout(5 * POLL, &mut uploading).await {
            display.finish(&[])?;
            return Ok(result?);
        }
        let percent = sent.load(Ordering::Relaxed) * 10 / blob.size.max(1) * 10;
        display.lines(&[format!(
            "{label}: uploading {}, {percent} %",
            decimal_size(blob.size)
        )])?;
    }
}

/// Waits until the spare copies are complete, so that any one node can be removed afterwards.
pub async fn await_copies(client: &Client, ids: &BTreeSet<Digest>) -> Result<()> {
    let (started, mut display) = (Instant::now(), Display::new(false));
    let name = |artifact: &Artifact| {
        artifact
            .names
            .first()
            .cloned()
            .unwrap_or_else(|| artifact.id.short())
    };
    let own = loop {
        let mut own = artifacts(client).await?;
        own.retain(|artifact| ids.contains(&artifact.id));
        let pending = own.iter().flat_map(|artifact| {
            let copies = artifact
                .copies
                .iter()
                .filter(|copy| copy.state == CopyState::Pending);
            copies.map(|copy| format!("{}: copying to {}", name(artifact), copy.node))
        });
        let lines: Vec<String> = pending.collect();
        let timeout = COPY_TIMEOUT
            + Duration::from_secs(own.iter().map(|artifact| artifact.size >> 20).sum());
        if lines.is_empty() || started.elapsed() > timeout {
            break own;
        }
        display.lines(&lines)?;
        tokio::time::sleep(POLL).await;
    };
    display.finish(&[])?;
    for artifact in &own {
        let stored = artifact
            .copies
            .iter()
            .filter(|copy| copy.state == CopyState::Stored)
            .count();
        for copy in artifact
            .copies
            .iter()
            .filter(|copy| stored < 2 && copy.state != CopyState::Stored)
        {
            let cause = if copy.error.is_empty() {
                "see \"orchctl image ls --all\""
            } else {
                &copy.error
            };
            output::diagnostic(&format!(
                "{} has no spare copy on {} yet: {cause}",
                name(artifact),
                copy.node
            ));
        }
    }
    Ok(())
}
