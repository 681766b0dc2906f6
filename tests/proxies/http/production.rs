//! The ten commands of production.md, from a laptop.

use std::fs;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::https::{self, Pebble};
use orch_lab::lab::{self, CLIENT, Nat, Options, host, power, servers};
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait;

use super::laptop::{in_lab_terms, new_servers, on_servers, write_files};
use super::{MONTH, OK, responds_at};
use crate::capture::{Capture, SECRET};
use crate::page::{Page, Step};

pub const RECEIVER: &str = "const [file, address] = process.argv.slice(1);
    http.createServer((request, response) => {
        fs.appendFileSync(file, request.url);
        request.on('data', data => fs.appendFileSync(file, data)).on('end', () => response.end());
    }).listen(8099, address)";
/// The last byte of the page's floating IP.
const FLOATING: u8 = 50;
const URL: &str = "https://shop.example.com/hostname";
const CI_JOB: &str = "orchctl context import ci ci.context
    sed -i 's/replicas: 2/replicas: 3/' compose.yaml
    orchctl -c ci compose up --build --wait
    orchctl -c ci compose exec -T db sh -c 'echo order-1 >/data/orders'
    orchctl -c ci volume backup shop_data";

#[test]
fn ten_commands_lead_to_a_project_that_outlives_a_server() -> Result<()> {
    on_servers(new_servers(), |stage| play(stage, &lab::address(FLOATING)))
}

#[test]
fn ten_commands_keep_requests_secret_on_rented_servers_behind_nat_and_far_apart() -> Result<()> {
    let options = Options::rented(4)
        .behind_nat(2, Nat::NoHairpin)
        .delayed(3, 80);
    on_servers(options, |stage| {
        servers::empty(stage.host(2)?)?;
        play(stage, &stage.host(1)?.address())
    })
}

/// `entry` is the address in the site's DNS record. The page's floating IP is skipped, unless it is
/// that address.
fn play(stage: &Stage, entry: &str) -> Result<()> {
    let (mut page, pebble) = (Page::read("production.md")?, Pebble::start(MONTH)?);
    if entry != lab::address(FLOATING) {
        page.steps
            .retain(|step| !step.command.contains("address create"));
    }
    let messages = https::file("messages");
    let recovery = page
        .steps
        .iter()
        .position(|step| step.command.contains("recover"));
    let (setup, replacement) = page
        .steps
        .split_at(recovery.context("no node is replaced")?);
    ensure!(setup.len() <= 10 && page.reasons.is_empty());
    pebble.point("shop.example.com", entry)?;
    let receiver = host::cmd_in(CLIENT, "node")
        .args(["-e", RECEIVER])
        .arg(&messages);
    let _receiver = receiver.arg(lab::client_address()).background()?;
    write_files(&page, &pebble)?;
    let serves = || responds_at(stage, entry, URL, &[OK]);

    type_in(stage, setup, &pebble)?;
    serves()?;
    let capture = Capture::begin()?;
    send_secret(stage, [1, 2, 3])?;
    capture.expect_encrypted(stage, "while HTTPS requests carry a cookie")?;
    drop(capture);
    stage.on_laptop(CI_JOB, &["snapshot"])?;
    let place =
        "orchctl volume ls | grep 'shop_data  *n2' || orchctl volume move shop_data --to n2";
    stage.on_laptop(place, &[])?;
    power::cut(&[stage.host(2)?])?;
    serves()?;
    wait::until("a message", 3 * SOON, || {
        contains(
            &fs::read_to_string(&messages)?,
            &["/SECRET-ID", "n2", "shop_db"],
        )
    })?;
    type_in(stage, replacement, &pebble)?;
    stage.on_laptop(
        "orchctl -c ci compose exec -T db cat /data/orders",
        &["order-1"],
    )?;
    serves()?;
    only_encryption_hides_the_secret(stage)
}

/// Sends a cookie to both addresses of these nodes, which balance the requests across all nodes.
fn send_secret(stage: &Stage, nodes: [u8; 3]) -> Result<()> {
    let request = format!("--cookie session={SECRET} {URL} {URL}");
    for number in nodes {
        for address in [lab::address(number), format!("[{}]", lab::address6(number))] {
            responds_at(stage, &address, &request, &[OK])?;
        }
    }
    Ok(())
}

/// The control: the same capture finds the cookie once the networks are plain.
fn only_encryption_hides_the_secret(stage: &Stage) -> Result<()> {
    let capture = Capture::begin()?;
    send_secret(stage, [1, 3, 4])?;
    capture.expect_encrypted(stage, "after a node was replaced")?;
    for network in ["orch-http", "shop_default"] {
        stage.on_laptop(
            &format!("orchctl network update --encrypted=false {network}"),
            &[],
        )?;
    }
    send_secret(stage, [1, 3, 4])?;
    let frames = capture.take()?;
    ensure!(
        frames.readable > 0,
        "the capture misses plain text: {frames:?}"
    );
    stage.holds("the cookie is readable without encryption", Ok(()))
}

fn type_in(stage: &Stage, steps: &[Step], pebble: &Pebble) -> Result<()> {
    let mut printed = String::new();
    for step in steps {
        ensure!(step.place == CLIENT, "the page needs no login on a server");
        printed = stage.on_laptop(&in_lab_terms(&step.completed(&printed)?, pebble), &[])?;
        step.is_answered_by(&printed)?;
        ensure!(!printed.contains("Warning: context"), "{printed}");
    }
    Ok(())
}
