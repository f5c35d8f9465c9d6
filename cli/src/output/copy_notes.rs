//! Tells the user of a consumer group why a topic delivers nothing to it.

use quorate::Client;

use crate::output::Output;

/// Runs `work`, and meanwhile names those of `topics` that are read-only copies.
pub(crate) async fn noting_copies<T>(
    client: &Client,
    output: &Output,
    topics: &[String],
    work: impl Future<Output = T>,
) -> T {
    let noting = async {
        for topic in topics {
            match client.admin().copy_of(topic).await {
                Ok(Some(copy)) if copy.read_only => output.note(format_args!(
                    "{topic} is a read-only copy: groups get its records after `quorate topic promote`"
                )),
                Ok(_) => {}
                Err(error) => tracing::debug!(%error, "cannot ask whether {topic} is a copy"),
            }
        }
        std::future::pending().await
    };
    tokio::select! {
        result = work => result,
        never = noting => never,
    }
}
