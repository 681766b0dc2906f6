//! `ban ...`

use std::io::{self, Read as _};

use anyhow::{Context as _, Result, anyhow, ensure};
use jiff::Timestamp;
use orch_api_types::orch::{Ban, BanSpec, Unbanned};
use orch_api_types::text::short_list;
use orch_compose::{MAX_BYTES, Source};
use orch_units::parse_ban_range;

use crate::args::BanCommand;
use crate::client::Client;
use crate::{output, view};

/// The ranges that the daemon takes in one request.
const BATCH: usize = 5_000;

/// Runs a verb of `ban`.
pub async fn run(client: &Client, command: BanCommand) -> Result<()> {
    match command {
        BanCommand::Add {
            duration,
            reason,
            ranges,
        } => {
            for batch in read(ranges)?.chunks(BATCH) {
                let spec = BanSpec {
                    ranges: batch.to_vec(),
                    seconds: duration.map(|it| it.0),
                    reason: reason.clone().unwrap_or_default(),
                };
                client.post_orch("/bans").body(&spec)?.done().await?;
                output::line(&batch.join("\n"))?;
            }
            Ok(())
        }
        BanCommand::Ls { format, quiet } => {
            let bans: Vec<Ban> = client.get_orch("/bans").json().await?;
            let rows = view::ban_rows(bans, Timestamp::now());
            Ok(output::list(&view::BANS.render(
                &rows,
                format.as_deref(),
                quiet,
            )?)?)
        }
        BanCommand::Rm { force, ranges } => {
            let mut missing = Vec::new();
            for batch in read(ranges)?.chunks(BATCH) {
                let spec = BanSpec {
                    ranges: batch.to_vec(),
                    ..BanSpec::default()
                };
                let done: Unbanned = client.post_orch("/bans/remove").body(&spec)?.json().await?;
                output::line(&batch.join("\n"))?;
                missing.extend(done.missing);
            }
            ensure!(
                force || missing.is_empty(),
                "no such ban: {}",
                short_list(missing)
            );
            Ok(())
        }
    }
}

/// The ranges in the arguments and on stdin. All are checked first, so that a long list is not
/// applied in part.
fn read(mut ranges: Vec<String>) -> Result<Vec<String>> {
    if ranges.iter().any(|it| it == "-") {
        ranges.retain(|it| it != "-");
        let mut bytes = Vec::new();
        io::stdin()
            .take(MAX_BYTES as u64 + 1)
            .read_to_end(&mut bytes)
            .context("cannot read stdin")?;
        ranges.extend(listed(&bytes)?);
    }
    for range in &ranges {
        parse_ban_range(range).map_err(|error| anyhow!(error))?;
    }
    Ok(ranges)
}

/// The entries of a blocklist. Published lists have comments after `#` or `;`.
fn listed(bytes: &[u8]) -> Result<Vec<String>> {
    let text = orch_compose::text_of(Source {
        name: "stdin",
        bytes,
    })
    .map_err(|it| anyhow!("{it}"))?;
    let entries = text
        .split(['\n', '\r'])
        .filter_map(|line| line.split(['#', ';']).next());
    Ok(entries
        .map(str::trim)
        .filter(|it| !it.is_empty())
        .map(str::to_owned)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocklist_is_read_with_comments_and_as_windows_saves_it() {
        let text = "\u{feff}# list\r\n203.0.113.0/24 ; SBL1\r\n\r\n 2001:DB8::1\r";
        let utf16 = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        for bytes in [text.as_bytes(), &utf16] {
            assert_eq!(listed(bytes).unwrap(), ["203.0.113.0/24", "2001:DB8::1"]);
        }
    }
}
