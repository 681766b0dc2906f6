//! Freezes the processes of a running container, and runs commands in it.

use bollard::exec::{CreateExecOptions, StartExecResults};
use futures_util::TryStreamExt as _;

use super::error::found;
use super::{CALL_TIMEOUT, Engine, EngineError};

/// Bytes at the end of a command's output that are kept.
const OUTPUT_TAIL: usize = 500;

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
        let started = docker.start_exec(&exec.id, None).await;
        let mut tail = Vec::new();
        if let StartExecResults::Attached { mut output, .. } = started.map_err(self.error())? {
            while let Some(chunk) = output.try_next().await.map_err(self.error())? {
                tail.extend(chunk.into_bytes());
                tail.drain(..tail.len().saturating_sub(OUTPUT_TAIL));
            }
        }
        let ended = docker.inspect_exec(&exec.id).await.map_err(self.error())?;
        let code = ended.exit_code.filter(|_| ended.running != Some(true));
        let code = code.ok_or_else(|| self.unreachable("the command's output ended early"))?;
        Ok((code, String::from_utf8_lossy(&tail).trim().to_owned()))
    }
}
