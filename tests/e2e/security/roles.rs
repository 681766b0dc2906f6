//! A CI machine outside the cluster deploys with a token's context and the stock clients, through a
//! manager that does not lead.

use std::time::Instant;

use anyhow::{Result, ensure};
use orch_lab::lab::projects::Project;
use orch_lab::lab::{Host, Options};
use orch_lab::story::stage::{SOON, Stage, contains};
use xtask_base::wait::{self, secs};

use crate::guide::reader::Reader;
use crate::support::faults::Fault;
use crate::support::harness::in_lab_with;

const STACK: &str = "
services:
  web:
    image: busybox:1.35
    command: sh -c 'echo started; exec httpd -f -h /run/secrets'
    stop_grace_period: 0s
    environment: [PASSWORD=swordfish]
    ports: ['8080:80']
    networks: [default, proxy]
    secrets: [key]
    volumes: ['data:/data']
    deploy: {mode: global}
networks: {proxy: {external: true}}
volumes: {data: {}}
secrets: {key: {file: ./key}}";

/// Arguments of `docker service update` that the deployer may not use, with the refused field.
const ESCAPES: [(&str, &str); 8] = [
    (
        "--mount-add type=bind,src=/,dst=/host",
        "ContainerSpec.Mounts: a bind mount",
    ),
    ("--mount-add src=blog_data,dst=/x", "Mounts.Source"),
    (
        "--mount-add src=shop_x,dst=/x,volume-opt=o=bind,volume-opt=device=/",
        "DriverConfig",
    ),
    ("--cap-add SYS_ADMIN", "CapabilityAdd"),
    (
        "--container-label-add orch.privileged=true",
        "orch.privileged",
    ),
    ("--publish-add 22:22", "--port 22/tcp"),
    ("--network-add blog_default", "--network blog_default"),
    (
        "--label-add com.docker.stack.namespace=blog",
        "--stack blog",
    ),
];

struct Ci<'a> {
    stage: &'a Stage,
    manager: Host,
    machine: Host,
    project: Project,
}

#[test]
fn deployer_runs_its_stack_from_another_machine_and_nothing_else() -> Result<()> {
    let options = Options {
        managers: 2,
        bystanders: 1,
        ..Options::swarm(3)
    };
    in_lab_with(options, &[Fault::MembershipChange], |stage| {
        Reader::new(stage.cluster.hosts())?;
        let (manager, machine) = (stage.host(1)?, stage.host(3)?);
        let project = Project::copy(machine, "tests/e2e/compose/projects/site")?;
        let ci = Ci {
            stage,
            manager,
            machine,
            project,
        };
        ci.gets_access()?;
        ci.deploys_a_stack()?;
        ci.cannot_escape()?;
        ci.runs_a_compose_project()?;
        ci.passes_for_no_node()?;
        ci.is_cut_off_by_a_revocation()?;
        ci.is_audited()
    })
}

