//! `http enable` and `http disable`. The proxy is an ordinary service.

use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use orch_api_types::orch::{AcmeSpec, Http, HttpSpec};
use orch_api_types::{ServiceSpec, edit};
use orch_common::labels::http::NAME;
use orch_stack_file::Source;
use serde_json::Value;

use crate::args::HttpEnable;
use crate::client::{Client, from_value, segment};
use crate::commands::service::{self, Fetched};
use crate::commands::{ports, warn};
use crate::model::{Created, Network, Node};
use crate::output;
use crate::progress::{self, Wish};
use crate::spec::{balancer, proxy, with_tag};

/// Nothing changes until the service and the settings have passed all checks.
pub async fn enable(client: &Client, args: &HttpEnable) -> Result<()> {
    let acme = read_acme(args)?;
    let before: Http = client.get_orch("/http").json().await?;
    let (deployed, spec) = find_service(client).await?.unzip();
    let mut spec = spec.unwrap_or_else(proxy::new);
    ensure!(
        proxy::is_proxy(&spec),
        "service {NAME} exists, but is not the HTTP proxy: remove it first"
    );
    let followed = proxy::follows_labels(&spec);
    apply_flags(client, args, &mut spec).await?;
    proxy::add_new_flags(&mut spec);
    let follows = proxy::follows_labels(&spec);
    let image = &mut spec.task_template.container_spec.image;
    if let Some(typed) = &args.image {
        *image = with_tag(typed);
    }
    let auth = service::registry_auth(args.with_registry_auth, image)?;
    check(client, spec.clone()).await?;
    ports::confirm(client, &[&spec], args.yes).await?;

    // Deployers need their grant for as long as a task may follow the labels.
    post_settings(client, acme, followed || follows).await?;
    let settings: Http = client.get_orch("/http").json().await?;
    warn(&warnings(&settings));
    if settings.needs_new_tasks {
        spec.task_template.force_update += 1;
    }
    let (id, wish) = match &deployed {
        Some(deployed) => (
            deployed.id.clone(),
            update(client, args, deployed, spec, auth).await?,
        ),
        None => (create(client, &spec, auth).await?, Wish::Spec),
    };
    output::line(NAME)?;
    service::wait(client, &id, wish, &args.wait).await?;
    if followed && !follows {
        post_settings(client, AcmeSpec::default(), false).await?;
    }
    if before.traefik_labels && !follows && !args.no_traefik_labels {
        output::diagnostic("The proxy no longer follows traefik.* labels: see --traefik-labels");
    }
    Ok(())
}

/// Brings a deployed proxy up to date, and keeps its settings: it gets this release's flags, IPv6
/// in its network, and the image that its tag names now. A proxy that has all of them stays.
pub async fn refresh_proxy(client: &Client) -> Result<()> {
    let before: Http = client.get_orch("/http").json().await?;
    let found = find_service(client).await?;
    let Some((deployed, mut spec)) =
        found.filter(|(_, spec)| before.enabled && proxy::is_proxy(spec))
    else {
        return Ok(());
    };
    post_settings(client, AcmeSpec::default(), before.traefik_labels).await?;
    let settings: Http = client.get_orch("/http").json().await?;
    if settings.needs_new_tasks {
        spec.task_template.force_update += 1;
    }
    proxy::add_new_flags(&mut spec);
    let image = &mut spec.task_template.container_spec.image;
    let tag = moved_tag(client, image).await;
    if let Some(tag) = &tag {
        image.clone_from(tag);
    }
    let changed = edited(&deployed, spec)?;
    if changed == deployed.spec {
        return Ok(());
    }
    output::line("Updating the HTTP proxy, one node at a time")?;
    let wish = service::post(client, &deployed, &changed, tag.is_some(), None).await?;
    progress::follow(client, &deployed.id, wish, true).await
}

/// The tag of a pinned image, if its registry says that it names another image now.
async fn moved_tag(client: &Client, image: &str) -> Option<String> {
    let (name, pinned) = image.split_once('@')?;
    if !name.rsplit('/').next()?.contains(':') {
        return None;
    }
    let digest = digest_of(client, name).await?;
    (digest != pinned).then(|| name.to_owned())
}

