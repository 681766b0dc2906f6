//! Network policy between real containers, from audit mode to a reboot without managers.

mod bans;

use std::net::Ipv4Addr;
use std::thread;

use anyhow::{Context, Result, ensure};
use orch_lab::lab::place::Place;
use orch_lab::lab::projects::Project;
use orch_lab::lab::{self, CLIENT, Daemon, Host, Options, probe};
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait;

use crate::networking::names::{OUTSIDE, Resolver};
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const PORT: u16 = 7000;
const STACK: &str = "
x-task: &task
  image: busybox:1.35
  command: sleep 1d
  stop_signal: SIGKILL
  deploy: {labels: {orch.policy.mode: audit}, placement: {constraints: [node.role == worker]}}
services:
  web: {<<: *task, networks: [default, proxy]}
  db: {<<: *task}
  admin: {<<: *task, networks: [default, proxy]}
networks: {proxy: {external: true}, default: {enable_ipv6: true}}";

struct Shop<'a> {
    stage: &'a Stage,
    manager: Host,
    project: Project,
}

#[test]
fn suggested_policy_keeps_the_observed_traffic_and_closes_all_other() -> Result<()> {
    let faults = &[Fault::MissingTasks, Fault::PolicyDenials];
    in_lab_with(Options::swarm(3), faults, |stage| {
        let manager = stage.host(1)?;
        let project = Project::copy(manager, "tests/e2e/compose/projects/site")?;
        let shop = Shop {
            stage,
            manager,
            project,
        };
        let _resolvers = shop.gets_an_outside_server()?;
        shop.is_deployed()?;
        shop.adopts_its_suggestion()?;
        shop.is_closed_to_all_else()?;
        shop.shares_a_network_only_with_the_proxy()?;
        shop.runs_jobs_that_connect_at_once()?;
        shop.stays_closed_without_managers()
    })
}

