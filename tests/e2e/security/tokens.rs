//! A CI job learns all that its token lacks, gets it without a new context, and leaves only its
//! changes in the audit log.

use anyhow::{Context as _, Result, ensure};
use orch_lab::lab::Options;
use orch_lab::lab::projects::Project;
use orch_lab::story::stage::contains;

use crate::support::harness::in_lab;

const SETUP: &str = r#"
cat >compose.yaml <<'END'
services:
  db:
    image: busybox:1.35
    command: sh -c 'echo row >/data/a; echo started; exec httpd -f'
    stop_grace_period: 0s
    environment: [PASSWORD=swordfish]
    ports: ['8080:80']
    networks: [default, proxy]
    secrets: [key, shared]
    volumes: ['data:/data', './uploads:/uploads']
    deploy: {labels: {orch.volumes.backup.to: offsite}}
networks: {proxy: {external: true}}
volumes: {data: {}}
secrets: {key: {file: ./key}, shared: {external: true}}
END
cat >edits.yaml <<'END'
services: {db: {container_name: postgres, cap_add: [NET_ADMIN]}}
networks: {default: {name: backend}}
volumes: {data: {name: pgdata}}
END
mkdir -p uploads; echo first >key
orchctl api enable
orchctl network create -d overlay proxy
orchctl secret create shared key
printf 'RESTIC_REPOSITORY=%s/repository\nRESTIC_PASSWORD=secret\n' $PWD |
    orchctl secret create offsite -
docker volume create blog_data
orchctl token create ci --role deployer --stack shop --expires 1s --context-file ci.context
orchctl token create dev --role viewer --context-file dev.context
docker context import old dev.context; orchctl token context dev dev.context
orchctl -c old node ls 2>&1 | grep revoked
docker context import ci ci.context; docker context import dev dev.context
orchctl token update ci --expires 90d"#;

const COMPOSE: &str = "orchctl -c ci compose -p shop";

type Shell<'a> = &'a dyn Fn(&str) -> Result<String>;

#[test]
fn token_gets_what_a_refusal_lists_and_routine_work_is_not_refused() -> Result<()> {
    in_lab(Options::swarm(1), |stage| {
        let host = stage.host(1)?;
        let project = Project::copy(host, "tests/e2e/compose/projects/site")?;
        let typed = |script: &str| stage.typed(host, &project, script);
        typed(SETUP)?;
        follows_the_refusal(&typed)?;
        let refusals = || typed("orchctl audit --caller ci --result refused");
        let before = refusals()?;
        deploys_and_backs_up(&typed)?;
        viewer_reads_logs(&typed)?;
        typed(&format!(
            "for verb in ps logs top restart stop start down 'down -v'; do {COMPOSE} $verb; done"
        ))?;
        let after = refusals()?;
        ensure!(after == before, "{after}");
        Ok(())
    })
}

fn follows_the_refusal(typed: Shell<'_>) -> Result<()> {
    contains(
        &typed("! orchctl -c ci compose -p checkout up -d 2>&1")?,
        &["use shop as the name"],
    )?;
    contains(
        &typed("! docker -c ci service create --secret shared busybox:1.35 2>&1")?,
        &["--secret shared"],
    )?;
    contains(
        &typed("! orchctl -c ci stack deploy -c compose.yaml shop 2>&1")?,
        &["services.db.volumes: a bind mount of", "services.db.ports"],
    )?;
    let refusal = typed(&format!(
        "! {COMPOSE} -f compose.yaml -f edits.yaml up -d 2>&1"
    ))?;
    contains(
        &refusal,
        &[
            "services.db.container_name",
            "services.db.cap_add",
            "shop_pgdata",
            "networks.default.name",
            "secrets.shared",
        ],
    )?;
    let command = refusal
        .lines()
        .find_map(|line| line.strip_prefix("An admin can add the grants: "));
    typed(command.context("no command in the refusal")?).map(drop)
}

fn deploys_and_backs_up(typed: Shell<'_>) -> Result<()> {
    let up = format!("{COMPOSE} up --wait >up.log 2>&1 || cat up.log; orchctl audit --caller ci");
    let (first, second) = (typed(&up)?, typed(&up)?);
    ensure!(
        first == second,
        "an up without changes is recorded: {second}"
    );
    let volumes =
        typed("orchctl -c ci volume backup shop_data >/dev/null; orchctl -c ci volume ls")?;
    ensure!(
        volumes.contains("shop_data") && !volumes.contains("blog"),
        "{volumes}"
    );
    contains(&typed("orchctl volume snapshots")?, &["shop_data"])
}

fn viewer_reads_logs(typed: Shell<'_>) -> Result<()> {
    contains(
        &typed("! orchctl -c dev service logs shop_db 2>&1")?,
        &["--logs"],
    )?;
    typed("orchctl token update dev --logs")?;
    for command in [
        "orchctl -c dev logs shop_db",
        "orchctl -c dev stack logs shop",
        "docker -c dev service logs shop_db",
        "docker -c dev logs shop_db.1",
    ] {
        contains(&typed(command)?, &["started"])?;
    }
    ensure!(!typed("docker -c dev container inspect shop_db.1")?.contains("swordfish"));
    let end = typed(
        "(! orchctl -c dev service logs -f shop_db 2>&1) |
         (read line; orchctl token update dev --logs=false; cat)",
    )?;
    ensure!(
        end.contains("lost a grant") && !end.contains("rustls"),
        "{end}"
    );
    Ok(())
}
