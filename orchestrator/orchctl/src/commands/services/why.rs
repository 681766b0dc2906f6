//! `why ...`

use anyhow::Result;
use jiff::Timestamp;
use orch_api_types::orch::Reasons;

use crate::commands::{inspect::print_formatted, schedule};
use crate::{
    args::Why,
    client::{Client, decode},
    output, view,
};

/// `why`
pub async fn run(client: &Client, args: &Why) -> Result<()> {
    let text = client
        .get("/orch/why")
        .query("of", &args.target)
        .query("ejections", "true")
        .text()
        .await?;
    if let Some(format) = &args.format {
        return print_formatted(&text, format);
    }
    let reasons: Reasons = decode(&text)?;
    let mut shown = view::reasons(&reasons, Timestamp::now());
    let below_headline = shown.find('\n').map_or(0, |end| end + 1);
    shown.insert_str(
        below_headline,
        &schedule::summary(client, &reasons.service).await?,
    );
    Ok(output::report(&shown)?)
}