impl Ci<'_> {
    fn typed(&self, script: &str) -> Result<String> {
        let script = format!("unset DOCKER_HOST ORCH_HOST; {script}");
        self.stage.typed(self.machine, &self.project, &script)
    }

    fn refused(&self, command: &str, wanted: &str) -> Result<()> {
        contains(&self.typed(&format!("! {command} 2>&1"))?, &[wanted])
    }

    fn gets_access(&self) -> Result<()> {
        let (stage, follower) = (self.stage, self.stage.host(2)?);
        let file = self
            .machine
            .state()
            .join("ci.context")
            .display()
            .to_string();
        let create = format!(
            "token create ci --role deployer --stack shop,site --network proxy --port 8080-8111 \
             --expires 90d --context-file {file}"
        );
        contains(&stage.refused(follower, &create)?, &["orchctl api enable"])?;
        contains(
            &stage.orchctl(self.manager, "api enable")?,
            &[":2374 (n1)", ":2374 (n2)"],
        )?;
        stage.orchctl(follower, &create)?;
        let blog = "--label com.docker.stack.namespace=blog";
        for words in [
            "network create -d overlay proxy".to_owned(),
            format!("network create -d overlay {blog} blog_default"),
            format!(
                "service create -d --name blog_db {blog} --network blog_default busybox:1.35 httpd -f"
            ),
        ] {
            stage.orchctl(self.manager, &words)?;
        }
        self.typed(&format!(
            "docker context import ci {file}; docker context use ci"
        ))?;
        Ok(())
    }

    fn deploys_a_stack(&self) -> Result<()> {
        self.typed(&format!(
            "echo first >key; cat >shop.yml <<'END'{STACK}\nEND"
        ))?;
        // Docker's client prints the warnings of updates only.
        let deploy = "docker stack deploy --detach -c shop.yml shop 2>&1";
        let deployed = self.typed(&format!("{deploy}; {deploy}"))?;
        contains(&deployed, &["this service is shop_web but not web"])?;
        // One task is on the manager that is asked, and one is not.
        for task in self.stage.running("shop_web", 2)? {
            let id = &task.container;
            let shells = format!(
                "echo in | docker exec -i {id} cat - /run/secrets/key; docker cp shop.yml {id}:/data"
            );
            contains(&self.typed(&shells)?, &["in", "first"])?;
            self.refused(&format!("docker exec --privileged {id} true"), "Privileged")?;
        }
        contains(
            &self.typed("docker service logs shop_web; orchctl exec shop_web ls /data")?,
            &["started", "shop.yml"],
        )?;
        self.typed(
            "docker stack deploy --detach -c shop.yml shop
             docker service update --detach --env-add A=swordfish shop_web
             docker service rollback --detach shop_web
             echo second >key; orchctl stack deploy --detach -c shop.yml shop",
        )?;
        let seen = self.typed("docker stack ls; docker stack ps shop; docker info; orchctl service ls; orchctl node ls; orchctl why shop_web")?;
        ensure!(
            seen.contains("shop_web") && !seen.contains("blog"),
            "{seen}"
        );
        Ok(())
    }

    fn cannot_escape(&self) -> Result<()> {
        for (flags, field) in ESCAPES {
            self.refused(
                &format!("docker service update --detach {flags} shop_web"),
                field,
            )?;
        }
        let foreign = self.stage.running("blog_db", 1)?.remove(0).container;
        for (command, wanted) in [
            (&*format!("docker exec {foreign} true"), "not in a stack"),
            ("orchctl exec blog_db true", "not in a stack"),
            ("docker service logs blog_db", "not in a stack"),
            ("docker service rm blog_db", "not in a stack"),
            ("docker run busybox:1.35 true", "needs the role operator"),
            ("docker ps", "needs the role operator"),
            ("docker swarm join-token manager", "needs the role admin"),
            (
                "orchctl token create more --role admin",
                "needs the role admin",
            ),
            ("orchctl image push busybox:1.35", "--image busybox"),
        ] {
            self.refused(command, wanted)?;
        }
        Ok(())
    }

    fn runs_a_compose_project(&self) -> Result<()> {
        self.typed(
            "echo 'networks: {proxy: {external: true}}
services: {web: {scale: 1, container_name: storefront, networks: [proxy]}}' >alias.yaml",
        )?;
        let before = self.stage.orchctl(self.manager, "service ls --quiet")?;
        self.refused(
            "orchctl compose -f compose.yaml -f alias.yaml up -d",
            "storefront",
        )?;
        ensure!(self.stage.orchctl(self.manager, "service ls --quiet")? == before);
        self.typed("orchctl compose up -d web")?;
        let shown = self.typed("orchctl compose exec web cat /www/build /www/conf/setting")?;
        contains(&shown, &["first build", "one"])?;
        contains(
            &self.typed("orchctl compose run --rm web echo once")?,
            &["once"],
        )?;
        self.typed("orchctl compose ps; orchctl compose logs; orchctl compose down --volumes")?;
        let images = self
            .stage
            .engine(self.stage.host(2)?, &["image", "ls"])?
            .stdout;
        ensure!(
            !images.lines().any(|line| line.starts_with("site-web")),
            "built on the manager"
        );
        Ok(())
    }

    fn passes_for_no_node(&self) -> Result<()> {
        let address = self.manager.address();
        let curl =
            "cd $DOCKER_CONFIG/contexts/tls/*/docker; curl -sS --cert cert.pem --key key.pem";
        // With TLS 1.3, the server rejects the certificate while curl already sends its request.
        // So curl reports an alert or a reset, and only the missing response is certain.
        let request = format!(
            "-k --http2 -o /dev/null -w 'status %{{http_code}}' \
             https://{address}:2377/orch.node.v1.Dispatcher/Session"
        );
        self.refused(&format!("({curl} {request})"), "status 000")?;
        // The port does respond to a client without a certificate, such as a joining node.
        let anonymous = self.typed(&format!("curl -sS {request} || true"))?;
        contains(&anonymous, &["status 200"])?;
        self.stage
            .orchctl(self.manager, "swarm ca --rotate --quiet")?;
        let at_api = format!("{curl} --cacert ca.pem https://{address}:2374/orch/caller");
        contains(&self.typed(&at_api)?, &["token:ci"])
    }

    /// One stream on each manager: logs, and a shell that has taken its connection over.
    fn is_cut_off_by_a_revocation(&self) -> Result<()> {
        let address = self.manager.address();
        let unset = "unset DOCKER_HOST ORCH_HOST; cd $DOCKER_CONFIG/contexts/tls/*/docker";
        let tls = format!(
            "-H tcp://{address}:2374 --tlsverify --tlscacert ca.pem --tlscert cert.pem --tlskey key.pem"
        );
        let task = wait::until("the update", SOON, || {
            let service = self.stage.cluster.service("shop_web")?;
            ensure!(service["UpdateStatus"]["State"] == "completed", "{service}");
            Ok(self.stage.running("shop_web", 2)?.remove(0).container)
        })?;
        let mut streams = Vec::new();
        for command in [
            format!("docker {tls} service logs -f shop_web"),
            format!("docker exec {task} sh -c 'echo open; sleep 600'"),
        ] {
            let mut stream = self
                .project
                .shell(&format!("{unset}; {command} || true"))?
                .background()?;
            ensure!(stream.line()?.is_some(), "{command} has ended");
            streams.push(stream);
        }
        contains(
            &self.stage.orchctl(self.manager, "token ls")?,
            &[" months", " ago"],
        )?;
        self.stage.orchctl(self.manager, "token rm ci")?;
        let revoked = Instant::now();
        streams
            .into_iter()
            .try_for_each(|stream| stream.finish().map(drop))?;
        ensure!(
            revoked.elapsed() < wait::patient(secs(2)),
            "{:?}",
            revoked.elapsed()
        );
        self.refused("docker service ls", "revoked")
    }

    fn is_audited(&self) -> Result<()> {
        let format =
            "--format {{.Node}},{{.Caller}},{{.Action}},{{.Object}},{{.Result}},{{.Fields}}";
        let log = self
            .stage
            .orchctl(self.manager, &format!("audit --tail all {format}"))?;
        ensure!(!log.contains("swordfish"), "{log}");
        let lines = [
            "n1,uid:0,api.update,,ok",
            "n2,token:ci,login,,ok",
            "n2,token:ci,service.update,shop_web,ok,TaskTemplate.ContainerSpec.",
            "n2,token:ci,service.rollback,shop_web,ok",
            "n2,token:ci,container.exec,shop_web.n1,ok",
            "n2,token:ci,service.update,shop_web,refused,TaskTemplate.ContainerSpec.Mounts",
            "n1,uid:0,token.remove,ci,ok",
            "n2,unknown,login,,refused",
        ];
        contains(&log, &lines)
    }
}
