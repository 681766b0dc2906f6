//! `token ...`, `api ...` and `audit`.

use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures_util::future::join_all;
use jiff::{SignedDuration, Timestamp};
use orch_api_types::orch::{self, NewToken, RemoteApi, RemoteApiSpec, Rights, Token, TokenSpec};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::args::{ApiCommand, Audit, TokenCommand, TokenCreate, TokenUpdate};
use crate::client::{Client, Host, Package, segment};
use crate::commands::inspect::print_value;
use crate::commands::system::unix_time;
use crate::commands::{each, fail_with, warn};
use crate::provision::Firewall;
use crate::{output, view};

/// Time in which a manager's open port accepts a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// Runs a verb of `token`.
pub async fn token(client: &Client, command: TokenCommand) -> Result<()> {
    match command {
        TokenCommand::Create(args) => create(client, *args).await,
        TokenCommand::Update(args) => update(client, *args).await,
        TokenCommand::Context { name, file } => replace_context(client, &name, &file).await,
        TokenCommand::Ls { format, quiet } => {
            let tokens: Vec<Token> = client.get_orch("/tokens").json().await?;
            let rows = view::token_rows(&tokens, Timestamp::now());
            Ok(output::list(&view::TOKENS.render(
                &rows,
                format.as_deref(),
                quiet,
            )?)?)
        }
        TokenCommand::Rm { names } => {
            let remove = async |name: &str| {
                client
                    .delete(&format!("/orch/tokens/{}", segment(name)))
                    .done()
                    .await?;
                Ok(name.to_owned())
            };
            each(&names, remove).await
        }
    }
}

async fn update(client: &Client, args: TokenUpdate) -> Result<()> {
    let update = orch::TokenUpdate {
        add: Rights {
            role: String::new(),
            stacks: args.stack_add,
            networks: args.network_add,
            ports: args.port_add,
            secrets: args.secret_add,
            configs: args.config_add,
            images: args.image_add,
            hosts: args.hostname_add,
            data_from: args.data_from_add,
            traefik_labels: args.traefik_labels == Some(true),
            logs: args.logs == Some(true),
        },
        remove: Rights {
            role: String::new(),
            stacks: args.stack_rm,
            networks: args.network_rm,
            ports: args.port_rm,
            secrets: args.secret_rm,
            configs: args.config_rm,
            images: args.image_rm,
            hosts: args.hostname_rm,
            data_from: args.data_from_rm,
            traefik_labels: args.traefik_labels == Some(false),
            logs: args.logs == Some(false),
        },
        lifetime: args.expires.map(|lifetime| lifetime.0),
        never_expires: args.no_expiry,
    };
    ensure!(
        update != orch::TokenUpdate::default(),
        "nothing to change: see \"orchctl token update --help\""
    );
    let call = client.post_orch(&format!("/tokens/{}", segment(&args.name)));
    call.body(&update)?.done().await?;
    Ok(output::line(&args.name)?)
}

async fn create(client: &Client, args: TokenCreate) -> Result<()> {
    let spec = TokenSpec {
        name: args.name,
        rights: Rights {
            role: args.role,
            stacks: args.stack,
            networks: args.network,
            secrets: args.secret,
            configs: args.config,
            images: args.image,
            ports: args.port,
            hosts: args.hostname,
            data_from: args.data_from,
            traefik_labels: args.traefik_labels,
            logs: args.logs,
        },
        lifetime: args.expires.map(|lifetime| lifetime.0),
        certificate: args.context.is_some(),
    };
    let Some(path) = args.context else {
        return Ok(output::line(&request(client, &spec).await?.secret)?);
    };
    ensure!(
        !path.exists(),
        "{} exists, so no token was created: remove the file, or name another one. To change or \
         renew a token, use \"orchctl token update\"",
        path.display()
    );
    // Opened first: the key cannot be fetched again if the file turns out to be unwritable.
    let file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path);
    let file = file.with_context(|| format!("cannot create {}", path.display()))?;
    let secret = write_context(client, &spec, file).await;
    output::line(&secret.inspect_err(|_| drop(fs::remove_file(&path)))?)?;
    let (name, path) = (&spec.name, path.display());
    output::diagnostic(&format!(
        "On the client, run: docker context import {name} {path}"
    ));
    Ok(())
}

async fn request(client: &Client, spec: &TokenSpec) -> Result<NewToken> {
    Ok(client.post_orch("/tokens").body(spec)?.json().await?)
}

/// Creates a token with a certificate, and returns its secret.
async fn write_context(client: &Client, spec: &TokenSpec, mut file: File) -> Result<String> {
    let created = request(client, spec).await?;
    let context = created
        .context
        .context("the manager has sent no certificate")?;
    let description = format!("orchd, as {} ({})", spec.name, spec.rights.role);
    let packed = Package::of_token(context, &description).pack();
    packed
        .and_then(|bytes| file.write_all(&bytes))
        .with_context(|| {
            format!(
                "cannot write the context: run \"orchctl token rm {}\" and try again",
                spec.name
            )
        })?;
    Ok(created.secret)
}

