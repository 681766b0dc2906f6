//! What keeps data from being deleted by a prune or half of a removal, and from having two writers.

use anyhow::{Result, ensure};
use orch_lab::lab::volumes::inside;
use orch_lab::lab::{self, Daemon, Host, IMAGES, Options};
use orch_lab::sleep;
use xtask_base::engines::Engine;

use super::Operator;
use crate::support::faults::Fault;
use crate::support::harness::{in_lab, in_lab_with};

const CREATE: &str = "orchctl service create -q --update-monitor 1ms -l orch.volumes=move";
const SLEEPER: &str = "--name br_db -l com.docker.stack.namespace=br -l orch.sleep.after=1h";
const HOLDERS: &str = "ps -q --filter label=orch.volume-holder";

fn engine(host: Host) -> String {
    format!("docker -H unix://{}", host.socket(Daemon::Engine).display())
}

/// Prunes at the engine's own socket, and checks which volumes are left.
fn prune(operator: &Operator<'_>, host: Host, left: &str) -> Result<()> {
    let docker = engine(host);
    // Engine 20.10 has no `-a`, and prunes named volumes without it.
    let script = format!(
        "{docker} volume create unused; {docker} system prune -af
         {docker} volume prune -af || {docker} volume prune -f
         echo \"[$({docker} volume ls -q | xargs)]\""
    );
    operator.says(&script, &[&format!("[{left}]")])
}

fn import_images(host: Host) -> Result<()> {
    IMAGES.iter().try_for_each(|image| image.import_into(host))
}

#[test]
fn sleeping_volumes_and_their_old_copies_survive_a_prune_at_the_engine() -> Result<()> {
    in_lab_with(Options::swarm(2), &[Fault::MembershipChange], |stage| {
        let hosts @ [manager, worker] = [stage.host(1)?, stage.host(2)?];
        let operator = &Operator { stage, manager };
        operator.run(&format!(
            "orchctl node update --availability pause n2
             {CREATE} {SLEEPER} --init --mount src=data,dst=/data --mount src=wal,dst=/wal \
             busybox:1.35 sleep 1d
             orchctl node update --availability active n2; orchctl stack sleep br"
        ))?;
        sleep::await_stopped(&hosts, "br")?;
        prune(operator, manager, "data wal")?;
        inside(manager, "wal", "echo first >rows")?;
        operator.run("orchctl volume move data --to n2")?;
        inside(operator.owner("wal")?, "wal", "echo second >rows")?;
        for host in hosts {
            prune(operator, host, "data wal")?;
        }

        worker.end(Daemon::Orchd, "TERM")?;
        worker.end(Daemon::Engine, "TERM")?;
        lab::start(worker, Daemon::Engine)?;
        prune(operator, worker, "data wal")?;
        let docker = engine(worker);
        operator.run(&format!("{docker} rm -f $({docker} {HOLDERS})"))?;
        lab::start(worker, Daemon::Orchd)?;
        let count = format!("echo $({docker} {HOLDERS} | wc -l) holders");
        operator.will_say(&count, &["1 holders"])?;

        import_images(manager)?;
        operator.says(
            "orchctl volume adopt data --node n1; orchctl stack wake br
             orchctl exec br_db.1 cat /wal/rows",
            &["wal continues with", "first"],
        )?;
        operator.run("orchctl service update -q --mount-rm /wal br_db; orchctl volume rm wal")?;
        prune(operator, worker, "data")?;
        lab::orchctl(worker).words("swarm leave").ok()?;
        prune(operator, worker, "")
    })
}

