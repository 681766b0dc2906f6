//! `notify ...`

use std::io;

use anyhow::{Context as _, Result, ensure};
use jiff::Timestamp;
use orch_api_types::orch::{Receiver, ReceiverSpec};

use crate::args::NotifyCommand;
use crate::client::{Client, segment};
use crate::commands::each;
use crate::{output, view};

/// Runs a verb of `notify`.
pub async fn run(client: &Client, command: NotifyCommand) -> Result<()> {
    match command {
        NotifyCommand::Add {
            format,
            name,
            mut url,
        } => {
            if url == "-" {
                url.clear();
                io::stdin()
                    .read_line(&mut url)
                    .context("cannot read the URL from standard input")?;
            }
            let spec = ReceiverSpec {
                name,
                url: url.trim().to_owned(),
                format: Some(format),
            };
            client.post_orch("/receivers").body(&spec)?.done().await?;
            Ok(output::line(&spec.name)?)
        }
        NotifyCommand::Ls(flags) => {
            let receivers: Vec<Receiver> = client.get_orch("/receivers").json().await?;
            let rows = view::receiver_rows(&receivers, Timestamp::now());
            Ok(output::list(&view::RECEIVERS.render(
                &rows,
                flags.format.as_deref(),
                flags.quiet,
            )?)?)
        }
        NotifyCommand::Test { names } => {
            let test = async |name: &str| {
                client
                    .post_orch(&format!("{}/test", path(name)?))
                    .done()
                    .await?;
                Ok(format!("{name} has accepted the test message"))
            };
            each(&names, test).await
        }
        NotifyCommand::Rm { names } => {
            let remove = async |name: &str| {
                client
                    .delete(&format!("/orch{}", path(name)?))
                    .done()
                    .await?;
                Ok(name.to_owned())
            };
            each(&names, remove).await
        }
    }
}

/// A path goes into the audit log, so it must not have a URL.
fn path(name: &str) -> Result<String> {
    ensure!(
        !name.contains('/'),
        "expected a receiver's name, not its URL: see \"orchctl notify ls\""
    );
    Ok(format!("/receivers/{}", segment(name)))
}
