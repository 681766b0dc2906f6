//! `swarm ...`

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde_json::{Value, json};

use crate::commands::{adopt, backup, backup_schedule, swarm_ca};
use crate::{
    args::{
        JoinToken, SetAddress, SwarmCommand, SwarmInit, SwarmJoin, SwarmSettings, TokenRole,
        UnlockKey,
    },
    client::{Client, segment},
    input,
    model::{Info, Network, Node, Swarm},
    output, spec, view,
};

pub async fn run(client: &Client, command: SwarmCommand) -> Result<()> {
    match command {
        SwarmCommand::Init(args) => init(client, &args).await,
        SwarmCommand::Join(args) => join(client, &args).await,
        SwarmCommand::JoinToken(args) => join_token(client, &args).await,
        SwarmCommand::Leave { force } => leave(client, force).await,
        SwarmCommand::Unlock => unlock(client).await,
        SwarmCommand::UnlockKey(args) => unlock_key(client, &args).await,
        SwarmCommand::Ca(args) => swarm_ca::run(client, &args).await,
        SwarmCommand::Update(settings) => update(client, &settings).await,
        SwarmCommand::SetAddress(args) => set_address(client, &args).await,
        SwarmCommand::Backup { quiet, file } => backup::make(client, quiet, &file).await,
        SwarmCommand::Adopt(args) => adopt::run(client, &args).await,
        SwarmCommand::BackupSchedule(command) => backup_schedule::run(client, command).await,
        SwarmCommand::Restore(args) => backup::restore(client, &args).await,
    }
}

async fn init(client: &Client, args: &SwarmInit) -> Result<()> {
    let request = spec::swarm::init(args)?;
    let node_id: String = client.post("/swarm/init").body(&request)?.json().await?;
    let swarm: Swarm = client.get("/swarm").json().await?;
    let address = manager_address(client, &node_id).await?;
    output::print(&view::initialized(
        &node_id,
        &swarm.join_tokens.worker,
        &address,
    ))?;
    if args.settings.autolock == Some(true) {
        show_unlock_key(client).await?;
    }
    Ok(())
}

pub(in crate::commands) async fn manager_address(client: &Client, node_id: &str) -> Result<String> {
    let node: Node = client
        .get(&format!("/nodes/{}", segment(node_id)))
        .json()
        .await?;
    let status = node.manager_status.context("this node is not a manager")?;
    Ok(status.addr)
}

async fn join(client: &Client, args: &SwarmJoin) -> Result<()> {
    ensure!(
        !args.token.is_empty(),
        "a join token is required: run \"orchctl swarm join-token worker\" on a manager"
    );
    let request = json!({
        "ListenAddr": args.addresses.listen_addr,
        "AdvertiseAddr": args.addresses.advertise_addr.as_deref().unwrap_or_default(),
        "DataPathAddr": args.addresses.data_path_addr.as_deref().unwrap_or_default(),
        "RemoteAddrs": [args.remote],
        "JoinToken": args.token,
        "Availability": args.availability.as_str(),
    });
    client.post("/swarm/join").body(&request)?.done().await?;
    let info: Info = client.get("/info").json().await?;
    output::line(match info.swarm.control_available {
        true => "This node joined a swarm as a manager.",
        false => "This node joined a swarm as a worker.",
    })?;
    Ok(())
}

async fn join_token(client: &Client, args: &JoinToken) -> Result<()> {
    if args.rotate {
        let parameter = match args.role {
            TokenRole::Worker => "rotateWorkerToken",
            TokenRole::Manager => "rotateManagerToken",
        };
        let swarm: Value = client.get("/swarm").json().await?;
        post_update(client, &swarm, swarm["Spec"].clone(), Some(parameter)).await?;
        if !args.quiet {
            let role = args.role.as_str();
            output::print(&format!("Successfully rotated {role} join token.\n\n"))?;
        }
    }
    // Read again: a rotation has changed it.
    let swarm: Swarm = client.get("/swarm").json().await?;
    let token = match args.role {
        TokenRole::Worker => swarm.join_tokens.worker,
        TokenRole::Manager => swarm.join_tokens.manager,
    };
    if args.quiet {
        output::line(&token)?;
        return Ok(());
    }
    let info: Info = client.get("/info").json().await?;
    let address = manager_address(client, &info.swarm.node_id).await?;
    output::print(&view::join_command(args.role, &token, &address))?;
    Ok(())
}

