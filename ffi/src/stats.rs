//! The counters of a client.

use quorate::ErrorCode;

use crate::abi::{quorate_client_t, quorate_stats_t, quorate_status_t};
use crate::boundary;
use crate::client::CLIENTS;
use crate::failure::Failure;

/// Returns the client's counters in `*stats`. Fields that are newer than this library keep their
/// values. Does not block. Call it from any thread.
///
/// Errors, with `*stats` unchanged: `QUORATE_E_ABI_MISMATCH`: `struct_size` is not set.
/// `QUORATE_E_CLOSED`.
///
/// # Safety
/// `stats` is NULL or points to a structure of `struct_size` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_client_stats(
    client: *mut quorate_client_t,
    stats: *mut quorate_stats_t,
) -> quorate_status_t {
    boundary::guard_status(|| {
        if stats.is_null() {
            return Err(Failure::invalid("stats is NULL"));
        }

        // SAFETY: the structure of every version begins with its size.
        let struct_size = unsafe { stats.cast::<usize>().read_unaligned() };
        if struct_size < size_of::<quorate_stats_t>() {
            let text = format!("stats has struct_size {struct_size}: use QUORATE_STATS_INIT");
            return Err(Failure::new(ErrorCode::ABI_MISMATCH, text));
        }

        let counters = CLIENTS.get(client)?.sdk.stats();
        let filled = quorate_stats_t {
            struct_size,
            messages_sent: counters.messages_sent,
            batches_sent: counters.batches_sent,
            batches_resent: counters.batches_resent,
            messages_acked: counters.messages_acked,
            duplicates: counters.duplicates,
            messages_failed: counters.messages_failed,
            bytes_sent: counters.bytes_sent,
            records_received: counters.records_received,
            bytes_received: counters.bytes_received,
            in_flight_bytes: counters.in_flight_bytes,
        };
        // SAFETY: the caller's structure is at least as large as this one.
        unsafe { stats.write_unaligned(filled) };
        Ok(())
    })
}
