//! `network ...`

use anyhow::Result;
use orch_api_types::orch::{EncryptionSwitched, Restriction};
use serde_json::{Value, json};

use crate::commands::{each, fields, filters, inspect::inspect, warn};
use crate::{
    args::{NetworkCommand, NetworkCreate, NetworkList, NetworkPrune, NetworkUpdate},
    client::{Client, segment},
    input,
    model::{Created, Network},
    output, spec, view,
};

pub async fn run(client: &Client, command: NetworkCommand) -> Result<()> {
    match command {
        NetworkCommand::Create(args) => create(client, &args).await,
        NetworkCommand::Ls(args) => list(client, &args).await,
        NetworkCommand::Inspect(args) => {
            let fetch = async |reference: &str| {
                let mut call = client.get(&format!("/networks/{}", segment(reference)));
                if args.verbose {
                    call = call.query("verbose", "true");
                }
                Ok(call.text().await?)
            };
            inspect(
                &args.networks,
                args.format.as_deref(),
                fields::NETWORK,
                fetch,
            )
            .await
        }
        NetworkCommand::Update(args) => update(client, &args).await,
        NetworkCommand::Rm(args) => {
            each(&args.networks, async |network| {
                let removed = client
                    .delete(&format!("/networks/{}", segment(network)))
                    .done()
                    .await;
                match removed {
                    Err(error) if args.force && error.is_not_found() => {}
                    result => result?,
                }
                Ok(network.to_owned())
            })
            .await
        }
        NetworkCommand::Connect(args) => {
            let path = format!("/networks/{}/connect", segment(&args.network));
            let call = client.post(&path).body(&spec::network::connect(&args))?;
            Ok(call.done().await?)
        }
        NetworkCommand::Disconnect {
            force,
            network,
            container,
        } => {
            let path = format!("/networks/{}/disconnect", segment(&network));
            let body = json!({ "Container": container, "Force": force });
            Ok(client.post(&path).body(&body)?.done().await?)
        }
        NetworkCommand::Prune(args) => prune(client, &args).await,
    }
}

async fn prune(client: &Client, args: &NetworkPrune) -> Result<()> {
    const QUESTION: &str = "WARNING! This will remove all custom networks not used by at least one \
                            container.\nAre you sure you want to continue? [y/N] ";
    if !args.force && !input::agreed(QUESTION)? {
        return Ok(());
    }
    let mut call = client.post("/networks/prune");
    if let Some(filters) = filters::encode(&args.filter) {
        call = call.query("filters", &filters);
    }
    let answer: Value = call.json().await?;
    let deleted = answer["NetworksDeleted"].as_array();
    let names = deleted.into_iter().flatten().filter_map(Value::as_str);
    let names: String = names.map(|name| format!("{name}\n")).collect();
    if !names.is_empty() {
        output::print(&format!("Deleted Networks:\n{names}\n"))?;
    }
    Ok(())
}

async fn create(client: &Client, args: &NetworkCreate) -> Result<()> {
    let request = spec::network::create(args)?;
    let created: Created = client
        .post("/networks/create")
        .body(&request)?
        .json()
        .await?;
    warn(&created.warnings);
    output::line(&created.id)?;
    Ok(())
}

async fn update(client: &Client, args: &NetworkUpdate) -> Result<()> {
    each(&args.networks, async |network| {
        let post = |part| client.post_orch(&format!("/networks/{}/{part}", segment(network)));
        if let Some(only) = args.only.clone() {
            let warnings: Vec<String> = post("only").body(&Restriction { only })?.json().await?;
            warn(&warnings);
        }
        if let Some(encrypted) = args.encrypted {
            let request = json!({ "Encrypted": encrypted });
            let answer: EncryptionSwitched = post("encryption").body(&request)?.json().await?;
            warn(&answer.warnings);
        }
        Ok(network.to_owned())
    })
    .await
}

async fn list(client: &Client, args: &NetworkList) -> Result<()> {
    let mut call = client.get("/networks");
    if let Some(filters) = filters::encode(&args.filters.filter) {
        call = call.query("filters", &filters);
    }
    let networks: Vec<Network> = call.json().await?;
    let format = args.format.as_deref();
    let listing = view::network_listing(&networks, format);
    let rows = view::network_rows(networks, !args.no_trunc);
    output::print(&listing.render(&rows, format, args.quiet)?)?;
    warn_of_hosts(client).await;
    Ok(())
}

/// Warns of networks whose addresses a host also uses outside of the cluster. Docker cannot tell.
async fn warn_of_hosts(client: &Client) {
    let asked = client.get("/orch/networks/warnings").json().await;
    let warnings: Vec<String> = asked.unwrap_or_default();
    let lines: Vec<String> = warnings.iter().map(|w| format!("warning: {w}")).collect();
    warn(&lines);
}
