//! Runs the scenarios of the lab, several at the same time, because most of them wait most of the
//! time. Each scenario has its own process, which runs as if it were alone on the machine
//! ([`isolation`]).

use std::collections::VecDeque;
use std::fs;
use std::sync::{Mutex, PoisonError, mpsc};
use std::thread;
use std::time::Duration;

use anyhow::Result;
use orch_lab::isolation::{self, REPORT};
use orch_lab::lab;
use orch_lab::vm;
use xtask_base::cmd::Cmd;
use xtask_base::engines::{self, Engine};
use xtask_base::interrupt;
use xtask_base::setup;
use xtask_base::wait::secs;

use super::admission::Admission;
use super::programs::Program;
use super::tiers::Tier;
use crate::journal::Journal;

/// The most scenarios that run at the same time, each with its own lab. [`Admission`] starts fewer
/// on a machine that is busy.
const AT_ONCE: usize = 3;

/// The scenarios that take the most time. They are started first, so that none of them still runs
/// when all others have ended.
const LONG: &[&str] = &[
    "command_lines::swarm::docker_cli_prints_the_same_about_orchd_and_swarm_except_as_recorded",
    "cluster::survival::managers_keep_their_leader_while_clients_read_long_lists",
    "real_hosts::first_cluster_guide_works_on_hosts_with_systemd_before_and_after_a_reboot",
    "compose::generated::first_projects_behave_as_under_docker_compose",
    "compose::web_projects_answer_as_under_docker_compose",
    "compose::jobs_data_and_commands_behave_as_under_docker_compose",
    "compose::data::project_keeps_its_writes_and_outlives_the_node_that_built_it",
    "cluster::engines::first_steps_of_the_demo_work_on_hosts_with_different_engine_releases",
    "shells::shells_files_and_logs_of_a_task_on_another_host_are_available_through_a_manager",
    "guide::guide_pages_work_from_a_first_cluster_to_lost_hosts",
    "cluster::survival::acknowledged_writes_survive_a_hosts_kill_isolation_wrong_clock_and_nearly_full_disk",
    "cluster::broken_nodes::unfit_node_loses_its_stateless_tasks_and_keeps_those_with_data",
    "volumes::backups::backups_bring_a_service_back_on_another_node_and_in_a_new_cluster",
    "volumes::moves::data_follows_its_task_and_no_task_starts_without_it",
    "page::page_shows_the_cluster_after_a_login_and_follows_its_changes",
    "volumes::automatic::cut_off_owner_acknowledges_nothing_after_an_automatic_recovery",
    "notifications::receivers_learn_once_of_the_beginning_and_the_end_of_a_problem",
    "story::all_steps_of_the_demo_work",
    "matrix::every_cell_of_the_connectivity_matrix_answers",
];

/// Modules whose scenarios are not killed after a quarter of an hour.
const UP_TO_AN_HOUR: &[&str] = &[
    "heavy::branches::",
    "heavy::clones::",
    "heavy::many_nodes::",
    "heavy::soak::",
    "heavy::teardown::",
];

/// Scenarios that measure times or need the whole machine. They run one at a time, after all
/// others. So do the heavy ones.
const ALONE: &[&str] = &[
    // This scenario runs alone because its clients count every failed look-up, and it has two
    // clusters on the same hosts. If a host gets too little processor time, its cluster counts it
    // as lost, and the names of its tasks no longer resolve.
    "adopting::sample_shop_moves_from_docker_swarm_without_a_lost_order_and_a_service_can_move_back",
    // This one must tell a command that waits for a plugin from one on a busy machine.
    "real_hosts::standin::docker_engine_does_not_wait_for_an_orchd_that_hangs_or_cannot_start",
    // Five managers whose clients never pause need both CPUs. Beside two other labs, the leader
    // misses its followers' deadlines.
    "cluster::survival::five_managers_accept_changes_without_two_of_them_but_not_without_three",
    "cluster::survival::managers_on_a_busy_machine_hold_no_election_and_count_no_host_as_lost",
    "services::updates::updates_of_services_with_a_health_check_lose_no_short_request",
    "services::updates::updates_lose_no_request_when_tasks_get_addresses_that_others_had",
    // Its clients count every request that takes too long.
    "cluster_is_upgraded_from_the_last_release_under_load",
];

