//! `http ...` and `certificate ...`

mod proxy;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use jiff::Timestamp;
use orch_api_types::orch::{
    Certificate, CertificateSpec, HttpCa, HttpRotation, HttpRoute, MiddlewareSpec,
};
pub use proxy::refresh_proxy;
use serde::de::DeserializeOwned;

use crate::args::{CertificateCommand, HttpCommand, MiddlewareCommand, NameListFlags};
use crate::client::{Client, segment};
use crate::commands::{each, warn};
use crate::format::{Listing, Row};
use crate::output;
use crate::view::http as view;

const ROUTES: &str = "/orch/http/routes";
const MIDDLEWARES: &str = "/orch/http/middlewares";
const CERTIFICATES: &str = "/orch/certificates";
/// Time between two requests for a pending certificate.
const POLL: Duration = Duration::from_millis(200);

/// Runs a verb of `http`.
pub async fn run(client: &Client, command: HttpCommand) -> Result<()> {
    match command {
        HttpCommand::Enable(args) => proxy::enable(client, &args).await,
        HttpCommand::Disable => proxy::disable(client).await,
        HttpCommand::Ls(flags) => {
            let routes: Vec<HttpRoute> = client.get(ROUTES).json().await?;
            let now = Timestamp::now();
            let rows = Vec::from_iter(routes.iter().map(|route| view::route_row(route, now)));
            let listing = view::route_listing(&routes);
            let text = listing.render(&rows, flags.format.as_deref(), flags.quiet)?;
            Ok(output::list(&text)?)
        }
        HttpCommand::Ca => {
            let cas: Vec<HttpCa> = client.get_orch("/http/ca").json().await?;
            ensure!(
                !cas.is_empty(),
                "there is no CA yet: run \"orchctl certificate create NAME --issuer cluster\""
            );
            Ok(cas
                .iter()
                .try_for_each(|ca| output::print(&ca.certificate))?)
        }
        HttpCommand::Rotate {
            acme_account,
            ca,
            detach,
        } => rotate(client, &HttpRotation { acme_account, ca }, detach).await,
        HttpCommand::Middleware(command) => middleware(client, command).await,
    }
}

async fn rotate(client: &Client, rotation: &HttpRotation, detach: bool) -> Result<()> {
    client
        .post_orch("/http/rotate")
        .body(rotation)?
        .done()
        .await?;
    let certificates: Vec<Certificate> = client.get(CERTIFICATES).json().await?;
    let mut names = Vec::new();
    for Certificate {
        name,
        issuer,
        state,
        ..
    } in certificates
    {
        if issuer == "secret" {
            output::diagnostic(&format!("warning: {name} keeps its key: update its secret"));
        } else if state != Certificate::UNUSED {
            names.push(name);
        }
    }
    let renewed = async |name: &str| {
        if !detach {
            await_outcome(client, name).await?;
        }
        Ok(name.to_owned())
    };
    each(&names, renewed).await
}

async fn middleware(client: &Client, command: MiddlewareCommand) -> Result<()> {
    match command {
        MiddlewareCommand::Set {
            name,
            kind,
            options,
        } => {
            let spec = MiddlewareSpec {
                kind,
                options: parse_options(&options)?,
            };
            client
                .post(&path(MIDDLEWARES, &name))
                .body(&spec)?
                .done()
                .await?;
            Ok(output::line(&name)?)
        }
        MiddlewareCommand::Ls(flags) => {
            list(
                client,
                MIDDLEWARES,
                &view::MIDDLEWARES,
                &flags,
                view::middleware_row,
            )
            .await
        }
        MiddlewareCommand::Rm { names } => remove(client, MIDDLEWARES, &names, false).await,
    }
}

