//! A cluster with a Compose project and PostgreSQL loses every node, and comes back from its
//! backups.

use std::fs;

use anyhow::{Result, ensure};
use orch_lab::lab::projects::{POSTGRES, Project};
use orch_lab::lab::{self, Daemon, Host, Options, host};
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait::{self, secs};

use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;
use crate::volumes::Operator;

const PROJECT: &str = "tests/e2e/heavy/notes";
const PASSWORD: &str = "root-on-every-node";
const SCHEDULE: &str = "orchctl swarm backup-schedule";

/// n1 to n3 are the managers of the cluster that is lost. n4 and n5 are empty.
struct Disaster<'a> {
    stage: &'a Stage,
    /// A directory that outlives the cluster. Thin hosts share this machine's disk.
    offsite: String,
}

#[test]
fn project_answers_again_after_every_node_is_lost() -> Result<()> {
    let options = Options {
        managers: 3,
        bystanders: 2,
        ..Options::swarm(5)
    };
    let faults = &[Fault::CutLink, Fault::MembershipChange];
    in_lab_with(options, faults, |stage| {
        let offsite = stage.host(1)?.state().join("offsite");
        fs::create_dir_all(&offsite)?;
        let disaster = Disaster {
            stage,
            offsite: offsite.display().to_string(),
        };
        disaster.deploy()?;
        disaster.deploy_database()?;
        disaster.set_schedule()?;
        disaster.repository_is_its_own()?;
        disaster.repository_hangs_or_vanishes()?;
        disaster.next_leader_continues()?;
        disaster.add_rows_after_the_clusters_backup()?;
        disaster.lose_every_node()?;
        disaster.failed_restores_leave_nothing()?;
        disaster.restore()?;
        disaster.project_answers(stage.host(5)?)?;
        disaster.database_has_its_last_backup()?;
        disaster.restored_cluster_continues()
    })
}