async fn digest_of(client: &Client, image: &str) -> Option<String> {
    let call = client.get(&format!("/distribution/{image}/json"));
    let found: Value = call.json().await.ok()?;
    found["Descriptor"]["digest"].as_str().map(str::to_owned)
}

/// The JSON of a service with another spec.
fn edited(deployed: &Fetched, spec: ServiceSpec) -> Result<Value> {
    let mut changed = deployed.spec.clone();
    edit(&mut changed, |old: &mut ServiceSpec| {
        *old = spec;
        anyhow::Ok(())
    })?;
    Ok(changed)
}

fn warnings(settings: &Http) -> Vec<String> {
    let mut warnings = Vec::new();
    if settings.needs_new_tasks {
        warnings.push("Replacing the proxies, so that they see IPv6 clients".to_owned());
    } else if !settings.problem.is_empty() {
        warnings.push(format!("warning: {}", settings.problem));
    }
    if let Some(acme) = &settings.acme
        && acme.directory.contains(".letsencrypt.org/")
        && let Some((_, "example.com" | "example.net" | "example.org")) = acme.email.split_once('@')
    {
        warnings.push(format!(
            "warning: Let's Encrypt refuses {}: give --acme-email your own address",
            acme.email
        ));
    }
    warnings
}

/// Leaves a service or a network alone that only has the proxy's name.
pub async fn disable(client: &Client) -> Result<()> {
    let before: Http = client.get_orch("/http").json().await?;
    let found = find_service(client).await?;
    if let Some((deployed, spec)) = found.filter(|(_, spec)| proxy::is_proxy(spec)) {
        client
            .delete(&format!("/services/{}", segment(&deployed.id)))
            .done()
            .await?;
        let settings = proxy::custom_settings(&spec);
        if !settings.is_empty() {
            output::diagnostic(&format!(
                "\"http enable\" will not restore these settings of the proxy:\n  {}",
                settings.join("\n  ")
            ));
        }
    }
    if before.enabled {
        client.delete("/orch/http").done().await?;
        let removed = client.delete(&format!("/networks/{NAME}")).done().await;
        removed.with_context(|| format!("the proxy is disabled, but network {NAME} remains"))?;
    }
    Ok(output::line("The HTTP proxy is disabled.")?)
}

fn read_acme(args: &HttpEnable) -> Result<AcmeSpec> {
    Ok(AcmeSpec {
        email: args.acme_email.clone(),
        directory: args.acme_directory.clone(),
        roots: read_text("--acme-root", args.acme_root.as_deref())?,
        eab_id: args.acme_eab_id.clone(),
        eab_key: read_text("--acme-eab-key-file", args.acme_eab_key_file.as_deref())?,
    })
}

fn read_text(flag: &str, path: Option<&Path>) -> Result<Option<String>> {
    let Some(path) = path else { return Ok(None) };
    let name = format!("{flag} {}", path.display());
    let bytes = std::fs::read(path).with_context(|| name.clone())?;
    Ok(Some(orch_stack_file::text_of(Source {
        name: &name,
        bytes: &bytes,
    })?))
}

async fn find_service(client: &Client) -> Result<Option<(Fetched, ServiceSpec)>> {
    let found = match service::fetch(client, NAME).await {
        Err(error) if service::is_not_found(&error) => return Ok(None),
        found => found?,
    };
    let spec = from_value(found.spec.clone())?;
    Ok(Some((found, spec)))
}

async fn find_network(client: &Client, name: &str) -> Result<Option<Network>> {
    let call = client.get(&format!("/networks/{}", segment(name)));
    match call.query("scope", "swarm").json().await {
        Err(error) if error.is_not_found() => Ok(None),
        found => Ok(Some(found?)),
    }
}