impl Shop<'_> {
    fn typed(&self, script: &str) -> Result<String> {
        self.stage.typed(self.manager, &self.project, script)
    }

    fn place(&self, service: &str) -> Result<Place> {
        let task = self.stage.running(service, 1)?.remove(0);
        Place::container(self.stage.cluster.host_of(&task)?, &task.container)
    }

    /// Waits until each target answers the service, or with `!` in front refuses it.
    fn expect(&self, service: &str, targets: &str) -> Result<()> {
        expect_at(&self.place(service)?, targets)
    }

    /// Every name resolves to the outside server.
    fn gets_an_outside_server(&self) -> Result<Vec<Resolver>> {
        let (address, via) = (Ipv4Addr::from(OUTSIDE), lab::client_address());
        lab::host::cmd_in(CLIENT, "ip")
            .words(&format!("address add {address}/32 dev lo"))
            .ok()?;
        probe::serve(
            &Place::Namespace(CLIENT.to_owned()),
            CLIENT,
            PORT,
            &[address.to_string()],
        )?;
        let hosts = self.stage.cluster.hosts().iter();
        let prepare = |host: &Host| {
            let script = format!(
                "ip route add {address} via {via}; echo nameserver 127.0.0.1 >/etc/resolv.conf"
            );
            host.cmd("sh")?.args(["-c", &script]).ok()?;
            Resolver::start(*host)
        };
        hosts.map(prepare).collect()
    }

    fn is_deployed(&self) -> Result<()> {
        self.typed(&format!(
            "docker network create -d overlay --attachable proxy
             cat >shop.yml <<'END'{STACK}\nEND
             orchctl stack deploy --detach -c shop.yml shop
             docker service create -dq --name gate --network proxy --stop-signal KILL busybox:1.35 sleep 1d"
        ))?;
        for service in ["shop_web", "shop_db", "shop_admin", "gate"] {
            for port in [PORT, PORT + 1] {
                probe::serve(&self.place(service)?, service, port, &[])?;
            }
        }
        Ok(())
    }

    fn adopts_its_suggestion(&self) -> Result<()> {
        let hold = |service, targets: &[&str]| {
            probe::hold(
                &self.place(service)?,
                &Vec::from_iter(targets.iter().map(|it| (*it).to_owned())),
            )
        };
        let of_web = hold(
            "shop_web",
            &[
                "tcp,db,7000,v4",
                "udp,tasks.db,7000,v6",
                "tcp,api.example.com,7000,v4",
            ],
        )?;
        let of_gate = hold("gate", &["tcp,tasks.shop_web,7000"])?;
        let text_record = "orchctl exec shop_web nslookup -type=txt spf.example.com";
        self.typed(text_record)?;
        let suggested = self.typed("orchctl policy suggest shop | tee policy.yml")?;
        let wanted = [
            r#"orch.policy.from: "web 7000/tcp 7000/udp""#,
            r#"orch.policy.from: "gate 7000/tcp""#,
            r#"orch.policy.to: "db 7000/tcp 7000/udp, dns:api.example.com 7000/tcp, "#,
            r#"7000/tcp, dns:spf.example.com icmp""#,
        ];
        self.stage
            .says("the suggestion has what was used", &suggested, &wanted)?;
        let unlisted = hold("shop_admin", &["tcp,tasks.db,7000,v4"])?;
        self.typed("orchctl stack deploy --detach -c shop.yml -c policy.yml shop")?;
        self.expect("shop_admin", "!tcp,db,7000")?;
        self.expect("shop_web", "!tcp,gate,7000")?;
        contains(&self.typed(text_record)?, &["public"])?;
        self.stage.holds(
            "the observed connections continue",
            of_web.end().and(of_gate.end()),
        )?;
        ensure!(
            unlisted.end().is_err(),
            "a connection without a rule continues"
        );
        Ok(())
    }

    fn is_closed_to_all_else(&self) -> Result<()> {
        let (stage, n1) = (self.stage, self.manager);
        for name in ["db", "tasks.db"] {
            for family in ["v4", "v6"] {
                let to = |protocol, port| format!("{protocol},{name},{port},{family}");
                let allowed = [to("tcp", PORT), to("udp", PORT)];
                self.expect(
                    "shop_web",
                    &format!("{} !{}", allowed.join(" "), to("tcp", PORT + 1)),
                )?;
                self.expect("shop_admin", &format!("!{}", allowed.join(" !")))?;
            }
        }
        let outside = Ipv4Addr::from(OUTSIDE);
        self.expect(
            "shop_web",
            "tcp,api.example.com,7000,v4 !udp,api.example.com,7000,v4",
        )?;
        self.expect("shop_db", &format!("!tcp,web,7000 !tcp,{outside},7000"))?;
        let web = stage.cluster.only("shop_web")?;
        contains(
            &stage.inside(&web, "nslookup other.example.com")?.shown(),
            &["NXDOMAIN"],
        )?;
        let rule = r#"orch.policy.from of shop_db allows it with the rule "shop_web 7000/tcp"#;
        contains(
            &stage.orchctl(n1, "policy check shop_web db:7000")?,
            &[rule],
        )?;
        contains(
            &stage.orchctl(n1, &format!("net trace {} db:7000", web.id))?,
            &[rule],
        )?;
        let denied = stage.refused(n1, "policy check shop_web other.example.com:7000")?;
        contains(&denied, &["is denied", "has no dns: rule for it"])?;
        for (name, step) in [("other", "NXDOMAIN"), ("api", "allows it with the rule")] {
            let trace = format!("net trace shop_web.1 {name}.example.com:7000");
            contains(&stage.orchctl(n1, &trace)?, &[step])?;
        }
        contains(
            &stage.orchctl(stage.cluster.host_of(&web)?, "net drops")?,
            &["policy"],
        )?;
        let malformed = stage.refused(
            n1,
            "service update -d --label-add orch.policy.from=web:80 gate",
        )?;
        contains(&malformed, &["\"web:80\" is not SERVICE, stack:STACK"])
    }

    fn shares_a_network_only_with_the_proxy(&self) -> Result<()> {
        self.typed(
            "docker service update -d --label-add orch.policy.mode=audit shop_admin
             docker run -d --name visitor --network proxy --stop-signal KILL busybox:1.35 sleep 1d",
        )?;
        let visitor = Place::container(self.manager, "visitor")?;
        expect_at(
            &visitor,
            "tcp,shop_admin,7000 tcp,gate,7000 !tcp,shop_web,7000",
        )?;
        self.stage
            .orchctl(self.manager, "network update --only gate proxy")?;
        expect_at(&visitor, "!tcp,shop_admin,7000 tcp,gate,7000")?;
        self.expect("gate", "tcp,shop_admin,7000 tcp,shop_web,7000")?;
        // `proxy` sorts before `shop_default`, so the name has to move.
        self.typed("docker service update -d --label-add orch.policy.from=gate,admin shop_web")?;
        self.expect("shop_admin", "tcp,web,7000,v4 !tcp,web.proxy,7000,v4")?;
        let verdicts = self.typed(
            "orchctl policy check shop_admin web:7000; orchctl net trace shop_admin.1 web:7000
             ! orchctl policy check shop_admin web.proxy:7000 2>&1",
        )?;
        contains(
            &verdicts,
            &[
                "web:7000 is allowed",
                "own address in network shop_default",
                "orch.only of proxy denies",
            ],
        )
    }

    /// Each task's first packets must be judged correctly.
    fn runs_jobs_that_connect_at_once(&self) -> Result<()> {
        let script = "nc -w 1 gate 7001 </dev/null && exit 1; nc -w 1 gate 7000 </dev/null";
        self.typed(&format!(
            "docker service create -dq --name job --network proxy --mode replicated-job --replicas 12 \
             --restart-condition none --label 'orch.policy.to=gate 7000' busybox:1.35 sh -c '{script}'"
        ))?;
        let claim = "all jobs have succeeded";
        self.stage
            .orchctl_until(self.manager, "service ls", claim, |it| {
                contains(it, &["12/12 completed"])
            })
            .map(drop)
    }

    /// A worker loses its maps, as in a reboot, and has only its saved state.
    fn stays_closed_without_managers(&self) -> Result<()> {
        let (web, host) = (
            self.place("shop_web")?,
            self.stage
                .cluster
                .host_of(&self.stage.cluster.only("shop_web")?)?,
        );
        self.manager.end(Daemon::Orchd, "KILL")?;
        host.end(Daemon::Orchd, "KILL")?;
        host.cmd("sh")?
            .args(["-c", &format!("rm {}/v*/maps/*", host.bpf_dir())])
            .ok()?;
        let is_new = || {
            host.cmd("sh")?
                .args(["-c", &format!("ls {}/v*/maps/RULES", host.bpf_dir())])
                .ok()
        };
        thread::scope(|scope| {
            let starting = scope.spawn(|| {
                lab::start(host, Daemon::Orchd)?;
                wait::until("new maps", SOON, is_new)?;
                expect_at(&web, "tcp,db,7000,v4 tcp,api.example.com,7000,v4")
            });
            while !starting.is_finished() {
                let answers = probe::ask(&web, &vec!["tcp,db,7001,v4".to_owned(); 20])?;
                ensure!(answers.iter().all(Result::is_err), "{answers:?}");
            }
            starting.join().ok().context("the thread has panicked")?
        })?;
        expect_at(&web, "!tcp,db,7001,v4")?;
        lab::start(self.manager, Daemon::Orchd)
    }
}

fn expect_at(place: &Place, targets: &str) -> Result<()> {
    let bare = Vec::from_iter(
        targets
            .split(' ')
            .map(|it| it.trim_start_matches('!').to_owned()),
    );
    wait::until(targets, SOON, || {
        for (target, answer) in targets.split(' ').zip(probe::ask(place, &bare)?) {
            let is_refused = answer
                .as_ref()
                .is_err_and(|error| error.contains("refused"));
            let is_right = if target.starts_with('!') {
                is_refused
            } else {
                answer.is_ok()
            };
            ensure!(is_right, "{target}: {answer:?}");
        }
        Ok(())
    })
}
