//! `flows`

use anyhow::Result;
use orch_api_types::orch::FlowLine;

use crate::{
    args::Flows,
    client::{Client, decode, json_lines},
    output, view,
};

/// Width of columns while following, in characters. It cannot depend on lines that are yet to come.
const WIDE: usize = 26;

/// Prints the current flows and, with `--follow`, new ones as they come.
pub async fn run(client: &Client, args: &Flows) -> Result<()> {
    let mut call = client.get_orch("/net/flows");
    if let Some(service) = &args.service {
        call = call.query("service", service);
    }
    let format = args.format.as_deref();
    if !args.follow {
        let text = call.text().await?;
        let flows: Vec<FlowLine> = text.lines().map(decode).collect::<Result<_, _>>()?;
        let rows: Vec<_> = flows.iter().map(view::flow_row).collect();
        output::print(&view::FLOWS.render(&rows, format, false)?)?;
        return Ok(());
    }
    let body = call.query("follow", "true").stream().await?;
    if format.is_none_or(|format| format == "table") {
        output::line(&view::flow_heading(WIDE))?;
    }
    json_lines(body, |line| {
        let flow: FlowLine = decode(line)?;
        output::print(&match format {
            None | Some("table") => view::flow_line(&flow, WIDE),
            Some(_) => view::FLOWS.render(&[view::flow_row(&flow)], format, false)?,
        })?;
        anyhow::Ok(())
    })
    .await
}
