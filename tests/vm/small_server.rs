//! The production page's project, with HTTPS and backups, on one server with 1 GiB of memory.
//!
//! Pebble stands in for Let's Encrypt, and a directory for S3. The page's commands run on the
//! server itself, so `orchctl` and Docker Compose need its memory too.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::https::{self, Pebble};
use orch_lab::lab::{STATE, address, proxies};
use orch_lab::vm::machine::{Machines, PATIENCE};
use xtask_base::cmd::{Cmd, quote};
use xtask_base::wait::{self, secs};

use crate::page::Page;
use crate::{install, run, step, until};

const NAME: &str = "shop.example.com";
/// The page's commands that a single server needs, and that need nothing else.
const COMMANDS: [&str; 4] = [
    "http enable",
    "secret create",
    "backup-schedule",
    "compose up",
];

#[test]
fn production_project_with_https_and_a_backup_runs_on_one_server_with_1_gib() -> Result<()> {
    let machines = &Machines::boot_small()?;
    install(machines)?;
    fs::create_dir_all(STATE)?;
    let pebble = Pebble::start(secs(30 * 86_400))?;
    pebble.point(NAME, &address(1))?;
    run(machines, "n1", "orchctl swarm init")?;
    fits_a_small_server(machines)?;

    let file = Path::new("/luggage").join(proxies::TRAEFIK.file);
    let import = proxies::TRAEFIK.import(Cmd::new("docker"), &file);
    run(machines, "n1", import.line())?;
    deploy(machines, &pebble)?;
    serves()?;
    let write = "orchctl compose exec -T db sh -c 'echo order-1 >/data/orders'";
    until(machines, "n1", write)?;
    run(machines, "n1", "orchctl volume backup shop_data")?;
    let restore = "set -a; . ./volumes.env; restic restore latest --target restored && \
        grep -r order-1 restored";
    run(machines, "n1", restore)?;
    serves()?;
    print!("{}", run(machines, "n1", "orchctl node usage; free -m")?);
    run(machines, "n1", "grep -x 'oom_kill 0' /proc/vmstat")?;
    machines.check_logs(&[])?;

    step("the server reboots", || machines.reboot())?;
    serves()?;
    fits_a_small_server(machines)?;
    machines.check_logs(&[])
}

/// The maps, as the kernel counts them, and the unit's reservation.
fn fits_a_small_server(machines: &Machines) -> Result<()> {
    const MAPS: &str = "cat /proc/$(systemctl show -P MainPID orchd)/fdinfo/* 2>/dev/null | awk \
        '/^memlock:/ { bytes = $2 } /^map_id:/ && !seen[$2]++ { sum += bytes } END { print sum }'";
    until(machines, "n1", "orchctl doctor | grep ' 32768 flow'")?;
    let bytes: u64 = run(machines, "n1", MAPS)?.trim().parse()?;
    ensure!(bytes <= 30_000_000, "the maps take {bytes} bytes");
    let reserved = run(machines, "n1", "systemctl show -P MemoryMin orchd")?;
    ensure!(reserved.trim().parse::<u64>()? == 160 << 20, "{reserved}");
    Ok(())
}

fn deploy(machines: &Machines, pebble: &Pebble) -> Result<()> {
    let page = Page::read("production.md")?;
    let root = https::file("root.pem");
    let in_test_terms = |text: &str| {
        text.replace("--acme-email ops@example.com", &pebble.flags())
            .replace(&root.display().to_string(), "root.pem")
            .replace("s3:https://s3.example.com", "")
    };
    let ca = ("root.pem".to_owned(), fs::read_to_string(&root)?);
    for (name, text) in page.files.iter().chain([&ca]) {
        let write = format!("printf %s {} >{name}", quote(&in_test_terms(text)));
        machines.shell("n1", &write).ok()?;
    }
    run(machines, "n1", "mkdir /backups")?;
    for words in COMMANDS {
        let typed = page.steps.iter().find(|step| step.command.contains(words));
        let typed = typed.with_context(|| format!("the page has no `{words}`"))?;
        let line = format!("exec 2>&1; {}", in_test_terms(&typed.command));
        typed.is_answered_by(&run(machines, "n1", &line)?)?;
    }
    Ok(())
}

fn serves() -> Result<()> {
    let request = || {
        let curl = https::curl(&address(1)).words("--fail -m 60");
        curl.arg(format!("https://{NAME}/hostname")).ok()
    };
    step("the site responds with a trusted certificate", || {
        wait::until("a response", PATIENCE, request).map(drop)
    })
}
