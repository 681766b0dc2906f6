//! `address ...`

use anyhow::{Result, ensure};
use orch_api_types::orch::{Address, AddressSpec};

use crate::args::AddressCommand;
use crate::client::{Client, segment};
use crate::commands::{each, warn};
use crate::{output, view};

/// Runs a verb of `address`.
pub async fn run(client: &Client, command: AddressCommand) -> Result<()> {
    match command {
        AddressCommand::Create {
            announce,
            constraint,
            address,
        } => {
            let spec = AddressSpec {
                address: address.to_string(),
                announce,
                constraints: constraint,
            };
            let created: Address = client.post_orch("/addresses").body(&spec)?.json().await?;
            warn(&created.warnings);
            Ok(output::line(&created.address.to_string())?)
        }
        AddressCommand::Ls { format, quiet } => {
            let addresses: Vec<Address> = client.get_orch("/addresses").json().await?;
            let rows = view::address_rows(&addresses);
            Ok(output::list(&view::ADDRESSES.render(
                &rows,
                format.as_deref(),
                quiet,
            )?)?)
        }
        AddressCommand::Move { to, address } => {
            let call = client.post_orch(&format!("/addresses/{address}/move"));
            let moved: Address = call.query("node", &to.unwrap_or_default()).json().await?;
            // A script that turns off the old holder next must stop.
            ensure!(moved.warnings.is_empty(), "{}", moved.warnings.join("\n"));
            Ok(output::line(&format!(
                "{address} is on {}",
                moved.holders.join(", ")
            ))?)
        }
        AddressCommand::Rm { addresses } => {
            let remove = async |address: &str| {
                client
                    .delete(&format!("/orch/addresses/{}", segment(address)))
                    .done()
                    .await?;
                Ok(address.to_owned())
            };
            each(&addresses, remove).await
        }
    }
}
