//! Runs the commands of the guide's first page, word for word, before and after a reboot of all
//! hosts.

use anyhow::{Context, Result, ensure};
use orch_lab::vm::kernel::Release;
use orch_lab::vm::machine::{Machines, PATIENCE};
use xtask_base::wait;

use crate::page::{Page, Step};
use crate::{JOINS_LATER, install, step};

/// Commands of the page that contain one of these texts are repeated first after the reboot. They
/// show whether the service works again with all its tasks.
const QUESTIONS: [&str; 4] = ["redis-cli", "docker run", " ps ", " why "];
/// Commands that contain one of these texts are not retried, because all except `logs` change
/// something. Other commands are repeated until they give the expected answer.
const CHANGES: [&str; 8] = [
    " init ",
    " join ",
    " create ",
    " scale ",
    " update ",
    " rollback ",
    " rm ",
    " logs ",
];

#[test]
fn first_guide_page_works_before_and_after_a_reboot() -> Result<()> {
    let page = Page::read("first-cluster.md")?;
    let place = |words: &str| {
        page.steps
            .iter()
            .position(|step| step.command.contains(words))
    };
    let begin = place("network create").context("the page makes a network")?;
    let end = place("service rm").context("the page removes the service")?;

    ensure!(page.files.is_empty(), "the machines lack the page's files");
    for reason in &page.reasons {
        println!("  a block is not run: it {reason}");
    }

    let machines = Machines::boot(3, Release::Trixie)?;
    install(&machines)?;
    play(&machines, &page.steps[..end])?;
    machines.check_logs(&[])?;
    step("all hosts reboot", || machines.reboot())?;
    step("udev and networkd accept the package's files", || {
        let journal = machines.shell("n1", "journalctl -b -p warning").ok()?;
        ensure!(!journal.contains("/network/00-orchd."), "{journal}");
        Ok(())
    })?;
    let asks = |step: &&Step| QUESTIONS.iter().any(|words| step.command.contains(words));
    play(&machines, page.steps[begin..end].iter().filter(asks))?;
    play(&machines, &page.steps[end..])?;
    play(&machines, &page.steps[begin..])?;
    machines.check_logs(&[])
}

/// Runs commands of the guide's page `first-cluster.md`, and checks that their output has the lines
/// that the page shows.
fn play<'a>(machines: &Machines, steps: impl IntoIterator<Item = &'a Step>) -> Result<()> {
    let mut printed = String::new();
    for typed in steps {
        let command = typed.completed(&printed)?;
        let type_in = || {
            let output = machines.shell(&typed.place, &command).output()?;
            if output.stderr.contains(JOINS_LATER) {
                return Ok(output.stdout);
            }
            ensure!(output.success(), "the command failed: {}", output.shown());
            typed.is_answered_by(&output.shown())?;
            Ok(output.stdout)
        };
        let once = CHANGES.iter().any(|words| command.contains(words));
        printed += &step(&format!("{}$ {command}", typed.place), || match once {
            true => type_in(),
            false => wait::until("the answer", PATIENCE, type_in),
        })?;
    }
    Ok(())
}
