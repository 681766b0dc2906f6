//! The read-only token of the API: what it shows, and what it does not allow.

use std::fs;

use anyhow::{Context, Result, ensure};
use orch_lab::story::stage::{Stage, contains};
use serde_json::Value;

use super::access::{API_PORT, Access, Answer, METRICS_TOKEN, READ_TOKEN, wrong_tokens};

const PRIVATE: &str = "swordfish";
/// [`PRIVATE`] as the API writes the contents of configs and secrets.
const IN_BASE64: &str = "c3dvcmRmaXNo";
/// A service with [`PRIVATE`] in each place where users put passwords. No node meets its
/// constraint, so its task never starts.
const SERVICE: &str = "service create --detach --name private \
    --constraint node.hostname==nowhere --secret key --config settings \
    --env PASSWORD=swordfish --entrypoint swordfish --health-cmd swordfish \
    --log-driver json-file --log-opt tag=swordfish \
    --mount type=volume,src=data,dst=/data,volume-driver=local,volume-opt=password=swordfish \
    busybox:1.35 swordfish";
/// A service whose task fails with an error that quotes [`PRIVATE`].
const FAILING: &str = "service create --detach --name leaking --restart-condition none --mount \
    dst=/x,volume-opt=type=tmpfs,volume-opt=device=tmpfs,volume-opt=o=secret=swordfish \
    busybox:1.35 true";
/// The lists that the read-only token may read, each with the field that has its objects' ids.
const LISTS: [(&str, &str); 6] = [
    ("/nodes", "ID"),
    ("/services", "ID"),
    ("/tasks", "ID"),
    ("/networks", "Id"),
    ("/secrets", "ID"),
    ("/configs", "ID"),
];
/// Requests that the read-only token does not allow. Words in capitals in a path stand for ids.
const FORBIDDEN: [&str; 32] = [
    "GET /swarm",
    "GET /v1.41/swarm",
    "GET /swarm/unlockkey",
    "GET /events?until=1",
    "GET /services/web/logs?stdout=1",
    "GET /tasks/TASK/logs?stdout=1",
    "GET /containers/json",
    "GET /containers/CONTAINER/json",
    "GET /containers/CONTAINER/logs?stdout=1",
    "GET /containers/CONTAINER/archive?path=/etc/hostname",
    "GET /orch/containers/web.1",
    "POST /containers/create",
    "POST /containers/CONTAINER/exec",
    "POST /containers/CONTAINER/kill",
    "PUT /containers/CONTAINER/archive?path=/tmp",
    "POST /exec/EXEC/start",
    "POST /orch/page/links",
    "POST /swarm/update",
    "POST /swarm/leave",
    "POST /nodes/n2/update",
    "DELETE /nodes/n2",
    "POST /services/create",
    "POST /services/web/update",
    "DELETE /services/web",
    "POST /networks/create",
    "DELETE /networks/net",
    "POST /secrets/create",
    "POST /secrets/key/update",
    "DELETE /secrets/key",
    "POST /configs/create",
    "POST /configs/settings/update",
    "DELETE /configs/settings",
];

fn url(stage: &Stage, path: &str) -> Result<String> {
    let address = stage.host(1)?.address();
    Ok(format!("https://{address}:{API_PORT}{path}"))
}

/// Reads a path with the read-only token. Fails if that is refused, or if the answer has anything
/// private.
fn read(stage: &Stage, access: &Access, path: &str) -> Result<String> {
    let Answer { status, body, .. } = access.request(&url(stage, path)?, Some(READ_TOKEN), &[])?;
    ensure!(status == 200, "{path} answers {status}: {body}");
    let shows = [PRIVATE, IN_BASE64, "SWMTKN"].map(|text| body.contains(text));
    ensure!(!shows.contains(&true), "{path} shows too much: {body}");
    Ok(body)
}

pub fn shows_nothing_private(stage: &Stage, access: &Access) -> Result<()> {
    let manager = stage.host(1)?;
    let file = access.file("private");
    fs::write(&file, PRIVATE)?;
    stage.orchctl(manager, &format!("secret create key {file}"))?;
    stage.orchctl(manager, &format!("config create settings {file}"))?;
    stage.orchctl(manager, SERVICE)?;
    // An update gives the service a previous spec. This one only adds a label, so that no task is
    // replaced while the test reads the tasks.
    stage.orchctl(manager, "service update --detach --label-add a=1 private")?;
    // Checks that full access to the API shows the password `PRIVATE`. Otherwise, its absence from
    // the answers to the read-only token would prove nothing.
    let previous = stage.cluster.service("private")?["PreviousSpec"].to_string();
    ensure!(previous.matches(PRIVATE).count() == 6, "{previous}");
    let socket = stage.cluster.api()?;
    contains(&socket.want("/configs")?.to_string(), &[IN_BASE64])?;
    let has_task = |tasks: &str| contains(tasks, &["private.1"]);
    stage.orchctl_until(manager, "service ps private", "it has a task", has_task)?;
    stage.orchctl(manager, FAILING)?;
    let (words, claim) = ("service ps --no-trunc leaking", "an error has the password");
    stage.orchctl_until(manager, words, claim, |tasks| contains(tasks, &[PRIVATE]))?;

    for path in ["/_ping", "/version", "/v1.41/services?status=true"] {
        read(stage, access, path)?;
    }
    let service = read(stage, access, "/services/private?insertDefaults=true")?;
    contains(&service, &["busybox:1.35", "(hidden)"])?;
    for (list, id) in LISTS {
        let objects: Vec<Value> = serde_json::from_str(&read(stage, access, list)?)?;
        ensure!(!objects.is_empty(), "{list} is empty");
        for object in objects {
            let id = object[id].as_str().context("an object has an id")?;
            read(stage, access, &format!("{list}/{id}"))?;
        }
    }
    stage.orchctl(manager, "service rm leaking")?;
    stage.holds("the read-only token shows nothing private", Ok(()))
}

pub fn allows_nothing_else(stage: &Stage, access: &Access) -> Result<()> {
    for token in wrong_tokens(READ_TOKEN, METRICS_TOKEN) {
        let answer = access.request(&url(stage, "/nodes")?, token.as_deref(), &[])?;
        ensure!(answer.status == 401, "with the token {token:?}: {answer:?}");
    }
    let task = stage.running("web", 3)?.remove(0);
    let create = format!("/containers/{}/exec", task.container);
    let (_, exec) = stage.cluster.api()?.post(&create, r#"{"Cmd":["true"]}"#)?;
    let exec = exec["Id"].as_str().with_context(|| exec.to_string())?;
    for request in FORBIDDEN {
        let (method, path) = request.split_once(' ').context("a method and a path")?;
        let path = path.replace("TASK", &task.id).replace("EXEC", exec);
        let url = url(stage, &path.replace("CONTAINER", &task.container))?;
        let mut options = vec!["--request", method];
        if method == "POST" {
            options.extend(["--header", "Content-Type: application/json", "--data", "{}"]);
        }
        let answer = access.request(&url, Some(READ_TOKEN), &options)?;
        ensure!(matches!(answer.status, 401 | 403), "{request}: {answer:?}");
    }
    stage.holds("the read-only token allows nothing else", Ok(()))
}
