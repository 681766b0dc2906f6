//! Runs the commands of the user guide in the lab, and compares their output with what the guide
//! shows.
//!
//! In a `console` block, a line with a prompt (`n1$ `, `client$ `) is a command for that host. The
//! lines below it must be in the command's output, in this order; `...` stands for any text. If a
//! word of a command ends in `...`, such as a shortened token, the whole word is taken from the
//! output of earlier commands.
//!
//! A comment with a prompt (`<!-- n1$ ... -->`) is run as well. It prepares what readers have at
//! that point, or runs a command that the page names only in a sentence or a table. If a block has
//! a file's name after its opening fence, it is the content of that file. Any other block of `sh`
//! is not run, and needs a reason after its opening fence.

pub mod page;
pub mod reader;

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Result, ensure};
use orch_lab::lab::{CLIENT, Options};
use orch_lab::story::stage::{SOON, Stage};
use regex::Regex;
use xtask_base::{wait, workspace};

use crate::support::faults::Fault;
use crate::support::harness::{in_watched_lab, on_hosts};
use page::{Page, Step};
use reader::Reader;

/// The pages that are tested one after the other, on the same hosts. The first page makes a cluster
/// of these hosts.
const PAGES: [&str; 38] = [
    "first-cluster.md",
    "installing.md",
    "upgrading.md",
    "hosts.md",
    "stacks.md",
    "engine-api.md",
    "command-line.md",
    "compose.md",
    "compose-reference.md",
    "compose-scripts.md",
    "images.md",
    "shells-and-logs.md",
    "service-options.md",
    "service-discovery.md",
    "rolling-updates.md",
    "volumes.md",
    "volume-reference.md",
    "volume-backups.md",
    "automatic-recovery.md",
    "databases.md",
    "disasters.md",
    "proxies.md",
    "load-balancers.md",
    "floating-ips.md",
    "memory.md",
    "draining-hosts.md",
    "troubleshooting-services.md",
    "troubleshooting-network.md",
    "daemon.md",
    "orch-api.md",
    "access.md",
    "network-policy.md",
    "bans.md",
    "security.md",
    "encrypted-networks.md",
    "external-authorities.md",
    "monitoring.md",
    "locked-managers.md",
];
/// This page is tested last, because it removes a node, whose packets the others then drop.
const LOST_HOSTS: &str = "lost-hosts.md";
/// This page continues with the two managers that [`LOST_HOSTS`] leaves.
const BACKUP: &str = "backup-and-restore.md";
/// The page for readers who move from a Docker Swarm to orchd.
const MOVING: &str = "moving-from-swarm.md";
/// This page needs Traefik, so `cargo xtask test proxies` plays it.
const PRODUCTION: &str = "production.md";
/// `cargo xtask test proxies` plays these pages too, in a row.
const TUTORIALS: [&str; 3] = [
    "tutorial-https.md",
    "tutorial-cluster.md",
    "tutorial-branches.md",
];
/// These pages only explain, so there is nothing to play.
const WITHOUT_COMMANDS: [&str; 7] = [
    "concepts-cluster.md",
    "concepts-requests.md",
    "concepts-data.md",
    "concepts-deployments.md",
    "concepts-failover.md",
    "concepts-sleep.md",
    "swarm-comparison.md",
];
/// This page changes the current context, so it has its own cluster.
pub const BRANCHES: &str = "branches.md";
/// This page needs PostgreSQL, which the scenario in `compose/data_from.rs` has.
pub const BRANCH_DATA: &str = "branch-data.md";
/// This page is the scenario of `compose/deployments.rs`.
pub const DEPLOYMENTS: &str = "deployments.md";
/// These pages are a scenario of `compose/backups.rs`.
pub const PROJECT_BACKUPS: [&str; 2] = ["keeping-data-safe.md", "project-backups.md"];
/// This page needs hosts behind NAT, which the scenario in `nat.rs` has.
pub const PROVIDERS: &str = "providers.md";
/// This page needs Patroni, so `cargo xtask test heavy` plays it.
pub const POSTGRES: &str = "postgres.md";
/// This page is the scenario of `real_hosts/vpn.rs`.
pub const VPN: &str = "vpn.md";
/// These pages are tested by the scenario in `schedules.rs`.
pub const OF_SCHEDULES: [&str; 2] = ["scheduled-jobs.md", "rebalancing.md"];
/// Words by which commands that only read are recognized. Such a command is repeated, because the
/// expected output may come a moment later.
const LOOKS: [&str; 7] = [
    " ls",
    " ps",
    " info",
    " inspect ",
    " services ",
    " why ",
    " events ",
];

#[test]
fn guide_pages_work_from_a_first_cluster_to_lost_hosts() -> Result<()> {
    in_watched_lab(Options::daemons(3), |stage, watch| {
        let reader = Reader::new(stage.cluster.hosts())?;
        for page in PAGES {
            play(stage, &reader, page)?;
        }
        watch.allow(Fault::MembershipChange)?;
        play(stage, &reader, LOST_HOSTS)?;
        play(stage, &reader, BACKUP)
    })
}

#[test]
fn guide_page_about_moving_from_swarm_works() -> Result<()> {
    on_hosts(2, |stage| {
        let reader = Reader::new(stage.cluster.hosts())?;
        swarm_with_a_shop(stage, &reader)?;
        play(stage, &reader, MOVING)
    })
}

