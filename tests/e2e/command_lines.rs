//! `orchctl` prints the same as the stock docker CLI about the same swarm, or more. The docker CLI
//! prints the same about orchd as about Docker's own Swarm, except for recorded differences.

mod swarm;

use anyhow::{Result, anyhow, ensure};
use orch_lab::lab::{self, Daemon, Host};
use orch_lab::story::stage::{Stage, contains};
use xtask_base::cmd::Output;

use crate::support::harness::in_swarm;

/// Commands for which `docker` and `orchctl` must have the same standard output and exit status.
/// Their output does not depend on the time, and each can run twice with the same result.
const SAME_OUTPUT: &[&str] = &[
    "node ls --quiet",
    "node ls --format raw",
    "node ls --format {{.Hostname}}:{{.Status}}:{{.TLSStatus}}:{{.Self}}",
    "node ls --format table\\t{{.Hostname}}\\t{{.Availability}}",
    "node ls --filter node.label=zone=a --filter name=n -q",
    "node inspect self n2",
    "node inspect n2 nobody",
    "node inspect --pretty n2",
    "node inspect --format json self",
    "node inspect --format {{.Spec|json}}{{.Spec.Labels.zone}}{{.Status.Message}} n2 nobody",
    "node inspect --format {{.CreatedAt}}{{.ManagerStatus.Leader}} n1",
    "node ps --quiet n2",
    "node ps --no-trunc --quiet",
    "node ps --no-resolve --format {{.Name}}@{{.Node}} n2",
    "node ps --format {{.Name}}@{{.Node}}={{.DesiredState}} --filter name=web nobody n2",
    "node update --availability PAUSE --label-add zone=b n2",
    "node update --availability active --label-rm ssd --label-add ssd n2",
    "node promote n1",
    "node demote n2",
    "swarm join-token worker --quiet",
    "swarm unlock-key",
    "swarm update --task-history-limit 4 --max-snapshots 1",
    "service ls",
    "service ls --format {{.Name}}:{{.Mode}}:{{.Replicas}}:{{.Ports}} --filter name=we",
    "service ls --quiet --filter mode=global",
    "service ps --format {{.Name}}@{{.Node}}={{.DesiredState}} --filter desired-state=running web",
    "service inspect --format {{.Spec.Mode.Replicated.Replicas}}:{{.Endpoint.Spec.Mode}} web",
    "service inspect --format {{.Endpoint.Spec|json}}{{.Spec.Name}} web",
    "service inspect --format [{{.Spec.TaskTemplate.ContainerSpec.User}}] web",
    "service inspect --format {{.Spec.UpdateConfig.Monitor}}{{.Spec.TaskTemplate.Networks}} web",
    "service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Env|json}} web",
    "service inspect --format {{.Spec.Nmae}} web",
    "service scale --detach web=2",
    "network ls --filter driver=overlay --no-trunc",
    "network ls --format json --filter name=ingress",
    "network inspect --format {{.Name}}{{.Driver}}{{.Labels|json}} ingress",
    "network prune --force",
    "secret ls --format {{.Name}}:{{.Driver}}:{{.Labels}}",
    "secret ls --format {{.Name}}:{{\"a\"|.Label}}",
    "secret inspect --pretty key",
    "secret inspect key",
    "config inspect --pretty settings",
    "config inspect --format {{.Spec.Name}}{{.Spec.Labels|json}} settings",
    "info --format {{.Swarm.Nodes}}:{{.Swarm.LocalNodeState}}",
    "version --format {{.Server.Version}}:{{.Server.APIVersion}}",
    "service inspect --pretty web",
    "events --since 1h --until 0s --filter type=service",
];

/// Commands for which orchctl prints more than docker. Its output must contain all of docker's
/// words, in their order.
const LONGER_OUTPUT: &[&str] = &[
    "node ls",
    "node ls --format json",
    "node ls --filter role=worker --filter membership=accepted",
    "node ls --filter label=none",
];

