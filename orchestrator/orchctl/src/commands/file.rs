//! `secret ...` and `config ...`

use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::StatusCode;
use jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::{each, fields, filters, inspect::inspect, volume, warn};
use crate::input;
use crate::{
    args::{FileCommand, FileCreate, FileUpdate, ListFlags},
    client::{Client, Error, decode, segment},
    model::{Created, StoredFile},
    output, view,
};

/// Runs one verb on the objects below `path`: `/secrets` or `/configs`.
pub async fn run(client: &Client, path: &str, command: FileCommand) -> Result<()> {
    let one = |name: &str| format!("{path}/{}", segment(name));
    match command {
        FileCommand::Create(args) => create(client, path, &args).await,
        FileCommand::Update(args) => update(client, path, &args).await,
        FileCommand::Ls(args) => list(client, path, &args).await,
        FileCommand::Inspect(args) => {
            let fetch = async |name: &str| Ok(client.get(&one(name)).text().await?);
            // As in docker, this format takes precedence over others.
            if !args.pretty && args.format.as_deref() != Some("pretty") {
                return inspect(&args.names, args.format.as_deref(), fields::FILE, fetch).await;
            }
            each(&args.names, async |name| {
                let file: StoredFile = decode(&fetch(name).await?)?;
                match path {
                    "/secrets" => Ok(view::secret_pretty(&file)),
                    _ => view::config_pretty(&file),
                }
            })
            .await
        }
        FileCommand::Rm { names } => {
            each(&names, async |name| {
                // It may be named by its ID.
                let secret = match path {
                    "/secrets" => client.get(&one(name)).json::<StoredFile>().await.ok(),
                    _ => None,
                };
                client.delete(&one(name)).done().await?;
                if let Some(secret) = secret {
                    volume::warn_of_removed_repository(client, &secret.spec.name).await;
                }
                Ok(name.to_owned())
            })
            .await
        }
    }
}

async fn create(client: &Client, path: &str, args: &FileCreate) -> Result<()> {
    let has_drivers = path == "/secrets";
    ensure!(
        has_drivers || args.driver.is_none(),
        "configs do not support drivers: specify a file"
    );
    let data = match (&args.driver, args.file.as_deref().unwrap_or("-")) {
        (Some(_), _) => None,
        (None, file) => Some(read(file).with_context(|| format!("cannot read {file}"))?),
    };
    let named = |driver: &Option<String>| driver.as_ref().map(|name| json!({ "Name": name }));
    let labels = args.label.iter();
    let labels = labels.map(|label| (label.key.clone(), json!(label.value)));
    let spec = json!({
        "Templating": named(&args.template_driver),
        "Driver": named(&args.driver),
        "Name": args.name,
        "Labels": labels.collect::<Map<_, _>>(),
        "Data": data.map(|data| STANDARD.encode(data)),
    });
    let created = client.post(&format!("{path}/create")).body(&spec)?;
    let created: Created = created.json().await?;
    warn(&created.warnings);
    output::line(&created.id)?;
    Ok(())
}

async fn update(client: &Client, path: &str, args: &FileUpdate) -> Result<()> {
    let known: Value = client
        .get(&format!("{path}/{}", segment(&args.name)))
        .json()
        .await?;
    let mut spec = known["Spec"].clone();
    let mut labels = spec["Labels"].as_object().cloned().unwrap_or_default();
    labels.retain(|key, _| !args.label_rm.contains(key));
    let added = args.label_add.iter();
    labels.extend(added.map(|label| (label.key.clone(), json!(label.value))));
    spec["Labels"] = Value::Object(labels);
    if let Some(file) = args.data.as_ref().or(args.if_data.as_ref()) {
        let data = read(file).with_context(|| format!("cannot read {file}"))?;
        spec["Data"] = json!(STANDARD.encode(data));
    }
    if args.data.is_some() {
        let call = client.post_orch(&one(path, &known, "replace"));
        let call = call.query("version", &known["Version"]["Index"].to_string());
        call.body(&spec)?.done().await?;
        return Ok(output::line(&args.name)?);
    }
    let call = client.post(&one(path, &known, "update"));
    let call = call.query("version", &known["Version"]["Index"].to_string());
    match call.body(&spec)?.done().await {
        // An update may repeat the content, and must not change it.
        Err(Error::Daemon { status, .. })
            if args.if_data.is_some() && status == StatusCode::BAD_REQUEST =>
        {
            bail!("{} has different content", args.name)
        }
        updated => updated?,
    }
    Ok(output::line(&args.name)?)
}

/// The path of an action on a secret or config.
fn one(path: &str, known: &Value, verb: &str) -> String {
    let id = known["ID"].as_str().unwrap_or_default();
    format!("{path}/{}/{verb}", segment(id))
}

fn read(file: &str) -> std::io::Result<Vec<u8>> {
    let data = match file {
        "-" => input::read_small(std::io::stdin()),
        path => input::read_small_file(path.as_ref()),
    };
    data.map_err(input::with_stored_limits)
}

async fn list(client: &Client, path: &str, args: &ListFlags) -> Result<()> {
    let mut call = client.get(path);
    if let Some(filters) = filters::encode(&args.filters.filter) {
        call = call.query("filters", &filters);
    }
    let files: Vec<StoredFile> = call.json().await?;
    let listing = match path {
        "/secrets" => view::SECRETS,
        _ => view::CONFIGS,
    };
    let rows = view::file_rows(files, Timestamp::now());
    output::print(&listing.render(&rows, args.format.as_deref(), args.quiet)?)?;
    Ok(())
}
