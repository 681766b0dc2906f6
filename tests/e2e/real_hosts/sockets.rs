//! A task with a role keeps its socket while systemd restarts orchd.

use anyhow::Result;
use orch_lab::story::stage::{Stage, contains};

const CREATE: &str = "service create --detach --constraint node.hostname==n1 --user 65534 \
    --mount type=bind,src=/var/run/docker.sock,dst=/var/run/docker.sock,readonly \
    --env PASSWORD=swordfish --network net";

pub fn viewer_socket_outlives_orchd(stage: &Stage) -> Result<()> {
    let n1 = stage.host(1)?;
    let viewer = "--name viewer --container-label orch.api-role=viewer";
    for options in [viewer, "--name root --replicas 0"] {
        stage.orchctl(
            n1,
            &format!("{CREATE} {options} busybox:1.35 httpd -f -p 8000"),
        )?;
    }
    let task = stage.running("viewer", 1)?.remove(0);
    let pid = stage.engine(
        n1,
        &["inspect", "--format", "{{.State.Pid}}", &task.container],
    )?;
    // The task's own mount, as a user other than root.
    let curl = format!(
        "cd /proc/{}/root/var/run && setpriv --reuid nobody --regid nogroup --clear-groups \
         curl -sS --unix-socket docker.sock",
        pid.stdout.trim()
    );
    n1.expect_kill()?;
    for action in ["restart orchd", "kill --signal KILL --kill-whom main orchd"] {
        n1.cmd("systemctl")?.words(action).ok()?;
        let ask = || {
            n1.cmd("sh").map(|sh| {
                sh.args([
                    "-c",
                    &format!("{curl} http://d/services/viewer http://d/swarm"),
                ])
            })
        };
        let wanted = ["PASSWORD=(hidden)", "needs the role admin"];
        stage.until("n1", "the task has the viewer's socket", ask, |it| {
            contains(&it.shown(), &wanted)
        })?;
    }
    let doctor = stage.on("n1", "orchctl doctor")?.shown();
    stage.says(
        "doctor names the other service",
        &doctor,
        &["with full access: root\n"],
    )?;
    stage.orchctl(n1, "service rm viewer root").map(drop)
}
