//! `attach`: connects to the main process of a task, and ends with its exit code.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use hyper::body::Incoming;

use crate::commands::task::{self, flag};
use crate::{
    args::Attach,
    client::{Client, decode, json_lines},
    model::{Container, Ended},
    output,
    shell::{self, End, Session, Signals},
};

/// Time between the end of a terminal's output and the end of its container. If it passes, the
/// stream has broken instead.
const LAST_MOMENTS: Duration = Duration::from_secs(10);

pub async fn run(client: &Client, args: &Attach) -> Result<()> {
    let path = task::locate(client, &args.task).await?;
    let config = running(client, &path, &args.task).await?.config;
    let session = Session {
        has_input: !args.no_stdin && config.open_stdin,
        tty: config.tty,
        keys: task::detach_keys(args.detach_keys.as_ref())?,
    };
    shell::check_input(&session, "add --no-stdin")?;
    // Asked first, because the container may be removed right after its end.
    let waiting = client.post(&format!("{path}/wait"));
    let waiting = waiting.query("condition", "not-running").stream().await?;
    let attach = client
        .post(&format!("{path}/attach"))
        .query("stream", "1")
        .query("stdin", flag(session.has_input))
        .query("stdout", "1")
        .query("stderr", "1")
        .query("detachKeys", &session.keys.text);
    let connection = attach.upgrade().await?;
    // The engine would keep a stream open for a container that has stopped meanwhile.
    running(client, &path, &args.task).await?;
    // Caught before the first output, to which a script may react with a signal.
    let passes_signals = args.sig_proxy && !session.tty;
    let signals = passes_signals.then(Signals::all).transpose()?;

    let attached = async {
        let sizes = async {
            if session.tty {
                redraw_and_follow_size(client, &path).await;
            }
        };
        if session.run(connection, sizes).await? == End::Detached {
            return Ok(0);
        }
        let limit = if session.tty {
            LAST_MOMENTS
        } else {
            Duration::MAX
        };
        let code = tokio::time::timeout(limit, session.after(exit_code(waiting))).await;
        code.ok().with_context(|| {
            format!(
                "the connection to {} has ended, but the task may still run",
                args.task
            )
        })?
    };
    let code = match signals {
        Some(signals) => tokio::select! {
            code = attached => code,
            never = pass_signals(client, &path, signals) => match never {},
        },
        None => attached.await,
    };
    shell::exit_as(code?)
}

async fn running(client: &Client, path: &str, task: &str) -> Result<Container> {
    let container = task::inspect(client, path).await?;
    let status = &container.state.status;
    ensure!(
        status == "running",
        "cannot attach to {task}: its container is {status}, not running"
    );
    Ok(container)
}

/// Programs draw their screen again only if its size changes, so it is wrong for a moment.
async fn redraw_and_follow_size(client: &Client, path: &str) {
    if let Some(size) = shell::size() {
        let larger = size.map(|length| length.saturating_add(1));
        shell::resize(client, path, larger)
            .await
            .unwrap_or_default();
    }
    shell::follow_size(client, path).await;
}

/// Sends the signals that orchctl gets to the container.
async fn pass_signals(client: &Client, path: &str, mut signals: Signals) -> Infallible {
    loop {
        let (name, _) = signals.next().await;
        let kill = client.post(&format!("{path}/kill")).query("signal", name);
        if let Err(error) = kill.done().await {
            output::diagnostic(&format!("cannot pass SIG{name} on: {error}"));
        }
    }
}

async fn exit_code(waiting: Incoming) -> Result<i64> {
    let mut ended = None;
    let read = json_lines(waiting, |line| {
        ended = Some(decode::<Ended>(line)?);
        anyhow::Ok(())
    });
    read.await.context("cannot get the task's exit code")?;
    let ended = ended.context("the daemon has not sent the task's exit code")?;
    match ended.error {
        Some(error) if !error.message.is_empty() => bail!(error.message),
        Some(_) | None => Ok(ended.status_code),
    }
}
