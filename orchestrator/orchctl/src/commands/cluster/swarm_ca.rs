//! `swarm ca`

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use crate::commands::swarm::post_update;
use crate::{
    args::SwarmCa,
    client::Client,
    model::Swarm,
    output, progress,
    spec::{self, swarm::NewAuthority},
};

/// Shows the root certificate, or rotates to another authority.
pub async fn run(client: &Client, args: &SwarmCa) -> Result<()> {
    let swarm: Value = client.get("/swarm").json().await?;
    if args.rotate {
        let authority = authority(args)?;
        let changed = spec::swarm::rotate(swarm["Spec"].clone(), &authority, args)?;
        post_update(client, &swarm, changed, None).await?;
        if args.detach || !progress::follow_rotation(client, args.quiet).await? {
            return Ok(());
        }
        if args.quiet {
            return Ok(());
        }
    } else {
        refuse_without_rotate(args)?;
    }
    let swarm: Swarm = client.get("/swarm").json().await?;
    let root = swarm.tls_info.trust_root;
    ensure!(!root.is_empty(), "No CA information available");
    output::line(root.trim())?;
    Ok(())
}

fn refuse_without_rotate(args: &SwarmCa) -> Result<()> {
    let given = [
        ("ca-cert", args.ca_cert.is_some()),
        ("ca-key", args.ca_key.is_some()),
        ("cert-expiry", args.cert_expiry.is_some()),
        ("external-ca", !args.external_ca.is_empty()),
    ];
    let given = given.into_iter().find(|(_, given)| *given);
    let flag = given.map_or("", |(flag, _)| flag);
    ensure!(
        flag.is_empty(),
        "`--{flag}` flag requires the `--rotate` flag to update the CA"
    );
    Ok(())
}

fn authority(args: &SwarmCa) -> Result<NewAuthority> {
    let read = |path: &Path| {
        fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
    };
    let key = args.ca_key.as_deref().map(read).transpose()?;
    let external = !args.external_ca.is_empty();
    match &args.ca_cert {
        Some(_) if key.is_none() && !external => bail!(
            "the --ca-cert flag requires that a --ca-key flag and/or --external-ca flag be \
             provided as well"
        ),
        Some(certificate) => Ok(NewAuthority::Given {
            certificate: read(certificate)?,
            key,
        }),
        None if key.is_some() => {
            bail!("the --ca-key flag requires that a --ca-cert flag be provided as well")
        }
        None if external => bail!(
            "rotating to an external CA requires the `--ca-cert` flag to specify the external \
             CA's cert - to add an external CA with the current root CA certificate, use the \
             `update` command instead"
        ),
        None => Ok(NewAuthority::Generated),
    }
}
