//! Freezes the processes of a running container, and runs commands in it.

use bollard::exec::{CreateExecOptions, StartExecResults};
use bollard::query_parameters::InspectContainerOptions;
use futures_util::TryStreamExt as _;
use orch_core::objects::options::hooks::Hook;

use super::error::found;
use super::{CALL_TIMEOUT, Engine, EngineError};

/// Bytes at the end of a command's output that are kept.
const OUTPUT_TAIL: usize = 500;

/// How far a command in a container has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExecState {
    Created,
    Running,
    Exited(i64),
}

impl Engine {
    /// Freezes a container.
    pub async fn pause_container(&self, id: &str) -> Result<(), EngineError> {
        let paused = self.docker(CALL_TIMEOUT)?.pause_container(id).await;
        paused.map_err(self.error())
    }

    /// Thaws a container. One that is not frozen or does not exist is fine.
    pub async fn unpause_container(&self, id: &str) -> Result<(), EngineError> {
        let thawed = self.docker(CALL_TIMEOUT)?.unpause_container(id).await;
        match found(thawed.map_err(self.error())) {
            // Engines respond with 409 or 500, by version.
            Err(error) if error.to_string().contains("is not paused") => Ok(()),
            result => result.map(drop),
        }
    }

    /// The process ID of a container that runs, and that the engine does not list as paused.
    pub(crate) async fn unpaused_process(&self, id: &str) -> Result<Option<i64>, EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let inspect = docker.inspect_container(id, None::<InspectContainerOptions>);
        let state = found(inspect.await.map_err(self.error()))?.and_then(|seen| seen.state);
        let unpaused = state.filter(|state| state.paused != Some(true));
        Ok(unpaused.and_then(|state| state.pid).filter(|pid| *pid > 0))
    }

    /// Runs a shell command in a container. Returns its exit code, and the end of its output.
    pub async fn run_in_container(
        &self,
        id: &str,
        command: &str,
    ) -> Result<(i64, String), EngineError> {
        self.exec(id, vec!["/bin/sh", "-c", command], Vec::new())
            .await
    }

    /// The same for a program with its arguments, and more variables as `NAME=VALUE`.
    pub(crate) async fn exec(
        &self,
        id: &str,
        arguments: Vec<&str>,
        variables: Vec<&str>,
    ) -> Result<(i64, String), EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let options = CreateExecOptions {
            cmd: Some(arguments),
            env: Some(variables),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            ..CreateExecOptions::default()
        };
        let exec = docker
            .create_exec(id, options)
            .await
            .map_err(self.error())?;
        let output = self.start_exec(&exec.id).await?;
        match self.exec_state(&exec.id).await? {
            Some(ExecState::Exited(code)) => Ok((code, output)),
            Some(ExecState::Created | ExecState::Running) | None => {
                Err(self.unreachable("the command's output ended early"))
            }
        }
    }

    /// Creates the exec instance of a hook, and returns its ID.
    pub(crate) async fn create_hook(&self, id: &str, hook: &Hook) -> Result<String, EngineError> {
        let options = CreateExecOptions {
            cmd: Some(hook.command.clone()),
            env: Some(hook.environment.clone()),
            user: hook.user.clone(),
            privileged: Some(hook.privileged),
            working_dir: hook.working_dir.clone(),
            attach_stdout: Some(true),
            attach_stderr: Some(true),
            ..CreateExecOptions::default()
        };
        let created = self.docker(CALL_TIMEOUT)?.create_exec(id, options).await;
        Ok(created.map_err(self.error())?.id)
    }

    /// Starts an exec instance, and returns the end of its output.
    pub(crate) async fn start_exec(&self, exec: &str) -> Result<String, EngineError> {
        let started = self.docker(CALL_TIMEOUT)?.start_exec(exec, None).await;
        let mut tail = Vec::new();
        if let StartExecResults::Attached { mut output, .. } = started.map_err(self.error())? {
            while let Some(chunk) = output.try_next().await.map_err(self.error())? {
                tail.extend(chunk.into_bytes());
                tail.drain(..tail.len().saturating_sub(OUTPUT_TAIL));
            }
        }
        Ok(String::from_utf8_lossy(&tail).trim().to_owned())
    }

    /// The state of an exec instance; `None` if the engine does not know it.
    pub(crate) async fn exec_state(&self, exec: &str) -> Result<Option<ExecState>, EngineError> {
        let seen = self.docker(CALL_TIMEOUT)?.inspect_exec(exec).await;
        let seen = found(seen.map_err(self.error()))?;
        Ok(seen.map(|seen| match (seen.running, seen.exit_code) {
            (Some(true), _) => ExecState::Running,
            (_, Some(code)) => ExecState::Exited(code),
            (_, None) => ExecState::Created,
        }))
    }
}
