//! `doctor`

use anyhow::{Result, bail};
use orch_api_types::orch::CheckResult;

use crate::{args::Doctor, client::Client, output, view};

/// Prints the results of all checks of this host. Fails if one of them failed.
pub async fn run(client: &Client, args: &Doctor) -> Result<()> {
    let mut call = client.get_orch("/doctor");
    if let Some(port) = args.data_path_port {
        call = call.query("port", &port.to_string());
    }
    let checks: Vec<CheckResult> = match call.json().await {
        Ok(checks) => checks,
        #[cfg(target_os = "linux")]
        Err(error) => return Err(explained(error).await),
        #[cfg(not(target_os = "linux"))]
        Err(error) => return Err(error.into()),
    };
    match &args.format {
        Some(format) => {
            let rows = Vec::from_iter(checks.iter().map(view::check_row));
            output::list(&view::CHECKS.render(&rows, Some(format), false)?)?;
        }
        None => output::report(&view::doctor(&checks))?,
    }
    let failed = checks.iter().filter(|check| check.severity == "failure");
    match failed.count() {
        0 => Ok(()),
        lacking => bail!("{lacking} of {} checks failed", checks.len()),
    }
}

/// Adds to the error of a daemon on this host that does not answer why it is down.
#[cfg(target_os = "linux")]
async fn explained(error: crate::client::Error) -> anyhow::Error {
    use std::time::Duration;

    use anyhow::anyhow;
    use orchd_standin::systemd;

    use crate::client::Error;

    /// Time in which systemd has to name the reason why orchd is down. On an overloaded host, one
    /// question and one failing start take seconds each.
    const SEARCH_LIMIT: Duration = Duration::from_secs(15);

    if let Error::Silent { host, .. } | Error::Connect { host, .. } = &error
        && host.starts_with("unix:")
    {
        let reason = systemd::why_orchd_is_down(SEARCH_LIMIT).await;
        return anyhow!("{error}\nThe reason: {reason}");
    }
    error.into()
}
