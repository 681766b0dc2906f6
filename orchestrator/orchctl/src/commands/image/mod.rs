//! `image ...`

mod discovery;
mod engine;
mod platforms;
mod push;

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use jiff::Timestamp;
use orch_content::image::Platform;

pub(super) use discovery::engines;
pub(super) use engine::{Engine, Image};
pub(super) use platforms::NodePlatforms;
pub(super) use push::{artifacts, await_copies, push, push_files};

use super::fail_with;
use crate::args::ImageCommand;
use crate::client::{Client, Endpoint, with_causes};
use crate::{output, view};

pub async fn run(endpoint: Endpoint, command: ImageCommand) -> Result<()> {
    let client = &Client::new(endpoint)?;
    match command {
        ImageCommand::Push {
            detach,
            platform,
            names,
        } => push_all(client, (&names, platform.as_ref()), detach).await,
        ImageCommand::Ls { all, format, quiet } => {
            let rows = view::image_rows(&artifacts(client).await?, all, Timestamp::now());
            Ok(output::print(&view::IMAGES.render(
                &rows,
                format.as_deref(),
                quiet,
            )?)?)
        }
        ImageCommand::Rm { names } => {
            let remove = async |name: &str| {
                client
                    .delete("/orch/images")
                    .query("name", name)
                    .done()
                    .await?;
                Ok(name.to_owned())
            };
            super::each(&names, remove).await
        }
    }
}

async fn push_all(
    client: &Client,
    (names, platform): (&[String], Option<&Platform>),
    detach: bool,
) -> Result<()> {
    let engines = engines(client).await?;
    let push_one = async |name: &str| {
        let found = Engine::find(&engines, name).await?;
        let (engine, image) = found.with_context(|| not_found(name, &engines))?;
        push(client, engine, (&image, platform), (name, true), None).await
    };
    let (mut pushed, mut failures) = (BTreeSet::new(), Vec::new());
    for name in names {
        match push_one(name).await {
            Ok(id) => pushed.extend([id]),
            Err(error) => failures.push(with_causes(error.as_ref())),
        }
    }
    if !detach {
        await_copies(client, &pushed).await?;
    }
    fail_with(failures)
}

fn not_found(name: &str, engines: &[Engine]) -> String {
    if engines.is_empty() {
        return format!("No such image: {name}; this machine has no running Docker Engine");
    }
    let searched = Vec::from_iter(engines.iter().map(Engine::to_string)).join(" or ");
    format!("No such image: {name}; build or pull it first, with {searched}")
}