/// Applies `--traefik-labels`, `--no-traefik-labels`, and the flags for Traefik and a balancer.
async fn apply_flags(client: &Client, args: &HttpEnable, spec: &mut ServiceSpec) -> Result<()> {
    let former = proxy::label_network(spec).map(str::to_owned);
    if let Some(name) = &args.traefik_labels {
        let network = find_network(client, name).await?;
        ensure!(
            network.as_ref().map_or(name, |network| &network.name) != NAME,
            "--traefik-labels: services cannot join network {NAME}; name the one that they are on"
        );
        let network = network.with_context(|| {
            format!(
                "--traefik-labels: the swarm has no network {name}: run \"orchctl network create \
                 --driver overlay {name}\""
            )
        })?;
        proxy::follow_labels(spec, &network.name, &network.id);
    } else if args.no_traefik_labels {
        proxy::ignore_labels(spec);
    }
    if let Some(former) = former.filter(|former| proxy::label_network(spec) != Some(former))
        && let Some(network) = find_network(client, &former).await?
    {
        proxy::detach(spec, &network.id);
    }
    warn(&proxy::configure(spec, &args.traefik, &args.front)?);
    let front = &args.front;
    let is_changed = !front.balancer.is_empty()
        || front.balancer_protocol.is_some()
        || front.balancer_http.is_some();
    if is_changed && let Some(settings) = balancer::describe(spec) {
        output::diagnostic(&settings);
        warn(balancer_warning(client, spec).await?.as_slice());
    }
    Ok(())
}

/// A cloud's balancer may have no narrower range than the nodes' own.
async fn balancer_warning(client: &Client, spec: &ServiceSpec) -> Result<Option<String>> {
    let list = balancer::ranges(spec).unwrap_or_default();
    let ranges = Vec::from_iter(list.split(',').filter_map(orch_units::parse_range));
    let nodes: Vec<Node> = client.get("/nodes").json().await?;
    let mut addresses = nodes
        .iter()
        .filter_map(|node| node.status.addr.parse::<IpAddr>().ok());
    let trusted = addresses.find(|address| ranges.iter().any(|range| range.contains(address)));
    Ok(trusted.map(|address| {
        format!("warning: --balancer includes the node {address}, so tasks can claim any address")
    }))
}

async fn check(client: &Client, mut draft: ServiceSpec) -> Result<()> {
    proxy::detach(&mut draft, NAME);
    let call = client.post_orch("/services/check").body(&draft)?;
    call.done().await.context("cannot deploy the proxy")
}

async fn post_settings(client: &Client, acme: AcmeSpec, traefik_labels: bool) -> Result<()> {
    let settings = HttpSpec {
        acme,
        traefik_labels: Some(traefik_labels),
    };
    Ok(client.post_orch("/http").body(&settings)?.done().await?)
}

/// Returns the service's ID.
async fn create(client: &Client, spec: &ServiceSpec, auth: Option<String>) -> Result<String> {
    let call = service::resolve_image(client.post("/services/create"), true);
    let created: Created = call.registry_auth(auth).body(spec)?.json().await?;
    warn(&created.warnings);
    Ok(created.id)
}

/// An update that changes nothing is not sent, because it would replace the spec to roll back to.
async fn update(
    client: &Client,
    args: &HttpEnable,
    deployed: &Fetched,
    mut spec: ServiceSpec,
    auth: Option<String>,
) -> Result<Wish> {
    let old = from_value::<ServiceSpec>(deployed.spec.clone())?
        .task_template
        .container_spec
        .image;
    let image = &mut spec.task_template.container_spec.image;
    let resolve =
        args.image.is_some() && (auth.is_some() || is_other_image(client, &old, image).await);
    if !resolve {
        *image = old;
    }
    let changed = edited(deployed, spec)?;
    if resolve || auth.is_some() || changed != deployed.spec {
        return service::post(client, deployed, &changed, resolve, auth).await;
    }
    Ok(match deployed.update_state.as_str() {
        Some("rollback_started" | "rollback_completed") => Wish::Rollback,
        Some(_) | None => Wish::Spec,
    })
}

/// A tag may stand for another image by now. In doubt, the update finds that out.
async fn is_other_image(client: &Client, deployed: &str, typed: &str) -> bool {
    let (name, digest) = deployed.split_once('@').unzip();
    if typed != name.unwrap_or(deployed) {
        return typed != deployed;
    }
    digest_of(client, typed).await.as_deref() != digest
}