/// Time limit of each scenario that `play_in_turn` runs: those with proxies or emulated machines.
const IN_TURN: Duration = secs(3600);

/// The output of a scenario that has ended, and whether the scenario passed.
struct Played {
    name: String,
    held: bool,
    lines: Vec<String>,
}

/// Runs the scenarios with these names. When a scenario has
/// ended, passes its output to `on_line`, line by line; of a passed scenario, only the line with
/// its name and time, and its [`REPORT`]. Returns whether all scenarios passed.
pub fn play(
    program: &Program,
    mut names: Vec<String>,
    mut on_line: impl FnMut(&str),
) -> Result<bool> {
    names.sort_by_key(|name| {
        LONG.iter()
            .position(|long| long == name)
            .unwrap_or(LONG.len())
    });
    let (alone, together) = names
        .into_iter()
        .partition(|name| ALONE.contains(&name.as_str()) || matches!(Tier::of(name), Tier::Heavy));
    let mut sums = [0, 0];
    for (names, at_once) in [(together, AT_ONCE), (alone, 1)] {
        let [passed, failed] = play_at_once(program, names, at_once, &mut on_line)?;
        sums = [sums[0] + passed, sums[1] + failed];
    }
    let [passed, failed] = sums;
    on_line(&format!("test result: {passed} passed; {failed} failed"));
    Ok(failed == 0)
}

/// Prepares the files that emulated machines need, and runs the scenarios whose names contain the
/// filter, or all without a filter, one after the other. Passes each line of their output to
/// `on_line`. Returns whether all scenarios passed.
pub fn play_on_machines(
    program: &Program,
    filter: Option<&str>,
    on_line: impl FnMut(&str),
) -> Result<bool> {
    let names = program.tests(filter)?;
    if names.is_empty() {
        return Ok(true);
    }
    // Everything that the machines need is prepared now, because they have no network from which
    // they could download packages.
    if names.iter().any(|name| name.starts_with("small_server::")) {
        setup::proxies()?;
        lab::proxies::TRAEFIK.prepare()?;
    }
    let is_arm = |name: &String| name.starts_with("arm64::");
    if names.iter().any(is_arm) {
        vm::machine::prepare_arm()?;
    }
    if !names.iter().all(is_arm) {
        vm::machine::prepare()?;
    }
    play_in_turn(program, &names, "vm", on_line)
}

/// Runs scenarios one after the other, each in namespaces of its own. `place` names their cgroups
/// and their folder for logs. Passes each line of their output to `on_line` as soon as it arrives.
/// Returns whether all scenarios passed.
pub fn play_in_turn(
    program: &Program,
    names: &[String],
    place: &str,
    mut on_line: impl FnMut(&str),
) -> Result<bool> {
    let journal = Journal::inherited()?;
    let mut held = true;
    for name in &remaining(names.to_vec(), journal.as_ref(), &mut on_line) {
        let status = isolated(program, place)?
            .args(["--exact", name, "--nocapture"])
            .limit(IN_TURN)
            .follow(&mut on_line);
        isolation::clean(place)?;
        interrupt::check()?;
        if status? != 0 {
            held = false;
        } else if let Some(journal) = &journal {
            journal.record(name)?;
        }
    }
    Ok(held)
}

/// Leaves out the scenarios that have already passed in this release, and reports their number.
fn remaining(
    mut names: Vec<String>,
    journal: Option<&Journal>,
    on_line: &mut impl FnMut(&str),
) -> Vec<String> {
    let total = names.len();
    if let Some(journal) = journal {
        names.retain(|name| !journal.skips(name));
    }
    let skipped = total - names.len();
    if skipped > 0 {
        on_line(&format!("test result: {skipped} passed earlier; 0 failed"));
    }
    names
}

