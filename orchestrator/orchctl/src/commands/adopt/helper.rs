//! Runs orchctl on the Swarm's hosts, each time as a job of the Swarm.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use serde_json::{Value, json};

use super::Side;
use crate::adopt;
use crate::client::{Client, LogStream, name, segment};
use crate::model::{Created, Task};

/// Folders with orchctl's libraries, on different distributions.
const LIBRARIES: [&str; 3] = ["/lib", "/lib64", "/usr/lib"];
/// Prefix of the jobs' names.
const PREFIX: &str = "orchd-adopt-";
const POLL: Duration = Duration::from_millis(200);

/// Runs `orchctl WORDS` on a host, with the orchd there. The job can read one secret of the Swarm.
pub async fn run(
    swarm: &Side<'_>,
    node: &str,
    words: &[String],
    secret: Option<&Value>,
) -> Result<()> {
    let program = std::env::current_exe().context("cannot find this program")?;
    let program = program
        .to_str()
        .context("this program's path is not valid UTF-8")?;
    let folders = LIBRARIES.iter().filter(|folder| Path::new(folder).exists());
    let folders: Vec<String> = folders.map(|folder| (*folder).to_owned()).collect();
    let image = image(swarm, node).await?;
    let name = format!("{PREFIX}{}", std::process::id());
    let spec = adopt::helper(&name, node, &image, (program, &folders), words, secret);
    let call = swarm.client.post("/services/create").body(&spec)?;
    let Created { id, .. } = call.json().await?;
    let ended = end_of(swarm.client, &id);
    let ended = swarm.within("its job did not finish", ended).await;
    let path = format!("/services/{}", segment(&id));
    let removed = swarm.client.delete(&path).done().await;
    ended?;
    Ok(removed?)
}

/// An image that the host has, if possible. It may be any, because the program comes from the host.
async fn image(swarm: &Side<'_>, node: &str) -> Result<String> {
    if let Some(image) = swarm.has.image_on(node) {
        return Ok(image.to_owned());
    }
    // The Swarm runs nothing, perhaps because everything has moved.
    let images: Vec<Value> = swarm.client.get("/images/json").json().await?;
    let tags = images
        .iter()
        .filter_map(|image| image["RepoTags"][0].as_str());
    let tag = tags.filter(|tag| !tag.starts_with("<none>")).min();
    Ok(tag.unwrap_or("busybox:latest").to_owned())
}

/// Removes the jobs of a run that was interrupted.
pub async fn remove_left(swarm: &mut Side<'_>) -> Result<()> {
    let is_left = |service: &Value| name(service).is_some_and(|name| name.starts_with(PREFIX));
    for service in swarm
        .has
        .services
        .extract_if(.., |service| is_left(service))
    {
        let path = format!("/services/{}", segment(adopt::id(&service)));
        swarm.client.delete(&path).done().await?;
    }
    Ok(())
}

/// Waits until a job is complete, or fails with its output.
async fn end_of(swarm: &Client, id: &str) -> Result<()> {
    let filters = json!({ "service": { id: true } }).to_string();
    loop {
        let call = swarm.get("/tasks").query("filters", &filters);
        let tasks: Vec<Task> = call.json().await?;
        for task in &tasks {
            match task.status.state.as_str() {
                "complete" => return Ok(()),
                "rejected" => bail!("{}", task.status.err),
                "failed" | "shutdown" | "orphaned" | "remove" => {
                    let said = said(swarm, id).await.unwrap_or_default();
                    match said.trim() {
                        "" => bail!("{}", task.status.err),
                        said => bail!("{said}"),
                    }
                }
                _ => {}
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn said(swarm: &Client, id: &str) -> Result<String> {
    let path = format!("/services/{}/logs", segment(id));
    let call = swarm.get(&path).query("stdout", "1").query("stderr", "1");
    let mut log = LogStream::new(call.stream().await?, false);
    let mut text = String::new();
    while let Some(frame) = log.next().await? {
        text += &String::from_utf8_lossy(&frame.payload);
    }
    Ok(text)
}
