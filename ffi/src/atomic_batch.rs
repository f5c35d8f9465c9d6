//! Atomic batches: messages for one partition that are stored together or not at all.

use std::ffi::c_void;

use quorate::{ErrorCode, Message, MessageRef, Receipt};

use crate::abi::{
    QUORATE_ANY_END, QUORATE_NO_PARTITION, quorate_delivery_t, quorate_message_t,
    quorate_producer_t, quorate_status_t,
};
use crate::boundary::{Out, Wait};
use crate::executor::limited;
use crate::failure::Failure;
use crate::producer::{PRODUCERS, size};
use crate::{boundary, call, delivery_reports, message};

/// No batch is larger before compression. Limits the copy that is made before the exact check.
const COPIED_BYTES_MAX: usize = 64 << 20;

/// Copies the messages, and gives the first one the condition.
///
/// # Safety
/// `messages` is NULL or an array of `n` valid messages.
unsafe fn copies(
    messages: *const quorate_message_t,
    n: usize,
    expect_end: u64,
) -> Result<Vec<Message>, Failure> {
    if n == 0 {
        return Err(Failure::invalid(
            "an atomic batch needs at least one message",
        ));
    }
    // SAFETY: guaranteed by the caller.
    let stride = unsafe { message::stride(messages) }?;
    let (mut copies, mut bytes) = (Vec::new(), 0_usize);
    for at in 0..n {
        let copy = |message: &MessageRef<'_>| {
            bytes = bytes.saturating_add(size(message));
            if bytes > COPIED_BYTES_MAX {
                let text = format!("the atomic batch has more than {COPIED_BYTES_MAX} bytes");
                return Err(Failure::new(ErrorCode::BATCH_TOO_LARGE, text));
            }
            Ok(message::owned(message))
        };
        // SAFETY: guaranteed by the caller; `at` is below `n`.
        let mut copy = unsafe { message::read_at(messages, at, stride, copy) }?;
        if at == 0 && expect_end != QUORATE_ANY_END {
            copy = copy.expect_end(expect_end);
        }
        copies.push(copy);
    }
    Ok(copies)
}

/// Stores `n` messages next to each other in one partition, or none of them. Messages without key
/// and partition follow the others. Unless `expect_end` is `QUORATE_ANY_END`, they are stored only
/// if the first one gets that offset. All have an id or none has; if the topic knows all ids, the
/// receipts have `QUORATE_DUPLICATE`. `out` may be NULL; otherwise it receives `n` receipts if the
/// call succeeds.
/// Waits at most `timeout_ms` for buffer space, as `quorate_producer_send` does, and then at most
/// `producer.delivery_timeout_ms` for the receipts. With `timeout_ms` 0, a deferred call that
/// returns `QUORATE_PENDING` has accepted the batch, which is sent even if the call is cancelled.
/// Call it from any thread, but not from a callback.
///
/// Errors before anything is sent: those of `quorate_producer_send`. `QUORATE_E_BATCH_TOO_LARGE`:
/// the messages do not fit one batch. `QUORATE_E_INVALID_ARGUMENT`: there are none, they belong to
/// several partitions, or their ids are repeated or incomplete.
/// Later errors: those of a delivery; `quorate_last_error_outcome()` holds for all messages.
/// `QUORATE_E_PRECONDITION_FAILED`: the partition ends elsewhere. `QUORATE_E_PARTIAL_DUPLICATE`:
/// the topic knows only some of the ids.
///
/// # Safety
/// `messages` is NULL or an array of `n` messages as for `quorate_producer_send_batch`. `out` is
/// NULL or an array of `n` reports.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_producer_publish_atomic(
    producer: *mut quorate_producer_t,
    messages: *const quorate_message_t,
    n: usize,
    expect_end: u64,
    timeout_ms: i32,
    out: *mut quorate_delivery_t,
) -> quorate_status_t {
    call::guard(|caller| {
        let wait = Wait::new(timeout_ms)?;
        let producer = PRODUCERS.get(producer)?;
        let executor = &producer.client.executor;
        caller.refuse_in_callback(executor)?;
        // SAFETY: guaranteed by the caller.
        let messages = unsafe { copies(messages, n, expect_end) }?;
        // SAFETY: `out` is NULL, which ends the list at once, or has `n` elements.
        let place = |at: usize| unsafe { Out::new(out.wrapping_add(at)) };
        let places: Vec<Out<'static, quorate_delivery_t>> = (0..n).map_while(place).collect();
        let (sdk, closed) = (producer.sdk.for_current_caller(), producer.closed.clone());
        let accepted = match sdk.try_send_atomic(&messages) {
            Err(error) if error.code() == ErrorCode::WOULD_BLOCK && wait != Wait::Try => None,
            accepted => Some(accepted?),
        };
        let publishing = async move {
            let deliveries = match accepted {
                Some(deliveries) => deliveries,
                None => limited(wait, &closed, sdk.send_atomic(messages)).await?,
            };
            // Every result is read, so that closing does not count these failures again.
            let mut results = Vec::with_capacity(deliveries.len());
            for delivery in deliveries {
                results.push(delivery.await);
            }
            let receipts: quorate::Result<Vec<Receipt>> = results.into_iter().collect();
            receipts.map_err(Failure::from)
        };
        let finish = move |receipts: Result<Vec<Receipt>, Failure>| {
            for (place, receipt) in places.iter().zip(receipts?) {
                place.set(delivery_reports::from_result(
                    Ok(receipt),
                    QUORATE_NO_PARTITION,
                ));
            }
            Ok(())
        };
        caller.wait_to_end(executor, publishing, finish)
    })
}

/// Writes the partition to which the producer sends messages with this key to `partition`.
/// Does not block. Call it from any thread.
///
/// Errors: `QUORATE_E_INVALID_ARGUMENT`: `key` or `partition` is NULL. `QUORATE_E_CLOSED`.
///
/// # Safety
/// `key` is NULL or points to `key_len` bytes. `partition` is NULL or points to memory for a
/// number.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_producer_partition_of(
    producer: *mut quorate_producer_t,
    key: *const c_void,
    key_len: usize,
    partition: *mut u32,
) -> quorate_status_t {
    boundary::guard_status(|| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(partition, "partition") }?;
        let producer = PRODUCERS.get(producer)?;
        // SAFETY: guaranteed by the caller.
        let key = unsafe { message::bytes(key, key_len, "key") }?;
        let key = key.ok_or_else(|| Failure::invalid("key is NULL"))?;
        out.set(producer.sdk.partition_of(key).get());
        Ok(())
    })
}