impl Disaster<'_> {
    fn on(&self, number: usize) -> Result<Operator<'_>> {
        Ok(Operator {
            stage: self.stage,
            manager: self.stage.host(number)?,
        })
    }

    /// Writes the file of a repository as an editor on Windows saves it, and returns its path.
    fn repository_file(&self, name: &str, location: &str, password: &str) -> Result<String> {
        let path = format!("{}/{name}.env", self.offsite);
        let lines =
            format!("export RESTIC_REPOSITORY=\"{location}\"\r\nRESTIC_PASSWORD={password}");
        fs::write(&path, format!("\u{feff}{lines}\r\n"))?;
        Ok(path)
    }

    fn repository(&self) -> String {
        format!("{}/swarm", self.offsite)
    }

    fn file(&self) -> Result<String> {
        self.repository_file("swarm", &self.repository(), PASSWORD)
    }

    fn restic(&self) -> String {
        let repository = self.repository();
        format!("RESTIC_PASSWORD={PASSWORD} restic --no-cache --no-lock -r {repository}")
    }

    fn deploy(&self) -> Result<()> {
        let n1 = self.stage.host(1)?;
        let script = "orchctl swarm update --autolock; orchctl compose up -d";
        self.stage.typed(n1, &Project::copy(n1, PROJECT)?, script)?;
        self.project_answers(n1)
    }

    fn project_answers(&self, host: Host) -> Result<()> {
        let answers = wait::until("the project's pages", secs(120), || {
            let urls = "127.0.0.1:8110/built 127.0.0.1:8110/pages/shipped";
            let pages = host.cmd("curl")?.words("-fsS -m 2").words(urls).ok()?;
            contains(&pages, &["from the build", "from the checkout"])
        });
        self.stage.holds("the project answers", answers)
    }

    /// Runs a statement through a host's published port.
    fn sql(&self, host: Host, statement: &str) -> Result<String> {
        wait::until("PostgreSQL", secs(120), || {
            host.cmd("pg_isready")?.words("-h 127.0.0.1").ok()
        })?;
        let psql = host.cmd("psql")?.words("-h 127.0.0.1 -U postgres -Atc");
        Ok(psql.arg(statement).ok()?.trim().to_owned())
    }

    fn add_rows(&self, count: u32) -> Result<()> {
        let insert = format!("insert into orders select generate_series(1, {count})");
        self.sql(self.stage.host(2)?, &insert).map(drop)
    }

    /// The engines have the image, as they could pull it from a registry.
    fn deploy_database(&self) -> Result<()> {
        lab::on_all(&self.stage.cluster.hosts()[1..], |host| {
            POSTGRES.import_into(host)
        })?;
        let (leader, location) = (self.on(1)?, format!("{}/data", self.offsite));
        let file = self.repository_file("data", &location, "only-for-volumes")?;
        leader.run(&format!(
            "orchctl secret create data {file}
             orchctl service create -q --name db -p 5432:5432 --constraint node.hostname!=n1 \
               --label orch.volumes.backup.to=data --mount src=pg,dst=/var/lib/postgresql/data postgres"
        ))?;
        self.sql(self.stage.host(2)?, "create table orders (number int)")?;
        self.add_rows(1000)?;
        leader.owner("pg")?;
        leader.run("orchctl volume backup pg").map(drop)
    }

    /// The restored record will name the first snapshot, and the repository has a second one.
    fn add_rows_after_the_clusters_backup(&self) -> Result<()> {
        self.add_rows(500)?;
        self.on(2)?.run("orchctl volume backup pg")?;
        self.add_rows(7)
    }

    fn database_has_its_last_backup(&self) -> Result<()> {
        let said = ["pg: the last backup is from", "pg: restored on n5"];
        self.on(4)?
            .says("orchctl volume recover --all --yes", &said)?;
        let rows = self.sql(self.stage.host(5)?, "select count(*) from orders")?;
        ensure!(rows == "1500", "{rows} rows");
        self.stage
            .holds("PostgreSQL has all 1,500 saved rows", Ok(()))
    }

    /// The leader's own blobs have decayed, so it has to get them from other nodes.
    fn set_schedule(&self) -> Result<()> {
        let (leader, follower) = (self.on(1)?, self.on(2)?);
        let blobs = leader.manager.state().join("orchd/agent/blobs");
        leader.run(&format!(
            "for blob in {}/*; do printf decayed | dd of=$blob conv=notrunc status=none; done",
            blobs.display()
        ))?;
        let set = format!("{SCHEDULE} set --repository-file {}", self.file()?);
        follower.says(&format!("! {set} --schedule often"), &["invalid schedule"])?;
        follower.says(
            &format!("{set} --schedule @daily --keep last=2"),
            &["Saved"],
        )?;
        follower.run(&format!("{SCHEDULE} run; {SCHEDULE} run"))?;
        follower.says(&format!("{SCHEDULE} show"), &["ok", "@daily", "last=2"])?;
        // Recent backups by command are spared.
        leader.says(&format!("{} snapshots", self.restic()), &["3 snapshots"])
    }

    fn repository_is_its_own(&self) -> Result<()> {
        let leader = self.on(1)?;
        let same_password = self.repository_file("volumes", "/srv/volumes", PASSWORD)?;
        leader.says(
            &format!("! orchctl secret create offsite {same_password}"),
            &["the password of the swarm's own backups"],
        )?;
        let shown = leader.run(&format!(
            "{SCHEDULE} show --format json; orchctl audit; orchctl info; orchctl secret ls"
        ))?;
        contains(&shown, &["backup-schedule.set"])?;
        ensure!(!shown.contains(PASSWORD) && !shown.contains(&self.repository()));
        let state = leader.manager.state().join("orchd").display().to_string();
        leader.run(&format!(
            "! grep -rl -e {PASSWORD} -e SWMKEY -e SWMTKN -e 'PRIVATE KEY' {state}"
        ))?;
        Ok(())
    }

    fn repository_hangs_or_vanishes(&self) -> Result<()> {
        let (leader, repository) = (self.on(1)?, self.repository());
        let set = format!("{SCHEDULE} set --schedule @daily --keep last=2 --repository-file");
        let set_again = format!("{set} {}", self.file()?);
        leader.run(&format!("mv {repository} {repository}.away"))?;
        for command in [&format!("{SCHEDULE} run"), &set_again] {
            let refusal = leader.run(&format!("! {command} && test ! -e {repository}"))?;
            ensure!(refusal.contains("repository") && !refusal.contains(&repository));
        }
        leader.says(&format!("{SCHEDULE} show"), &["has failed", "Error:"])?;
        leader.run(&format!("mv {repository}.away {repository}"))?;

        // restic waits forever when it opens this file.
        let stuck = format!("{}/stuck", self.offsite);
        let stuck_file = self.repository_file("stuck", &stuck, PASSWORD)?;
        leader.run(&format!(
            "mkdir -p {stuck}/keys; cp {repository}/config {stuck}; mkfifo {stuck}/keys/{}
             {set} {stuck_file} >{stuck}.out 2>&1 &",
            "0".repeat(64)
        ))?;
        leader.will_say(&format!("{SCHEDULE} show"), &["In progress:"])?;
        leader.run("orchctl node update --label-add rack=1 n2")?;
        leader.says(&format!("{set_again}; {SCHEDULE} show"), &["Saved", "ok"])?;
        leader.will_say(&format!("cat {stuck}.out"), &["canceled"])
    }

    fn next_leader_continues(&self) -> Result<()> {
        let survivor = self.on(2)?;
        let set = format!(
            "{SCHEDULE} set --keep last=2 --repository-file {}",
            self.file()?
        );
        survivor.run(&format!("{set} --schedule '@every 20s'"))?;
        let last = format!("{SCHEDULE} show --format '{{{{.Last.ID}}}}'");
        self.lose(self.stage.host(1)?)?;
        let before = survivor.run(&last)?;
        let continued = wait::until("a scheduled backup", secs(90), || {
            ensure!(lab::shell(survivor.manager, &last).ok()?.trim() != before.trim());
            Ok(())
        });
        self.stage.holds("the next leader backs up", continued)?;
        survivor.says(&format!("{set} --schedule @daily"), &["Saved"])
    }

    fn lose(&self, host: Host) -> Result<()> {
        host.kill(Daemon::Orchd)?;
        host::set_link(host, false)
    }

    fn lose_every_node(&self) -> Result<()> {
        self.lose(self.stage.host(2)?)?;
        self.lose(self.stage.host(3)?)?;
        lab::start(self.stage.host(4)?, Daemon::Orchd)?;
        lab::start(self.stage.host(5)?, Daemon::Orchd)
    }

    fn failed_restores_leave_nothing(&self) -> Result<()> {
        let (empty, file) = (self.on(4)?, self.file()?);
        let wrong = self.repository_file("wrong", &self.repository(), "guess")?;
        let nowhere = format!("{}/nowhere", self.offsite);
        let missing = self.repository_file("missing", &nowhere, PASSWORD)?;
        empty.run(&format!("iconv -t UTF-16 {file} >{file}.wide"))?;
        for (options, cause) in [
            (wrong, "password"),
            (missing, "repository"),
            (format!("{file}.wide"), "not UTF-8"),
            (format!("{file} --snapshot 00000000"), "no snapshot"),
            (format!("{file} --advertise-addr eth9"), "advertise address"),
        ] {
            empty.says(
                &format!("! orchctl swarm restore --from {options}"),
                &[cause],
            )?;
        }
        let state = empty.manager.state().join("orchd").display().to_string();
        empty.says(
            &format!(
                "test ! -e {nowhere}; ! find {state} -type f | grep -e blobs -e backup || exit 1
                 orchctl info --format '{{{{.Swarm.LocalNodeState}}}}'"
            ),
            &["inactive"],
        )
    }

    /// The repository is read-only for the restore.
    fn restore(&self) -> Result<()> {
        let (manager, worker, repository) = (self.on(4)?, self.on(5)?, self.repository());
        let mount = |words: &str| manager.manager.cmd("mount")?.words(words).ok();
        mount(&format!("--bind -o ro {repository} {repository}"))?;
        let restored = manager.run(&format!(
            "orchctl swarm restore --from {} --advertise-addr {}",
            self.file()?,
            manager.manager.address()
        ))?;
        manager.manager.cmd("umount")?.arg(&repository).ok()?;
        let wanted = [
            "Restored snapshot",
            "ago",
            "autolock",
            "volume recover --all",
        ];
        contains(&restored, &wanted)?;
        ensure!(!restored.contains("lacks"), "{restored}");
        let join = restored.lines().find(|line| line.contains("swarm join"));
        let address = worker.manager.address();
        worker.run(&format!(
            "{} --advertise-addr {address}",
            join.unwrap_or("false")
        ))?;
        manager.will_say("orchctl node ls", &["n5"])?;
        manager.run("orchctl node update --availability drain n4")?;
        Ok(())
    }

    fn restored_cluster_continues(&self) -> Result<()> {
        let manager = self.on(4)?;
        let copied = wait::until("spare copies", SOON, || {
            let artifacts = manager.manager.api(Daemon::Orchd).want("/orch/artifacts")?;
            let all = artifacts.as_array().into_iter().flatten();
            let copies = all
                .flat_map(|artifact| artifact["Copies"].as_array())
                .flatten();
            let stored = copies.filter(|copy| copy["Node"] == "n5" && copy["State"] == "stored");
            ensure!(stored.count() == 2, "{artifacts}");
            Ok(())
        });
        self.stage
            .holds("the new worker has spare copies", copied)?;
        // Retention spares the snapshots of the lost cluster.
        manager.run(&format!("{SCHEDULE} run"))?;
        manager.says(&format!("{SCHEDULE} snapshots"), &["inherited", "own"])?;
        manager.manager.kill(Daemon::Orchd)?;
        lab::start(manager.manager, Daemon::Orchd)?;
        manager.will_say(
            "orchctl info --format '{{.Swarm.LocalNodeState}}'",
            &["locked"],
        )
    }
}
