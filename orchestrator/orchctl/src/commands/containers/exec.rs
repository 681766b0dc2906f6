//! `exec`: runs a command in a task, and ends with its exit code.

use anyhow::{Context as _, Result, bail};
use serde_json::json;

use crate::commands::{service::read_env_files, task};
use crate::{
    args::Exec,
    client::{Client, segment},
    model::{Created, ExecState},
    progress::sleep,
    shell::{self, End, Session},
};

pub async fn run(client: &Client, args: &Exec) -> Result<()> {
    let (task, command) = args
        .task_and_command()
        .context("the command is missing: orchctl exec [OPTIONS] TASK COMMAND [ARG...]")?;
    let session = Session {
        has_input: args.interactive && !args.detach,
        tty: args.tty,
        keys: task::detach_keys(args.detach_keys.as_ref())?,
    };
    let mut env = read_env_files(&args.env_file)?;
    env.extend(args.env.iter().filter_map(|entry| entry.0.clone()));
    sleep::wake_for(client, task).await?;
    let container = task::locate(client, task).await?;
    shell::check_input(&session, "leave out -t")?;

    let size = shell::size().filter(|_| args.tty);
    let wish = json!({
        "Cmd": command,
        "Env": env,
        "User": args.user.as_deref().unwrap_or_default(),
        "WorkingDir": args.workdir.as_deref().unwrap_or_default(),
        "Privileged": args.privileged,
        "Tty": args.tty,
        "ConsoleSize": size,
        "AttachStdin": session.has_input,
        "AttachStdout": !args.detach,
        "AttachStderr": !args.detach,
        "DetachKeys": session.keys.text,
    });
    let create = client.post(&format!("{container}/exec")).body(&wish)?;
    let path = format!("/exec/{}", segment(&create.json::<Created>().await?.id));
    let how = json!({"Detach": args.detach, "Tty": args.tty, "ConsoleSize": size});
    let start = client.post(&format!("{path}/start")).body(&how)?;
    if args.detach {
        return Ok(start.done().await?);
    }
    let sizes = async {
        if args.tty {
            shell::follow_size(client, &path).await;
        }
    };
    if session.run(start.upgrade().await?, sizes).await? == End::Detached {
        return Ok(());
    }
    let state = client.get(&format!("{path}/json"));
    let state = session.after(async { Ok(state.json().await?) }).await;
    exit(
        task,
        &state.with_context(|| format!("cannot get the exit code of the command in {task}"))?,
    )
}

/// With a terminal, a broken stream ends like any other. Only the process's state shows the
/// difference.
fn exit(task: &str, state: &ExecState) -> Result<()> {
    match state.exit_code {
        Some(code) if !state.running => shell::exit_as(code),
        Some(_) | None => {
            bail!("the connection to {task} has ended, but the command may still run")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exec_whose_stream_ends_before_its_process_is_a_failure() {
        let after = |running, exit_code| exit("web", &ExecState { running, exit_code });
        assert!(after(false, Some(0)).is_ok());
        assert!(after(false, Some(3)).unwrap_err().is::<shell::Exit>());
        for (running, code) in [(true, None), (true, Some(0)), (false, None)] {
            let message = after(running, code).unwrap_err().to_string();
            assert!(message.contains("may still run"), "{message}");
        }
    }
}
