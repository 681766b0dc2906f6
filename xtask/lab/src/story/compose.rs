//! The story's Compose project runs on three nodes, unchanged and without a registry.

use anyhow::Result;

use super::stage::{Stage, contains, ensure};
use crate::lab::projects::Project;
use crate::lab::{CLIENT, host};

/// The project: three web servers that count their visitors in Redis.
pub const PROJECT: &str = "xtask/lab/example/counter";

pub fn deploy(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    let project = Project::copy(n1, PROJECT)?;
    stage.typed(n1, &project, "cat compose.yaml")?;
    stage.typed(n1, &project, "orchctl compose up -d")?;
    stage.typed(n1, &project, "orchctl compose ps")?;
    let hosts = stage
        .running("counter_web", 3)?
        .into_iter()
        .map(|task| stage.cluster.host_of(&task));
    let mut hosts = hosts
        .map(|host| Ok(host?.name()))
        .collect::<Result<Vec<_>>>()?;
    hosts.sort();
    stage.holds(
        "the image that n1 has built runs on every node",
        ensure(hosts == ["n1", "n2", "n3"], hosts.join(" ")),
    )?;
    visit(stage, "Hello from Compose, visitor")?;

    stage.typed(
        n1,
        &project,
        "echo 'Hello again' >greeting/text && orchctl compose up -d",
    )?;
    visit(stage, "Hello again, visitor")?;
    let redis = stage.cluster.tasks("counter_redis")?;
    stage.holds(
        "only the service whose files changed was updated",
        ensure(redis.len() == 1, "Redis was replaced"),
    )?;
    stage
        .tell("`orchctl compose up` built three web servers, which count their visitors in Redis.");
    remove(stage, &project)
}

pub fn remove(stage: &Stage, project: &Project) -> Result<()> {
    let script = "orchctl compose down && orchctl image rm counter-web";
    stage.typed(stage.host(1)?, project, script).map(drop)
}

pub fn visit(stage: &Stage, greeting: &str) -> Result<()> {
    let url = format!("http://{}:8000/cgi-bin/count", stage.host(3)?.address());
    let request = || {
        Ok(host::cmd_on(CLIENT, "curl")?
            .words("-s --noproxy * -m 5")
            .arg(&url))
    };
    let claim = "a client gets the project's file and a count from Redis";
    let counted = |text: &str| ensure(text.trim().ends_with(|c: char| c.is_ascii_digit()), text);
    stage
        .until(CLIENT, claim, request, |output| {
            contains(&output.stdout, &[greeting]).and(counted(&output.stdout))
        })
        .map(drop)
}