/// Runs scenarios, up to `at_once` of them at the same time. Returns how many passed and how many
/// failed.
fn play_at_once(
    program: &Program,
    names: Vec<String>,
    at_once: usize,
    on_line: &mut impl FnMut(&str),
) -> Result<[usize; 2]> {
    let journal = Journal::inherited()?;
    let names = remaining(names, journal.as_ref(), on_line);
    let waiting = Mutex::new(VecDeque::from(names));
    let next = || {
        let mut waiting = waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.pop_front()
    };
    let (sender, ended) = mpsc::channel();
    let admission = &Admission::default();
    thread::scope(|scope| {
        for number in 1..=at_once {
            let (sender, next) = (sender.clone(), &next);
            scope.spawn(move || {
                let place = format!("test-{number}");
                while let Some(name) = next() {
                    let played = admission.run(|| play_one(program, &name, &place));
                    let stop = played.is_err();
                    if sender.send(played).is_err() || stop {
                        break;
                    }
                }
            });
        }
        drop(sender);
        let mut sums = [0, 0];
        for played in ended {
            let Played { name, held, lines } = played?;
            if held && let Some(journal) = &journal {
                journal.record(&name)?;
            }
            // If the scenario passed, only its name, its time and its report are shown.
            let says = |line: &&String| {
                let is_summary = line.starts_with("test ") || line.starts_with(REPORT);
                !line.starts_with("test result") && (!held || is_summary)
            };
            lines.iter().filter(says).for_each(|line| on_line(line));
            sums[usize::from(!held)] += 1;
        }
        Ok(sums)
    })
}

/// The command that runs a test program in namespaces of its own, with the chosen release of Docker
/// Engine. `place` names the program's cgroups and its folder for logs.
fn isolated(program: &Program, place: &str) -> Result<Cmd> {
    let engine = Engine::chosen()?;
    Ok(program
        .cmd(Some(isolation::cmd(place)))
        .env(engines::VARIABLE, engine.release())
        // Scenarios also run the `docker` CLI. With this search path, they find it even on machines
        // where Docker is not installed.
        .env("PATH", engine.path()))
}

fn play_one(program: &Program, name: &str, place: &str) -> Result<Played> {
    let mut lines = Vec::new();
    let is_long = UP_TO_AN_HOUR.iter().any(|prefix| name.starts_with(prefix));
    let status = isolated(program, place)?
        .args(["--exact", name, "--show-output"])
        .limit(secs(if is_long { 3600 } else { 900 }))
        .follow(|line| lines.push(line.to_owned()));
    isolation::clean(place)?;
    interrupt::check()?;
    let held = matches!(status, Ok(0));
    lines.extend(status.err().map(|error| format!("{error:#}")));
    if !held {
        keep_logs(name, place)?;
    }
    if !lines.iter().any(|line| line.starts_with("test result: ")) {
        // The scenario's process ended before it could print a result. So its output is put between
        // the two lines with which Rust's test runner marks the output of a failed test.
        lines.insert(0, format!("---- {name} stdout ----"));
        lines.push("failures:".to_owned());
    }
    let name = name.to_owned();
    Ok(Played { name, held, lines })
}

/// Moves the logs of a failed scenario's hosts to a folder with the scenario's name, so that the
/// next scenario does not remove them.
fn keep_logs(name: &str, place: &str) -> Result<()> {
    let logs = isolation::lab_folder(place).join("logs");
    if logs.exists() {
        fs::create_dir_all(lab::kept_logs())?;
        fs::rename(logs, lab::kept_logs().join(name.replace("::", ".")))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::tiers;
    use super::*;
    use xtask_base::workspace;

    /// Joins the text of all files below a folder, so that the names of tests can be found in it.
    fn sources(folder: &Path) -> String {
        let entries = fs::read_dir(folder).unwrap();
        let paths = entries.map(|entry| entry.unwrap().path());
        let texts = paths.map(|path| match path.is_dir() {
            true => sources(&path),
            false => fs::read_to_string(&path).unwrap_or_default(),
        });
        texts.collect()
    }

    #[test]
    fn lists_of_scenarios_name_only_tests_that_exist() {
        let tests = sources(&workspace::root().join("tests"));
        for name in LONG.iter().chain(ALONE).chain([&vm::LOADS]) {
            let function = name.rsplit("::").next().unwrap_or_default();
            assert!(tests.contains(&format!("fn {function}(")), "{name}");
        }
        for prefix in tiers::MAIN.iter().chain(tiers::FEATURES) {
            let (modules, function) = prefix.rsplit_once("::").unwrap();
            let path = workspace::root()
                .join("tests/e2e")
                .join(modules.replace("::", "/"));
            let text =
                fs::read_to_string(path.with_extension("rs")).unwrap_or_else(|_| sources(&path));
            assert!(
                text.contains(&format!("#[test]\nfn {function}")),
                "{prefix}"
            );
        }
    }
}
