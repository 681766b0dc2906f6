//! `info`, `version`, `events` and `top`.

use std::time::Duration;

use anyhow::{Context, Result};
use jiff::{Timestamp, tz::TimeZone};
use orch_api_types::orch::Versions;
use orch_api_types::text::printable;

use super::{
    fields, filters,
    inspect::{print_completed, print_formatted},
    node::versions,
    task, warn,
};
use crate::{
    args::{Events, FormatOnly, Top},
    client::{Client, decode, json_lines},
    flags::GoDuration,
    format::{Data, Template, render},
    model::{Info, Version},
    output, top, view,
};

/// Shortest interval of `top`; faster updates cannot be read.
const SHORTEST: Duration = Duration::from_millis(100);

/// `info`
pub async fn info(client: &Client, args: FormatOnly) -> Result<()> {
    let text = client.get("/info").text().await?;
    if let Some(format) = &args.format {
        return print_completed(&text, format, fields::INFO);
    }
    let info: Info = decode(&text)?;
    let versions = match info.swarm.control_available {
        true => versions(client).await,
        false => Versions::default(),
    };
    output::report(&view::info(&info, &versions))?;
    warn(&info.warnings);
    Ok(())
}

/// `version`. Prints the client's part even if no daemon answers.
pub async fn version(client: &Client, args: FormatOnly) -> Result<()> {
    let own = env!("CARGO_PKG_VERSION");
    let answer = client.get("/version").text().await;
    if let Some(format) = &args.format {
        let text = answer?;
        // Both speak the daemon's newest version.
        let spoken = decode::<Version>(&text)?.api_version;
        let both = format!(
            "{{\"Client\":{{\"Version\":\"{own}\",\"ApiVersion\":\"{spoken}\"}},\"Server\":{text}}}"
        );
        return print_formatted(&both, format);
    }
    output::print(&view::client_version(own))?;
    let server: Version = decode(&answer?)?;
    output::print(&view::server_version(&server))?;
    Ok(())
}

/// `events`: until the stream ends or the pipe is closed.
pub async fn events(client: &Client, args: Events) -> Result<()> {
    let template = match args.format.as_deref() {
        None => None,
        Some("json") => Some(Template::parse("{{json .}}")?),
        Some(format) => Some(Template::parse(format)?),
    };
    let mut call = client.get("/events");
    if let Some(filters) = filters::encode(&args.filters.filter) {
        call = call.query("filters", &filters);
    }
    for (key, time) in [("since", &args.since), ("until", &args.until)] {
        if let Some(time) = time {
            call = call.query(key, &unix_time(time, Timestamp::now())?);
        }
    }
    let body = call.stream().await?;
    json_lines(body, |line| {
        let event = Data::parse(line)?;
        let text = match &template {
            Some(template) => render(template, &event)?,
            None => printable(&event_line(&event)?),
        };
        output::line(&text)?;
        anyhow::Ok(())
    })
    .await
}

/// `top`
pub async fn top(client: &Client, args: &Top) -> Result<()> {
    if let Some((task, options)) = args.task_and_options.split_first() {
        return task::processes(client, task, options).await;
    }
    if args.once || !output::is_live() {
        return top::once(client).await;
    }
    let nanos = u64::try_from(args.interval.0).unwrap_or_default();
    top::watch(client, Duration::from_nanos(nanos).max(SHORTEST)).await
}

/// `2026-01-01T00:00:00.000000000Z service create abc (name=web)`
fn event_line(event: &Data) -> Result<String> {
    let text = |path: &[&str]| {
        let mut current = Some(event);
        for name in path {
            current = current.and_then(|data| data.field(name));
        }
        current.map_or_else(String::new, |data| data.to_text(""))
    };
    let nanos: i128 = text(&["timeNano"])
        .parse()
        .context("an event without timeNano")?;
    let time = Timestamp::from_nanosecond(nanos)?.to_zoned_datetime(TimeZone::system());
    // Go writes `Z` for a zone without an offset.
    let zone = match time.offset().seconds() {
        0 => "Z".to_owned(),
        _ => time.strftime("%:z").to_string(),
    };
    let mut line = format!(
        "{}{zone} {} {} {}",
        time.strftime("%Y-%m-%dT%H:%M:%S.%9f"),
        text(&["Type"]),
        text(&["Action"]),
        text(&["Actor", "ID"])
    );
    if let Some(Data::Object(attributes)) = event
        .field("Actor")
        .and_then(|actor| actor.field("Attributes"))
    {
        let mut pairs: Vec<String> = attributes
            .iter()
            .map(|(key, value)| format!("{key}={}", value.to_text("")))
            .collect();
        pairs.sort();
        line.push_str(&format!(" ({})", pairs.join(", ")));
    }
    Ok(line)
}

/// A point in time for `since` and `until`: seconds, RFC 3339, a local date with or without a
/// time, or an age such as `10m` or `1d`.
pub fn unix_time(text: &str, now: Timestamp) -> Result<String> {
    if text.chars().all(|c| c.is_ascii_digit() || c == '.') && !text.is_empty() {
        return Ok(text.to_owned());
    }
    let long = || i128::try_from(orch_units::parse_long_duration(text)?.as_nanos()).ok();
    let age = text.parse::<GoDuration>().ok().map(|age| i128::from(age.0));
    let nanos = match age.or_else(long) {
        Some(age) => (now.as_nanosecond() - age).max(0),
        None => text
            .parse::<Timestamp>()
            .or_else(|_| TimeZone::system().to_timestamp(text.parse()?))
            .map(Timestamp::as_nanosecond)
            .with_context(|| format!("\"{text}\" is neither a time nor a duration"))?,
    };
    Ok(format!(
        "{}.{:09}",
        nanos.div_euclid(1_000_000_000),
        nanos.rem_euclid(1_000_000_000)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_times_can_be_given_as_ages_or_timestamps() {
        let now: Timestamp = "2026-01-01T00:01:00Z".parse().unwrap();
        let base = now.as_second();
        assert_eq!(
            unix_time("1m", now).unwrap(),
            format!("{}.000000000", base - 60)
        );
        assert_eq!(
            unix_time("1d2h", now).unwrap(),
            unix_time("26h", now).unwrap()
        );
        assert_eq!(unix_time("12.5", now).unwrap(), "12.5");
        assert_eq!(
            unix_time("2026-01-01T00:00:00.5Z", now).unwrap(),
            format!("{}.500000000", base - 60)
        );
        let midnight = unix_time("2026-01-01T00:00:00", now).unwrap();
        assert_eq!(unix_time("2026-01-01", now).unwrap(), midnight);
        assert!(unix_time("yesterday", now).is_err());
    }
}
