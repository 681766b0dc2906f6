//! `ban ...`

use std::collections::HashSet;
use std::io;

use anyhow::{Result, anyhow, ensure};
use jiff::Timestamp;
use orch_api_types::orch::{Ban, BanSpec, Unbanned};
use orch_api_types::text::short_list;
use orch_units::{MAX_BANS, parse_ban_range};

use super::blocklist::Blocklist;
use crate::args::BanCommand;
use crate::client::Client;
use crate::{output, view};

/// The ranges that the daemon takes in one request.
const BATCH: usize = 5_000;

/// Runs a verb of `ban`.
pub async fn run(client: &Client, command: BanCommand) -> Result<()> {
    let post = |path, owner: Option<&str>| {
        client
            .post_orch(path)
            .query("owner", owner.unwrap_or_default())
    };
    match command {
        BanCommand::Add {
            duration,
            reason,
            owner,
            ranges,
        } => {
            let ranges = read(ranges)?;
            ensure!(
                ranges.len() <= MAX_BANS,
                "cannot ban {} ranges: a cluster can have {MAX_BANS} bans; use a shorter list",
                ranges.len()
            );
            for batch in ranges.chunks(BATCH) {
                let spec = BanSpec {
                    ranges: batch.to_vec(),
                    seconds: duration.map(|it| it.0),
                    reason: reason.clone().unwrap_or_default(),
                };
                post("/bans", owner.as_deref()).body(&spec)?.done().await?;
                output::line(&batch.join("\n"))?;
            }
            Ok(())
        }
        BanCommand::Ls {
            format,
            quiet,
            owner,
        } => {
            let bans: Vec<Ban> = client.get_orch("/bans").json().await?;
            let listing = view::ban_listing(&bans);
            let rows = view::ban_rows(bans, owner.as_deref(), Timestamp::now());
            let table = listing.render(&rows, format.as_deref(), quiet)?;
            Ok(output::list(&table)?)
        }
        BanCommand::Rm {
            force,
            owner,
            ranges,
        } => {
            let mut missing = Vec::new();
            for batch in read(ranges)?.chunks(BATCH) {
                let spec = BanSpec {
                    ranges: batch.to_vec(),
                    ..BanSpec::default()
                };
                let done: Unbanned = post("/bans/remove", owner.as_deref())
                    .body(&spec)?
                    .json()
                    .await?;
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
        let list = Blocklist::read(io::stdin())?;
        if !list.skipped.is_empty() {
            output::diagnostic(&format!(
                "warning: skipped {}: a ban cannot cover all addresses, or IPv4-mapped ones",
                short_list(list.skipped)
            ));
        }
        ranges.extend(list.ranges);
    }
    let (mut seen, mut distinct) = (HashSet::new(), Vec::new());
    for range in ranges {
        if seen.insert(parse_ban_range(&range).map_err(|error| anyhow!(error))?) {
            distinct.push(range);
        }
    }
    Ok(distinct)
}
