//! Finds commands that users run in a container, through orchd or directly on the engine.

use super::{CALL_TIMEOUT, Engine, EngineError};

impl Engine {
    /// Whether a container has a running exec, other than its health check.
    pub async fn has_shell(&self, container: &str) -> Result<bool, EngineError> {
        let docker = self.docker(CALL_TIMEOUT)?;
        let inspected = docker.inspect_container(container, None).await;
        let inspected = inspected.map_err(self.error())?;
        let test = inspected.config.and_then(|config| config.healthcheck?.test);
        // The first word is `CMD`, `CMD-SHELL` or `NONE`.
        let check = Vec::from_iter(test.into_iter().flatten().skip(1));
        for id in inspected.exec_ids.unwrap_or_default() {
            let exec = match docker.inspect_exec(&id).await.map_err(self.error()) {
                Err(EngineError::NotFound(_)) => continue,
                other => other?,
            };
            let process = exec.process_config.unwrap_or_default();
            let mut command = Vec::from_iter(process.entrypoint);
            command.extend(process.arguments.unwrap_or_default());
            if exec.running == Some(true) && (check.is_empty() || !command.ends_with(&check)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
