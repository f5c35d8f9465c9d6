//! Work that goes on while its caller does something else.

use tokio_util::task::AbortOnDropHandle;

use crate::error::{Error, Result};

/// A task that ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Task<T>(AbortOnDropHandle<Result<T>>);

impl<T: Send + 'static> Task<T> {
    pub(crate) fn spawn(work: impl Future<Output = Result<T>> + Send + 'static) -> Self {
        Self(AbortOnDropHandle::new(tokio::spawn(work)))
    }

    pub(crate) async fn join(self) -> Result<T> {
        self.0.await.map_err(failed)?
    }
}

/// Runs what must not delay the thread of the network: files, hashes and compression.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(failed)?
}

fn failed(cause: tokio::task::JoinError) -> Error {
    Error::store("finish a task", cause)
}