async fn replace_context(client: &Client, name: &str, path: &Path) -> Result<()> {
    let shown = path.display();
    // Checked first, because the request revokes the previous context.
    ensure!(
        !path.exists() || path.is_file(),
        "{shown} is not a regular file"
    );
    let file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path));
    let mut file = file.with_context(|| format!("cannot create {shown}"))?;
    let call = client.post_orch(&format!("/tokens/{}/context", segment(name)));
    let package = Package::of_token(call.json().await?, &format!("orchd, as {name}"));
    let failure = || format!("cannot write {shown}, and the previous context is revoked");
    file.write_all(&package.pack()?).with_context(failure)?;
    file.persist(path).with_context(failure)?;
    Ok(output::line(&format!(
        "Wrote {shown}. The previous context of {name} no longer works."
    ))?)
}

/// Only a client on another machine can tell whether a firewall is in the way.
async fn warn_of_closed_ports(client: &Client, api: &RemoteApi) -> Result<()> {
    if !matches!(client.endpoint().await?.host, Host::Ssh(_)) {
        return Ok(());
    }
    let listening = api
        .managers
        .iter()
        .filter(|manager| manager.error.is_empty());
    let attempts = listening.map(|manager| async move {
        let address = manager.host.trim_start_matches("tcp://");
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        (!matches!(connected, Ok(Ok(_)))).then_some(address)
    });
    let closed = Vec::from_iter(join_all(attempts).await.into_iter().flatten());
    if !closed.is_empty() {
        output::warn_once(&format!(
            "this machine cannot reach {}. If the API's clients cannot either, open the port at \
             the provider, and on each manager with `{}` or `{}`. If they use other addresses, \
             pass those with --name",
            closed.join(", "),
            Firewall::ufw_rule(api.port),
            Firewall::firewalld_rule(api.port),
        ));
    }
    Ok(())
}

/// Runs a verb of `api`.
pub async fn api(client: &Client, command: ApiCommand) -> Result<()> {
    let change = async |spec: RemoteApiSpec| -> Result<RemoteApi> {
        Ok(client.post_orch("/api").body(&spec)?.json().await?)
    };
    let mut status_format = None;
    let api = match command {
        ApiCommand::Enable {
            port,
            name,
            rotate_ca,
        } => {
            let names = Some(name).filter(|names| !names.is_empty());
            let api = change(RemoteApiSpec {
                enabled: true,
                port,
                names,
                rotate_ca,
            })
            .await?;
            if api.names.is_empty() {
                warn_of_closed_ports(client, &api).await?;
            }
            api
        }
        ApiCommand::Disable => change(RemoteApiSpec::default()).await?,
        ApiCommand::Status { format } => {
            status_format = format;
            client.get_orch("/api").json().await?
        }
        ApiCommand::Ca => {
            let api: RemoteApi = client.get_orch("/api").json().await?;
            ensure!(
                !api.ca.is_empty(),
                "the API has no CA yet: run \"orchctl api enable\""
            );
            return Ok(output::print(&api.ca)?);
        }
    };
    match status_format {
        Some(format) => print_value(&api, &format)?,
        None => output::report(&view::remote_api(&api))?,
    }
    let failed = api
        .managers
        .iter()
        .filter(|manager| !manager.error.is_empty());
    fail_with(
        failed
            .map(|it| format!("node {}: {}", it.node, it.error))
            .collect(),
    )
}

/// `audit`. Reads backwards, one page at a time.
pub async fn audit(client: &Client, args: &Audit) -> Result<()> {
    let time = |text: &Option<String>| match text {
        Some(text) => unix_time(text, Timestamp::now()),
        None => Ok(String::new()),
    };
    let (since, mut until) = (time(&args.since)?, time(&args.until)?);
    let filters = [
        ("caller", &args.caller),
        ("action", &args.action),
        ("object", &args.object),
        ("result", &args.result),
        ("node", &args.node),
    ];
    let (mut records, mut errors) = (Vec::new(), Vec::new());
    while records.len() < args.tail {
        let limit = orch::Audit::PAGE.min(args.tail - records.len());
        let mut call = client.get_orch("/audit").query("limit", &limit.to_string());
        for (key, value) in filters {
            call = call.query(key, value.as_deref().unwrap_or_default());
        }
        let page: orch::Audit = call
            .query("since", &since)
            .query("until", &until)
            .json()
            .await?;
        errors.extend(page.errors);
        let oldest = page.records.first().filter(|_| page.records.len() == limit);
        let oldest = oldest
            .map(|record| record.time.parse::<Timestamp>())
            .transpose()?;
        records.extend(page.records.into_iter().rev());
        let Some(oldest) = oldest else { break };
        let before = oldest.checked_sub(SignedDuration::from_nanos(1))?;
        until = format!("{}.{:09}", before.as_second(), before.subsec_nanosecond());
    }
    let rows = Vec::from_iter(records.iter().rev().map(view::audit_row));
    output::list(&view::AUDIT.render(&rows, args.format.as_deref(), false)?)?;
    errors.sort();
    errors.dedup();
    warn(&errors);
    Ok(())
}
