//! The guide's three tutorials in a row. The fourth server's engine stands in for the laptop's own.

use std::fs;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::https::{self, Pebble};
use orch_lab::lab::{self, CLIENT, Daemon, power, servers};
use orch_lab::story::stage::{SOON, Stage};
use xtask_base::wait;

use super::laptop::{in_lab_terms, new_servers, on_servers, write_files};
use super::{MONTH, NOT_FOUND, OK, all, responds, responds_at};
use crate::page::{Page, Step};

const SHOP: &str = "shop.example.com";
const BRANCH: &str = "sale.test.example.com";
/// Words of the commands that a reader repeats until their output is right. curl is not among them,
/// so a request must succeed at once, unless the page gives it `--retry`.
const LOOKS: [&str; 3] = [" ls", " ps", " services "];
const GIT_CONFIG: &str = "[user]\nname = Reader\nemail = reader@example.com\n";

#[test]
fn tutorials_lead_from_one_server_to_an_environment_for_each_branch() -> Result<()> {
    // The first page relies on the encryption that a public address brings.
    on_servers(new_servers().public(), |stage| {
        let mut reader = Reader::new(stage)?;
        let first = reader.open("tutorial-https.md")?;
        reader.follow(&first)?;
        has_both_orders(stage, &[1])?;

        let second = reader.open("tutorial-cluster.md")?;
        reader.follow(&second)?;
        has_both_orders(stage, &[1, 2, 3])?;

        let third = reader.open("tutorial-branches.md")?;
        let removes_shop = |step: &Step| step.command.contains("-p shop down");
        let end = third.iter().position(removes_shop);
        let (branch, cleanup) = third.split_at(end.context("the shop is not removed")?);
        reader.follow(branch)?;
        has_both_orders(stage, &[1, 2, 3])?;
        responds(stage, &format!("-k https://{BRANCH}"), &[NOT_FOUND])?;
        reader.follow(cleanup)?;
        all(reader.comparisons)
    })
}

fn has_both_orders(stage: &Stage, nodes: &[u8]) -> Result<()> {
    for &number in nodes {
        let url = format!("https://{SHOP}");
        responds_at(stage, &lab::address(number), &url, &[OK, "shop. Orders: 2"])?;
    }
    Ok(())
}

struct Reader<'a> {
    stage: &'a Stage,
    pebble: Pebble,
    /// The last `cd`, which each later command needs, because it gets a new shell.
    cd: String,
    /// Whether each output was as shown. A difference does not stop the reader, so that one run
    /// finds them all.
    comparisons: Vec<Result<()>>,
}

impl<'a> Reader<'a> {
    /// Points the host names to n1, and sets up the laptop's curl and Git.
    fn new(stage: &'a Stage) -> Result<Self> {
        let pebble = Pebble::start(MONTH)?;
        let mut curl = vec![
            format!("cacert = {}", https::trusted().display()),
            format!("resolve = n2:443:{}", lab::address(2)),
        ];
        for name in [SHOP, BRANCH] {
            pebble.point(name, &lab::address(1))?;
            curl.push(format!("resolve = {name}:443:{}", lab::address(1)));
        }
        fs::write(servers::home().join(".curlrc"), curl.join("\n"))?;
        fs::write(servers::home().join(".gitconfig"), GIT_CONFIG)?;
        Ok(Self {
            stage,
            pebble,
            cd: "cd".to_owned(),
            comparisons: Vec::new(),
        })
    }

    /// Writes a page's files, and returns its steps.
    fn open(&self, name: &str) -> Result<Vec<Step>> {
        let page = Page::read(name)?;
        write_files(&page, &self.pebble)?;
        Ok(page.steps)
    }

    fn follow(&mut self, steps: &[Step]) -> Result<()> {
        let stage = self.stage;
        let server = |name: &str| stage.host(name.trim_matches(|c: char| !c.is_numeric()).parse()?);
        for step in steps {
            // Only the lab can turn a host on, so it must turn it off too.
            match step.command.split(' ').collect::<Vec<_>>()[..] {
                ["ssh", login, "reboot"] => power::reboot(server(login)?)?,
                ["ssh", login, "poweroff"] => power::cut(&[server(login)?])?,
                ["poweron"] => power::restore(&[server(&step.place)?])?,
                ["cd", _] => self.cd.clone_from(&step.command),
                _ => self.comparisons.push(self.type_in(step)),
            }
        }
        Ok(())
    }

    fn type_in(&self, step: &Step) -> Result<()> {
        ensure!(step.place == CLIENT, "the page needs no login on a server");
        let engine = self.stage.host(4)?.socket(Daemon::Engine);
        let script = format!(
            "exec 2>&1; export ORCH_BUILD_ENGINE=unix://{}; {}\n{}",
            engine.display(),
            self.cd,
            in_lab_terms(&step.command, &self.pebble)
        );
        let typed = || step.is_answered_by(&self.stage.on_laptop(&script, &[])?);
        let result = match LOOKS.iter().any(|word| step.command.contains(word)) {
            true => wait::until("the output", SOON, typed),
            false => typed(),
        };
        let claim = format!("`{}` prints what the page shows", step.command);
        self.stage.holds(&claim, result)
    }
}