/// Prepares what readers of the page [`MOVING`] have: a Docker Swarm with a stack, whose database
/// has stored a value.
pub fn swarm_with_a_shop(stage: &Stage, reader: &Reader) -> Result<()> {
    const ASK: &str = "docker exec $(docker ps -q -f name=shop_db) redis-cli";
    reader.write("shop.yml", include_str!("guide/shop.yml"))?;
    let address = stage.host(1)?.address();
    let type_in = |place: &str, line: &str| reader.shell(place, line)?.ok();
    type_in(
        "n1",
        &format!("docker swarm init --advertise-addr {address}"),
    )?;
    let token = type_in("n1", "docker swarm join-token -q worker")?;
    let join = format!("docker swarm join --token {} {address}:2377", token.trim());
    type_in("n2", &join)?;
    for command in [
        "printf hunter2 | docker secret create key -",
        "docker stack deploy --detach=false -c shop.yml shop",
        &format!("{ASK} set kept yes && {ASK} save"),
    ] {
        type_in("n1", command)?;
    }
    stage.holds("there is a Swarm with a shop", Ok(()))
}

/// Runs the commands of a page, from its top to its end.
pub fn play(stage: &Stage, reader: &Reader, name: &str) -> Result<()> {
    play_page(stage, reader, &Page::read(name)?)?;
    stage.holds(&format!("all commands of {name} work"), Ok(()))
}

/// Like [`play`], for a page or a section that is already parsed.
pub fn play_page(stage: &Stage, reader: &Reader, page: &Page) -> Result<()> {
    for reason in &page.reasons {
        stage.holds(&format!("a block is not run: it {reason}"), Ok(()))?;
    }
    for (name, text) in &page.files {
        reader.write(name, text)?;
    }
    let mut printed = String::new();
    for step in &page.steps {
        let command = step.completed(&printed)?;
        let typed = || type_in(reader, step, &command);
        // The effect of earlier commands may come a moment later. So commands on `client`, and
        // commands that only read, are repeated until the output is right.
        let waits = step.place == CLIENT || LOOKS.iter().any(|word| command.contains(word));
        let output = match waits {
            true => wait::until("the answer", SOON, typed),
            false => typed(),
        };
        printed += &stage.holds(&format!("{}$ {command}", step.place), output)?;
    }
    Ok(())
}

/// Runs a command, which must succeed and print the lines that the page shows. Returns its standard
/// output. For `systemctl`, nothing is compared and the result is empty.
fn type_in(reader: &Reader, step: &Step, command: &str) -> Result<String> {
    if let Some(words) = command.strip_prefix("systemctl ") {
        reader.systemctl(&step.place, words)?;
        return Ok(String::new());
    }
    let output = reader.shell(&step.place, command)?.output()?;
    let text = output.shown();
    ensure!(output.success(), "the command failed: {text}");
    step.is_answered_by(&text)?;
    Ok(output.stdout)
}

#[test]
fn guide_pages_are_all_tested_and_each_orchctl_command_that_they_mention_is_run_in_one()
-> Result<()> {
    let named = Regex::new(r"`(orchctl(?: [a-z][a-z-]*\b)+)")?;
    let played: BTreeSet<&str> = PAGES
        .into_iter()
        .chain(OF_SCHEDULES)
        .chain(TUTORIALS)
        .chain(PROJECT_BACKUPS)
        .chain([
            LOST_HOSTS,
            BACKUP,
            MOVING,
            PRODUCTION,
            BRANCHES,
            BRANCH_DATA,
            DEPLOYMENTS,
            POSTGRES,
            VPN,
            PROVIDERS,
        ])
        .collect();
    let mut typed = String::new();
    let mut sentences = String::new();
    for file in fs::read_dir(workspace::root().join("docs/guide"))? {
        let file = file?;
        let name = file.file_name().into_string().unwrap_or_default();
        ensure!(
            name == "README.md" || WITHOUT_COMMANDS.contains(&&*name) || played.contains(&*name),
            "{name} is not tested"
        );
        sentences += &fs::read_to_string(file.path())?.replace('\n', " ");
        for step in Page::read(&name)?.steps {
            typed += &step.command;
        }
    }
    let named = named
        .captures_iter(&sentences)
        .map(|found| found[1].to_owned());
    let untyped: BTreeSet<String> = named
        .filter(|command| !typed.contains(&**command))
        .collect();
    ensure!(untyped.is_empty(), "no page runs {untyped:?}");
    // In the lab, the image `redis:7` has the program `ping`. The public image does not, so no page
    // may use it there.
    ensure!(!typed.contains("redis:7 ping"), "redis:7 has no ping");
    Ok(())
}

#[test]
fn guide_pages_that_no_scenario_plays_have_no_commands() -> Result<()> {
    for name in WITHOUT_COMMANDS {
        let steps = Page::read(name)?.steps;
        ensure!(steps.is_empty(), "{name} has commands that nothing runs");
    }
    Ok(())
}

/// The page must show exactly the files that `cargo xtask test proxies` runs with the real proxies.
#[test]
fn guide_page_about_proxies_shows_the_files_that_are_tested() -> Result<()> {
    let haproxy = include_str!("../proxies/haproxy.cfg");
    let tested = [("haproxy.cfg", haproxy)];
    let tested = tested.map(|(name, text)| (name.to_owned(), text.to_owned()));
    assert_eq!(Page::read("proxies.md")?.files, tested);
    Ok(())
}
