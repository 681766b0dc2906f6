//! The threads on which clients are answered.

use std::future::Future;
use std::io;
use std::thread::available_parallelism;

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinError;

/// Smallest number of threads: while one encodes a list, another can answer.
const FEWEST: usize = 2;

/// A runtime beside the one that this is called from.
pub struct Threads(Option<Runtime>);

impl Threads {
    pub fn start() -> io::Result<Self> {
        let processors = available_parallelism().map_or(FEWEST, |count| count.get());
        let runtime = Builder::new_multi_thread()
            .worker_threads(processors.max(FEWEST))
            .thread_name("orchd-api")
            .enable_all()
            .build()?;
        Ok(Self(Some(runtime)))
    }

    /// Runs a task on these threads, and waits for it.
    pub async fn run<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, JoinError> {
        match &self.0 {
            Some(runtime) => runtime.spawn(task).await,
            // Only while this is dropped.
            None => std::future::pending().await,
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        // An ordinary drop waits for the threads, which async code must not do.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[tokio::test]
    async fn work_for_clients_runs_on_other_threads_than_the_callers() {
        let threads = Threads::start().unwrap();
        let name = threads.run(async { thread::current().name().map(str::to_owned) });
        assert_eq!(name.await.unwrap().as_deref(), Some("orchd-api"));
    }
}
