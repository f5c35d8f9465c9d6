//! Rebalance notices: the partitions that are assigned to a group member or taken from it.

use std::ptr::null;

use crate::abi::{quorate_batch_t, quorate_consumer_t, quorate_notice_t, quorate_status_t};
use crate::batch::BATCHES;
use crate::boundary;
use crate::consumer::CONSUMERS;

/// Makes a member of a consumer group report its assigned and revoked partitions: besides
/// records, `quorate_consumer_next` then returns batches that have no records but a notice; see
/// `quorate_batch_notice`. Call it before the first records are taken. A work queue has no notices.
/// Does not block. Call it from any thread.
///
/// Errors: `QUORATE_E_INVALID_ARGUMENT`: the consumer is not a member of a group.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_consumer_enable_notices(
    consumer: *mut quorate_consumer_t,
) -> quorate_status_t {
    boundary::guard_status(|| {
        let consumer = CONSUMERS.get(consumer)?;
        consumer.member()?.enable_notices()?;
        consumer.update_event_fd();
        Ok(())
    })
}

/// Returns the notice of a batch, or NULL if it has none. It is valid until `quorate_batch_free`,
/// which confirms it. Until then, no record of an assigned partition is delivered, so the program
/// can load its state; a revoked partition is not released, so the program can commit; and no
/// other notice comes. The group waits for that at most "group.session_timeout_ms".
/// Does not block. Use a batch from one thread at a time.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_batch_notice(batch: *const quorate_batch_t) -> *const quorate_notice_t {
    let found = boundary::guard(|| {
        let batch = BATCHES.get(batch)?;
        Ok(batch.notice().map(|notice| &raw const notice.view))
    });
    found.ok().flatten().unwrap_or(null())
}
