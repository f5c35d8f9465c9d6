//! The topic of a round, and the inputs that all its clients share.

use std::sync::Arc;
use std::time::Duration;

use quorate::{Client, ErrorCode};
use quorate_checker::History;
use tokio::sync::watch;

use crate::failure::Failure;
use crate::process::clock;
use crate::process::clock::Instant;
use crate::tools::torture::call_log::{CallLog, ClientCalls};

/// The longest time that requests may fail. No fault lasts that long, so a longer failure is an
/// error.
pub(super) const FAULT_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The inputs of a client task.
#[derive(Clone, Debug)]
pub(crate) struct TestTopic {
    pub(super) client: Client,
    pub(super) name: String,
    pub(super) partitions: u32,
    pub(super) history: Arc<History>,
    pub(super) calls: CallLog,
    pub(super) stop: watch::Receiver<bool>,
}

impl TestTopic {
    /// Creates the topic with a replica on every broker.
    pub(super) async fn create(&self, brokers: u16) -> Result<(), Failure> {
        let create = self.client.admin().create_topic(&self.name).if_not_exists();
        retry(create.partitions(self.partitions).replicas(brokers.into())).await?;
        Ok(())
    }

    pub(super) fn is_stopped(&self) -> bool {
        *self.stop.borrow()
    }
}

/// Retries a request after transient errors, for at most [`FAULT_TIMEOUT`].
pub(super) async fn retry<T>(
    request: impl IntoFuture<Output = quorate::Result<T>> + Clone,
) -> Result<T, Failure> {
    Ok(last_answer(request).await?)
}

/// As [`retry`], for the call of a tested client. The SDK has retried it already, so a transient
/// error counts as a failed call.
pub(super) async fn retry_call<T>(
    calls: &ClientCalls,
    request: impl IntoFuture<Output = quorate::Result<T>> + Clone,
) -> Result<T, Failure> {
    match request.clone().await {
        Err(error) if is_temporary(&error) => calls.note_timeout(error),
        answer => return Ok(answer?),
    }
    retry(request).await
}

/// Waits until a group has settled every record of the topic. Returns false if it has not within
/// [`FAULT_TIMEOUT`] after `begin`.
pub(super) async fn wait_for_group(
    topic: &TestTopic,
    group: &str,
    begin: Instant,
) -> Result<bool, Failure> {
    loop {
        match topic.client.admin().group(group).await {
            Ok(group) => {
                let done = group.partitions.iter().filter(|at| at.lag == 0).count();
                if u32::try_from(done) == Ok(topic.partitions) {
                    return Ok(true);
                }
            }
            // No member has joined yet.
            Err(error) if error.code() == ErrorCode::UNKNOWN_GROUP => {}
            Err(error) if is_temporary(&error) => {}
            Err(error) => return Err(error.into()),
        }

        if clock::since(begin) >= FAULT_TIMEOUT {
            return Ok(false);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Deletes a topic whose records have been checked.
pub(super) async fn delete(client: &Client, name: &str) -> Result<(), Failure> {
    match last_answer(client.admin().delete_topic(name)).await {
        // An attempt whose answer was lost has deleted it.
        Err(error) if error.code() == ErrorCode::UNKNOWN_TOPIC => Ok(()),
        answer => Ok(answer?),
    }
}

async fn last_answer<T>(
    request: impl IntoFuture<Output = quorate::Result<T>> + Clone,
) -> quorate::Result<T> {
    let begin = clock::now();
    loop {
        match request.clone().await {
            Ok(answer) => return Ok(answer),
            Err(error) if is_temporary(&error) && clock::since(begin) < FAULT_TIMEOUT => {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Whether injected faults can cause this error.
pub(super) fn is_temporary(error: &quorate::Error) -> bool {
    use quorate::ErrorKind;
    error.is_retryable() || matches!(error.kind(), ErrorKind::Connect | ErrorKind::Timeout)
}
