//! Tests every cell of the connectivity matrix with real packets, and then again while one
//! connection for each TCP cell is held open.

mod cells;
mod scene;

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use orch_lab::lab::Options;
use orch_lab::lab::probe::{self, Answer};
use orch_lab::story::stage::SOON;
use xtask_base::wait;

use crate::support::harness::in_watched_lab;
use cells::{Cell, Destination, Protocol, Source, cells};
use scene::Scene;

#[test]
fn every_cell_of_the_connectivity_matrix_answers() -> Result<()> {
    in_watched_lab(Options::swarm(2), |stage, watch| {
        let scene = Scene::build(stage)?;
        let cells = cells();
        settle(&scene, &cells)?;
        let wrong = ask(&scene, &cells)?;
        let count = cells.len();
        println!("{count} cells tested, {} fail", wrong.len());
        ensure!(
            wrong.is_empty(),
            "{} of {count} cells fail:\n{}",
            wrong.len(),
            lines(&wrong)
        );
        for (source, targets) in connections(&scene, &cells)? {
            watch.hold(scene.place(source), &targets)?;
        }
        let wrong = ask(&scene, &cells)?;
        ensure!(
            wrong.is_empty(),
            "cells fail while other connections are open:\n{}",
            lines(&wrong)
        );
        Ok(())
    })
}

/// Waits until the clients reach the virtual addresses of the services `near` and `far` by TCP. The
/// test takes this as the sign that the data plane is ready for all other cells, too.
fn settle(scene: &Scene, cells: &[Cell]) -> Result<()> {
    let vips: Vec<Cell> = cells
        .iter()
        .filter(|cell| {
            matches!(cell.destination, Destination::Vip(_)) && cell.protocol == Protocol::Tcp
        })
        .copied()
        .collect();
    wait::until("both services to be reached", SOON, || {
        match ask(scene, &vips)? {
            wrong if wrong.is_empty() => Ok(()),
            wrong => bail!(lines(&wrong)),
        }
    })
}

/// Tries all cells. Those with the same source are tried at the same time. Returns the cells that
/// fail, with the reason.
fn ask(scene: &Scene, cells: &[Cell]) -> Result<Vec<(Cell, String)>> {
    let mut wrong = Vec::new();
    for source in Source::ALL {
        let of_source: Vec<&Cell> = cells.iter().filter(|cell| cell.source == source).collect();
        if of_source.is_empty() {
            continue;
        }
        let targets: Vec<String> = of_source
            .iter()
            .map(|cell| scene.target(cell))
            .collect::<Result<_>>()?;
        let answers = probe::ask(scene.place(source), &targets)?;
        for (cell, answer) in of_source.into_iter().zip(answers) {
            if let Err(why) = check(scene, cell, answer) {
                wrong.push((*cell, format!("{why:#}")));
            }
        }
    }
    Ok(wrong)
}

fn check(scene: &Scene, cell: &Cell, answer: Result<Answer, String>) -> Result<()> {
    match answer {
        Err(why) => bail!(why),
        Ok(Answer::Echo) => ensure!(
            cell.protocol == Protocol::Icmp,
            "an echo instead of the server's answer"
        ),
        Ok(Answer::Line { server, client }) => {
            let wanted = cell.destination.server();
            ensure!(server == wanted, "{server} answers, not {wanted}");
            if let Some(wanted) = scene.seen(cell)? {
                ensure!(
                    client == wanted,
                    "the server sees the client as {client}, not {wanted}"
                );
            }
        }
    }
    Ok(())
}

/// The targets of all TCP cells, grouped by the source that connects to them.
fn connections(scene: &Scene, cells: &[Cell]) -> Result<BTreeMap<Source, Vec<String>>> {
    let mut targets: BTreeMap<Source, Vec<String>> = BTreeMap::new();
    for cell in cells.iter().filter(|cell| cell.protocol == Protocol::Tcp) {
        let target = scene.target(cell)?;
        targets.entry(cell.source).or_default().push(target);
    }
    Ok(targets)
}

fn lines(wrong: &[(Cell, String)]) -> String {
    let lines = wrong.iter().map(|(cell, why)| format!("  {cell}: {why}"));
    lines.collect::<Vec<_>>().join("\n")
}