/// Commands that must fail with exit status 1. `docker` and `orchctl` must print the same message.
const REFUSED: &[&str] = &[
    "node ls --filter colour=red",
    "node ls --filter role=king",
    "node ps --filter desired-state=asleep n2",
    "node update --label-rm none n2",
    "node update --label-add orch.drain.order=gently n2",
    "node update --role worker n1",
    "node demote n1",
    "node promote nobody n2",
    "node rm n1 n2 nobody",
    "swarm init",
    "swarm join --token none 192.0.2.1",
    "swarm leave",
    "swarm unlock",
    "swarm unlock-key --rotate",
    "swarm update --cert-expiry 1m",
    "swarm update --dispatcher-heartbeat 1ms",
    "service rm nobody",
    "service logs nobody",
    "service scale nobody=2",
    "service update --secret-add nobody web",
    "secret rm nobody",
    "secret create key /etc/hostname",
    "config inspect nobody",
    "network inspect nobody",
    "network disconnect ingress nobody",
];

#[test]
fn orchctl_prints_at_least_what_docker_prints_for_a_list_of_commands() -> Result<()> {
    in_swarm(2, |stage| {
        let n1 = stage.host(1)?;
        stage.orchctl(
            n1,
            "service create --detach --replicas 2 --name web redis:7",
        )?;
        stage.running("web", 2)?;
        stage.orchctl(n1, "secret create --label a=1 key /etc/hostname")?;
        stage.orchctl(n1, "config create --label a=1 settings /etc/hostname")?;
        stage.orchctl(n1, "node update --label-add zone=a --label-add ssd n2")?;
        // An engine lists the network plugin once it has used it, and its node reports that later.
        stage.orchctl_until(
            n1,
            "node inspect --pretty n2",
            "n2 lists the plugin",
            |text| contains(text, &["orchd, overlay"]),
        )?;
        for words in SAME_OUTPUT {
            same(stage, n1, words, |output| {
                (output.code, output.stdout.clone())
            })?;
        }
        for words in LONGER_OUTPUT {
            let docker = lab::docker(n1, Daemon::Orchd).words(words).output()?.stdout;
            let orchctl = lab::orchctl(n1).words(words).output()?.stdout;
            let mut own = parts(&orchctl);
            let missing = parts(&docker).find(|part| !own.any(|own| own == *part));
            let verdict = match missing {
                None => Ok(()),
                Some(part) => Err(anyhow!(
                    "{part:?} is missing in {orchctl}\n--- docker: {docker}"
                )),
            };
            stage.holds(&format!("`{words}`"), verdict)?;
        }
        for words in REFUSED {
            // Replaces "docker swarm" with "orchctl swarm" before the two tools' messages are
            // compared, because each tool names its own commands.
            let text = |output: &Output| {
                output
                    .shown()
                    .replace("\"docker swarm ", "\"orchctl swarm ")
            };
            let refused = same(stage, n1, words, |output| (output.code, text(output)))?;
            ensure!(refused.code == Some(1), "{words}: {:?}", refused.code);
        }
        Ok(())
    })
}

/// Splits output into the words of a table, or the fields of JSON.
fn parts(output: &str) -> impl Iterator<Item = &str> {
    output
        .split([' ', '\n', ',', '{', '}'])
        .filter(|part| !part.is_empty())
}

/// Runs the same command with `docker` and with `orchctl`, both against orchd. Fails unless the
/// parts of their output that `part` selects are equal. Returns the output of `orchctl`.
fn same<T: PartialEq>(
    stage: &Stage,
    host: Host,
    words: &str,
    part: impl Fn(&Output) -> T,
) -> Result<Output> {
    let docker = lab::docker(host, Daemon::Orchd).words(words).output()?;
    let orchctl = lab::orchctl(host).words(words).output()?;
    let verdict = match part(&docker) == part(&orchctl) {
        true => Ok(orchctl),
        false => Err(anyhow!(
            "{:?} {}\n--- docker: {:?} {}",
            orchctl.code,
            orchctl.shown(),
            docker.code,
            docker.shown()
        )),
    };
    stage.holds(&format!("`{words}`"), verdict)
}
