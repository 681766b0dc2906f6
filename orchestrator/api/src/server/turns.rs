//! Work for clients of which only a little is done at the same time, because it takes processors or
//! much memory. Each client has its turns too, so that none waits for all requests of another one.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::error::ApiError;

/// Copies of the connection table that are read at the same time. One of a full table needs more
/// than 60 MB until its reader has it.
const COPIES: usize = 4;
/// The same, of one client.
const COPIES_EACH: usize = 2;
/// Time that a request waits until others have read their copies.
const PATIENCE: Duration = Duration::from_secs(10);

/// Held while something is encoded. Clients get it in the order in which they ask for it.
static ENCODER: Semaphore = Semaphore::const_new(1);
/// Held by the copies of the connection table.
static TABLE: Semaphore = Semaphore::const_new(COPIES);

/// The turns of one client. Clones are the same client's.
#[derive(Clone)]
pub struct Turns {
    encoder: Arc<Semaphore>,
    table: Arc<Semaphore>,
}

/// Lasts until it is dropped. The semaphores are never closed.
pub type EncoderTurn<'a> = [Result<SemaphorePermit<'a>, AcquireError>; 2];

/// Belongs to a copy of the connection table.
pub struct TableTurn {
    /// Held while the copy is in memory.
    pub own: OwnedSemaphorePermit,
    /// Held while others have to wait for its reader.
    pub all: SemaphorePermit<'static>,
}

impl Default for Turns {
    fn default() -> Self {
        Self {
            encoder: Arc::new(Semaphore::new(1)),
            table: Arc::new(Semaphore::new(COPIES_EACH)),
        }
    }
}

impl Turns {
    /// Waits until this client may encode something, which must take milliseconds. A client waits
    /// with one request at a time, so all clients advance at the same rate.
    pub async fn encoder(&self) -> EncoderTurn<'_> {
        [self.encoder.acquire().await, ENCODER.acquire().await]
    }

    /// Waits until this client may have a copy of the connection table.
    pub async fn table(&self) -> Result<TableTurn, ApiError> {
        let turn = async {
            Ok::<_, AcquireError>(TableTurn {
                own: Arc::clone(&self.table).acquire_owned().await?,
                all: TABLE.acquire().await?,
            })
        };
        let turn = tokio::time::timeout(PATIENCE, turn).await;
        turn.ok().and_then(Result::ok).ok_or_else(|| {
            let words = format!(
                "too many concurrent reads of the connection table (at most {COPIES}, or \
                 {COPIES_EACH} per client): close one, or try again later"
            );
            ApiError::new(StatusCode::SERVICE_UNAVAILABLE, words)
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn client_waits_for_at_most_one_request_of_another_client() {
        let (many, one) = (Turns::default(), Turns::default());
        let first = many.encoder().await;
        let mut second = Box::pin(many.encoder());
        let mut third = Box::pin(many.encoder());
        let mut other = Box::pin(one.encoder());
        assert!(second.as_mut().now_or_never().is_none());
        assert!(third.as_mut().now_or_never().is_none());
        assert!(other.as_mut().now_or_never().is_none());
        drop(first);
        assert!(
            second.as_mut().now_or_never().is_none(),
            "the other is next"
        );
        drop(other.await);
        drop(second.await);
        drop(third.await);
    }

    #[tokio::test]
    async fn client_with_two_copies_of_the_connection_table_does_not_block_others() {
        let (many, one) = (Turns::default(), Turns::default());
        let _held = [many.table().await.ok(), many.table().await.ok()];
        assert!(many.table().now_or_never().is_none());
        assert!(one.table().await.is_ok());
    }
}
