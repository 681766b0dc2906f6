//! `top`: asks the daemon at an interval, and shows its answers on the whole terminal.

mod screen;
mod terminal;

use std::time::Duration;

use anyhow::bail;
use jiff::Timestamp;
use orch_api_types::orch::Flow;
use serde::de::DeserializeOwned;
use tokio::time::{self, MissedTickBehavior};

use crate::{
    client::{Call, Client, decode, with_causes},
    output,
    view::{self, Answer, Look},
};
use screen::Screen;
use terminal::{Event, Terminal};

/// Prints the current state.
pub async fn once(client: &Client) -> anyhow::Result<()> {
    let look = look(client).await;
    if let (Err(error), Err(_)) = (&look.info, &look.flows) {
        bail!("{error}");
    }
    Ok(output::report(&screen::plain(&view::top(&look, None)))?)
}

/// Shows the cluster until the user quits.
pub async fn watch(client: &Client, interval: Duration) -> anyhow::Result<()> {
    let mut terminal = Terminal::open()?;
    let mut screen = Screen::default();
    let mut ticks = time::interval_at(time::Instant::now() + interval, interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut current = look(client).await;
    let mut tables = view::top(&current, None);
    loop {
        terminal.draw(|width, height| screen.lines(&tables, width, height))?;
        tokio::select! {
            event = terminal.event() => match event? {
                Event::Quit => return Ok(()),
                Event::Command(command) => screen.handle(command, &tables),
                Event::Redraw => {}
            },
            new = async { ticks.tick().await; look(client).await } => {
                tables = view::top(&new, Some(&current));
                current = new;
            }
        }
    }
}

async fn look(client: &Client) -> Look {
    let flows = async {
        let text = client.get_orch("/net/flows").text().await;
        let text = text.map_err(|error| with_causes(&error))?;
        let flows: Result<Vec<Flow>, _> = text.lines().map(decode).collect();
        flows.map_err(|error| error.to_string())
    };
    let (info, nodes, services, tasks, usage, flows) = tokio::join!(
        ask(client.get("/info")),
        ask(client.get("/nodes")),
        ask(client.get("/services").query("status", "true")),
        ask(client.get("/tasks")),
        ask(client.get_orch("/usage")),
        flows,
    );
    Look {
        time: Timestamp::now(),
        info,
        nodes,
        services,
        tasks,
        usage: usage.unwrap_or_default(),
        flows,
    }
}

async fn ask<T: DeserializeOwned>(call: Call<'_>) -> Answer<T> {
    call.json().await.map_err(|error| with_causes(&error))
}