#[test]
fn unused_volume_survives_a_prune_and_gets_no_second_writer() -> Result<()> {
    in_lab(Options::swarm(1), |stage| {
        let manager = stage.host(1)?;
        let (operator, docker) = (&Operator { stage, manager }, engine(manager));
        let proxied = format!(
            "docker -H unix://{}",
            manager.socket(Daemon::Orchd).display()
        );
        // The engine's prune fails on a container that is being removed (moby/moby#52012).
        let await_removal = || {
            let count = format!("echo \"[$({docker} ps -aq --filter name=^db.1 | wc -l)]\"");
            operator.will_say(&count, &["[0]"])
        };
        operator.run(
            "orchctl service create -q --name db --init --mount src=db,dst=/data \
             busybox:1.35 sleep 1d
             orchctl exec db.1 sh -c 'echo kept >/data/rows'; orchctl service scale db=0",
        )?;
        await_removal()?;
        prune(operator, manager, "db")?;
        import_images(manager)?;
        operator.says(&format!("! {proxied} volume rm db"), &["a service mounts"])?;
        operator.run(&format!(
            "{docker} run -d --name old --init -v db:/data busybox:1.35 sleep 1d
             orchctl service scale -d db=1"
        ))?;
        operator.will_say("orchctl why db", &["docker stop old"])?;
        operator.run(&format!("{docker} rm -f old"))?;
        operator.will_say("orchctl exec db.1 cat /data/rows", &["kept"])?;
        operator.run("orchctl service rm db")?;
        await_removal()?;
        prune(operator, manager, "db")?;
        operator.run(&format!("{proxied} volume rm db"))?;
        operator.says("! orchctl volume inspect db", &["not found"])?;
        prune(operator, manager, "")
    })
}

#[test]
fn removal_that_one_node_would_refuse_changes_nothing() -> Result<()> {
    in_lab(Options::swarm(2), |stage| {
        let (manager, worker) = (stage.host(1)?, stage.host(2)?);
        let operator = Operator { stage, manager };
        let (n1, n2) = (engine(manager), engine(worker));
        let create = |name: &str| {
            operator.run(&format!(
                "{CREATE} --name {name} --constraint node.hostname==n1 --stop-grace-period 3s \
                 --mount src={name},dst=/data busybox:1.35 sleep 1d"
            ))?;
            operator.owner(name)
        };
        create("db")?;
        operator.run(
            "orchctl service update -q --constraint-rm node.hostname==n1 db
             orchctl volume move db --to n2; orchctl service rm db",
        )?;
        for (docker, node) in [(&n2, "n2"), (&n1, "n1")] {
            operator.says(
                &format!(
                    "{docker} create --name reader -v db:/db busybox:1.35 true
                     orchctl volume rm db || echo refused; {docker} rm reader
                     {n1} volume inspect db; {n2} volume inspect db
                     orchctl volume inspect -f 'policy {{{{.Policy}}}}' db"
                ),
                &[
                    &format!("on {node}, container reader uses it"),
                    "refused",
                    "policy move",
                ],
            )?;
        }
        operator.says("orchctl volume rm db", &["db on n1", "db on n2"])?;

        create("kv")?;
        operator.says(
            &format!(
                "{n2} volume create kv; orchctl service rm kv; orchctl volume rm kv
                 {n2} volume inspect kv"
            ),
            &[
                "Removed volume kv on n1",
                "Kept an unrelated volume kv on n2",
            ],
        )?;
        worker.end(Daemon::Orchd, "TERM")?;
        operator.says("! orchctl volume rm nosuch", &["not found"])
    })
}

#[test]
fn task_that_the_engine_forgets_ends_before_its_successor_starts() -> Result<()> {
    let options = Options {
        live_restore: true,
        engines: &Engine::all()[..1],
        ..Options::swarm(1)
    };
    in_lab(options, |stage| {
        let manager = stage.host(1)?;
        let operator = &Operator { stage, manager };
        operator.run(&format!(
            "{CREATE} {SLEEPER} --stop-grace-period 3s --restart-delay 1s \
             --mount src=data,dst=/data \
             busybox:1.35 sh -c 'trap \"touch /data/signaled\" TERM
             while :; do hostname >>/data/writers; sleep 0.1; done'"
        ))?;
        lab::switch_image_store(manager)?;
        let is_writing = "test $(grep -c $(hostname) /data/writers) -gt 10 && echo writing";
        operator.will_say(
            &format!("orchctl exec br_db.1 sh -c '{is_writing}'"),
            &["writing"],
        )?;
        let turns = inside(manager, "data", "test -e signaled; uniq writers")?;
        ensure!(
            turns.lines().count() == 2,
            "the writers took turns: {turns}"
        );

        operator.run("orchctl stack sleep br")?;
        sleep::await_stopped(&[manager], "br")?;
        prune(operator, manager, "data")
    })
}
