//! `quorate pub --atomic`: reads all messages, and publishes them as one batch.

use quorate::{ErrorCode, Producer};
use quorate_protocol::{BATCH_BYTES_MAX, RECORDS_PER_BATCH_MAX};

use crate::commands::publish::draft::{Draft, HEADER_FRAMING_BYTES};
use crate::commands::publish::pipeline::{Outcomes, Pipeline, print, without_receipts};
use crate::commands::publish::source::ValueSource;
use crate::commands::publish::template::Template;
use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::process::clock;
use crate::process::signals::Stop;

/// The batch has one outcome, so a failure is one error and not one for each message.
pub(super) async fn publish(
    mut pipeline: Pipeline,
    producer: &Producer,
    output: &Output,
    stop: &mut Stop,
) -> Result<Outcomes, Failure> {
    let shared_bytes = shared_bytes(&pipeline.template);
    let drafts = tokio::select! {
        // Ctrl-C also ends the writer of a pipe, which looks like the end of the input.
        biased;
        () = stop.requested() => return Err(Failure::silent(Exit::Interrupted)),
        drafts = read_all(&mut pipeline.source, shared_bytes) => drafts?,
    };
    let messages = (0..).zip(drafts);
    let messages = messages.map(|(index, draft)| pipeline.template.message(index, draft));
    let sent = clock::now();
    let receipts = tokio::select! {
        biased;
        receipts = producer.publish_atomic(messages) => receipts?,
        () = stop.requested() => return Err(without_receipts(producer)),
    };
    if output.is_json() || !output.is_quiet() {
        let printed = receipts
            .iter()
            .try_for_each(|receipt| print(receipt, sent, output));
        printed.and_then(|()| output.flush()).map_err(|failure| {
            failure.with_help("the batch is published; do not publish it again")
        })?;
    }
    Ok(Outcomes {
        acked: receipts.len() as u64,
        duplicates: receipts.iter().filter(|receipt| receipt.duplicate).count() as u64,
        failed: 0,
        bad_input: None,
        interrupted: false,
        last_exit: Exit::Done,
    })
}

/// The bytes of the key and the headers, which every message repeats.
fn shared_bytes(template: &Template) -> usize {
    let headers = template.headers.iter();
    let headers = headers.map(|(name, value)| name.len() + value.len() + HEADER_FRAMING_BYTES);
    template.key.as_ref().map_or(0, String::len) + headers.sum::<usize>()
}

/// Stops at the size that no cluster accepts. The client checks the lower limits of this cluster.
async fn read_all(source: &mut ValueSource, shared_bytes: usize) -> Result<Vec<Draft>, Failure> {
    let (mut drafts, mut bytes) = (Vec::new(), 0);
    let unreadable = |failure: Failure| failure.with_cause("nothing was published");
    while let Some(draft) = source.next().await.map_err(unreadable)? {
        bytes += shared_bytes + draft.bytes();
        if bytes > BATCH_BYTES_MAX {
            return Err(too_large(BATCH_BYTES_MAX, "bytes"));
        }
        if drafts.len() == RECORDS_PER_BATCH_MAX as usize {
            return Err(too_large(drafts.len(), "messages"));
        }
        drafts.push(draft);
    }
    Ok(drafts)
}

fn too_large(limit: usize, unit: &str) -> Failure {
    let message = format!("the atomic batch has more than {limit} {unit}; nothing was published");
    Failure::new(ErrorCode::BATCH_TOO_LARGE, Exit::Failed, message)
        .with_help("split the input into smaller batches, or leave out --atomic")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reading_stops_just_beyond_the_largest_batch() {
        let most = u64::from(RECORDS_PER_BATCH_MAX);
        for (count, shared_bytes, fits) in [
            (most, 0, true),
            (most + 1, 0, false),
            // This source has no end.
            (0, 0, false),
            (2, BATCH_BYTES_MAX / 2 - 1, true),
            (1, BATCH_BYTES_MAX, false),
        ] {
            let read = read_all(&mut ValueSource::repeat("x", count), shared_bytes).await;
            assert_eq!(read.is_ok(), fits, "{count} of {shared_bytes}");
        }
    }
}