async fn set_address(client: &Client, args: &SetAddress) -> Result<()> {
    let request = json!({
        "ListenAddr": args.listen_addr.as_deref().unwrap_or_default(),
        "AdvertiseAddr": args.advertise_addr.as_deref().unwrap_or_default(),
        "DataPathAddr": args.data_path_addr.as_deref().unwrap_or_default(),
        "RemoteAddrs": args.manager,
    });
    let call = client.post_orch("/swarm/address").body(&request)?;
    call.done().await?;
    let info: Info = client.get("/info").json().await?;
    let address = info.swarm.node_addr;
    output::line(&format!("The swarm knows this node at {address}."))?;
    Ok(())
}

async fn leave(client: &Client, force: bool) -> Result<()> {
    let mut call = client.post("/swarm/leave");
    if force {
        call = call.query("force", "1");
    }
    call.done().await?;
    output::line("Node left the swarm.")?;
    Ok(())
}

async fn unlock(client: &Client) -> Result<()> {
    let info: Info = client.get("/info").json().await?;
    match info.swarm.local_node_state.as_str() {
        "locked" => {}
        "inactive" => bail!("Error: This node is not part of a swarm"),
        _ => bail!("Error: swarm is not locked"),
    }
    let key = input::secret("Enter unlock key: ")?;
    let request = json!({ "UnlockKey": key });
    client.post("/swarm/unlock").body(&request)?.done().await?;
    Ok(())
}

async fn unlock_key(client: &Client, args: &UnlockKey) -> Result<()> {
    if args.rotate {
        let swarm: Value = client.get("/swarm").json().await?;
        if !locks_managers(&swarm["Spec"]) {
            bail!("cannot rotate because autolock is not turned on");
        }
        let spec = swarm["Spec"].clone();
        post_update(client, &swarm, spec, Some("rotateManagerUnlockKey")).await?;
        if !args.quiet {
            output::line("Successfully rotated manager unlock key.")?;
        }
    }
    if args.quiet {
        let key = current_unlock_key(client).await?;
        return Ok(output::line(&key)?);
    }
    show_unlock_key(client).await
}

async fn current_unlock_key(client: &Client) -> Result<String> {
    let answer = client.get("/swarm/unlockkey").json::<Value>().await;
    let answer = answer.map_err(|error| anyhow!("could not fetch unlock key: {error}"))?;
    match answer["UnlockKey"].as_str() {
        Some("") | None => bail!("no unlock key is set"),
        Some(key) => Ok(key.to_owned()),
    }
}

async fn show_unlock_key(client: &Client) -> Result<()> {
    let key = current_unlock_key(client).await?;
    Ok(output::print(&view::unlock_instructions(&key))?)
}

/// Whether managers wait for the unlock key in a swarm with this spec.
pub(in crate::commands) fn locks_managers(spec: &Value) -> bool {
    spec["EncryptionConfig"]["AutoLockManagers"] == true
}

async fn update(client: &Client, settings: &SwarmSettings) -> Result<()> {
    let swarm: Value = client.get("/swarm").json().await?;
    let root = swarm["TLSInfo"]["TrustRoot"].as_str().unwrap_or_default();
    let changed = spec::swarm::update(swarm["Spec"].clone(), settings, root)?;
    let newly_locked = locks_managers(&changed) && !locks_managers(&swarm["Spec"]);
    post_update(client, &swarm, changed, None).await?;
    output::line("Swarm updated.")?;
    if newly_locked {
        show_unlock_key(client).await?;
    }
    if settings.encrypt_networks == Some(true) {
        let networks: Vec<Network> = client.get("/networks").json().await?;
        output::print(&view::plain_networks(&networks))?;
    }
    Ok(())
}

pub(in crate::commands) async fn post_update(
    client: &Client,
    swarm: &Value,
    spec: Value,
    rotate: Option<&str>,
) -> Result<()> {
    let version = swarm["Version"]["Index"]
        .as_u64()
        .context("the swarm has no version")?;
    let mut call = client
        .post("/swarm/update")
        .query("version", &version.to_string());
    if let Some(parameter) = rotate {
        call = call.query(parameter, "true");
    }
    call.body(&spec)?.done().await?;
    Ok(())
}