/// Not left to clap, whose errors would quote a password hash.
fn parse_options(words: &[String]) -> Result<BTreeMap<String, String>> {
    let mut options = BTreeMap::<String, String>::new();
    for (number, word) in (1..).zip(words) {
        let pair = word.split_once('=').filter(|(key, _)| !key.contains(':'));
        let (key, value) = pair.with_context(|| format!("option {number} is not KEY=VALUE"))?;
        ensure!(
            !options.keys().any(|known| known.eq_ignore_ascii_case(key)),
            "option {key} is given twice: separate the items of a list with commas"
        );
        options.insert(key.to_owned(), value.to_owned());
    }
    Ok(options)
}

/// Runs a verb of `certificate`.
pub async fn certificate(client: &Client, command: CertificateCommand) -> Result<()> {
    let (call, name, detach) = match command {
        CertificateCommand::Create {
            issuer,
            secret,
            detach,
            name,
        } => {
            let spec = CertificateSpec {
                issuer: issuer.map(|issuer| issuer.to_lowercase()),
                secret,
            };
            (
                client.post(&path(CERTIFICATES, &name)).body(&spec)?,
                name,
                detach,
            )
        }
        CertificateCommand::Renew { detach, name } => (
            client.post(&(path(CERTIFICATES, &name) + "/renew")),
            name,
            detach,
        ),
        CertificateCommand::Ls(flags) => {
            let row = |certificate: &_| view::certificate_row(certificate, Timestamp::now());
            return list(client, CERTIFICATES, &view::CERTIFICATES, &flags, row).await;
        }
        CertificateCommand::Rm { force, names } => {
            return remove(client, CERTIFICATES, &names, force).await;
        }
    };
    call.done().await?;
    if !detach {
        await_outcome(client, &name).await?;
    }
    Ok(output::line(&name)?)
}

async fn await_outcome(client: &Client, name: &str) -> Result<()> {
    loop {
        let found: Certificate = client.get(&path(CERTIFICATES, name)).json().await?;
        match found.state.as_str() {
            Certificate::PENDING => tokio::time::sleep(POLL).await,
            Certificate::ISSUED => {
                if !found.problem.is_empty() {
                    output::diagnostic(&format!("warning: {}", found.problem));
                }
                return Ok(());
            }
            Certificate::UNUSED => bail!("certificate {name} is not renewed until a route uses it"),
            _ => bail!(view::certificate_failure(&found, Timestamp::now())),
        }
    }
}

/// Prints the URLs of services that were just deployed. Docker has none.
pub async fn announce(client: &Client, services: &[String]) {
    let routes: Vec<HttpRoute> = client.get(ROUTES).json().await.unwrap_or_default();
    let own = routes
        .iter()
        .filter(|route| services.contains(&route.service));
    warn(&Vec::from_iter(own.map(view::route_line)));
}

fn path(collection: &str, name: &str) -> String {
    format!("{collection}/{}", segment(name))
}

async fn list<T: DeserializeOwned>(
    client: &Client,
    collection: &str,
    listing: &Listing,
    flags: &NameListFlags,
    row: impl Fn(&T) -> Row,
) -> Result<()> {
    let objects: Vec<T> = client.get(collection).json().await?;
    let rows = Vec::from_iter(objects.iter().map(row));
    let text = listing.render(&rows, flags.format.as_deref(), flags.quiet)?;
    Ok(output::list(&text)?)
}

async fn remove(client: &Client, collection: &str, names: &[String], force: bool) -> Result<()> {
    let remove = async |name: &str| {
        let call = client.delete(&path(collection, name));
        call.query("force", &force.to_string()).done().await?;
        Ok(name.to_owned())
    };
    each(names, remove).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_or_keyless_option_is_refused_without_its_value() {
        for (second, words) in [("Users=b:$hash", "twice"), ("b:{SHA}hash=", "option 2")] {
            let options = ["users=a:$hash", second].map(str::to_owned);
            let error = parse_options(&options).unwrap_err().to_string();
            assert!(error.contains(words) && !error.contains("hash"), "{error}");
        }
    }
}
