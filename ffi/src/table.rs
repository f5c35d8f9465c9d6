//! Tables: the newest record of every key of a compacted topic, in memory.

use std::ffi::{c_char, c_void};
use std::pin::pin;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate::{ErrorCode, Record};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::abi::{quorate_batch_t, quorate_client_t, quorate_status_t, quorate_table_t};
use crate::batch::{BATCHES, Batch};
use crate::boundary::{Wait, guard};
use crate::client::{CLIENTS, Client};
use crate::event_fd::EventFd;
use crate::failure::Failure;
use crate::handle::{Kind, Table};
use crate::{boundary, call, message};

static TABLES: Table<quorate_table_t, KeyTable> = Table::new(Kind::Table);

/// Fields are dropped in order, so the client's thread ends last.
struct KeyTable {
    sdk: quorate::Table,
    changes: Arc<TableChanges>,
    /// Cancelled when the table or its client is closed.
    closed: CancellationToken,
    client: Arc<Client>,
}

/// What has happened to a table since the program last asked.
struct TableChanges {
    /// The latest change that was not reported yet. A failure stays until the next change.
    latest: Mutex<Option<quorate::Result<()>>>,
    /// Readable while `latest` has something.
    event: EventFd,
    happened: Notify,
}

impl TableChanges {
    async fn follow(&self, mut table: quorate::Table) {
        let mut follows = true;
        while follows {
            let changed = table.changed().await;
            follows = !changed
                .as_ref()
                .is_err_and(|error| error.code() == ErrorCode::CLOSED);
            let mut latest = self.latest.lock();
            if latest.replace(changed).is_none() {
                self.event.set();
                self.happened.notify_waiters();
            }
        }
    }

    fn take(&self) -> Option<quorate::Result<()>> {
        let mut latest = self.latest.lock();
        if matches!(*latest, Some(Ok(()))) {
            self.event.clear();
            return latest.take();
        }
        latest.clone()
    }

    async fn next(&self) -> quorate::Result<()> {
        loop {
            let mut happened = pin!(self.happened.notified());
            happened.as_mut().enable();
            if let Some(changed) = self.take() {
                return changed;
            }
            happened.await;
        }
    }
}

/// Gives a loaded table its handle, and follows its changes until it is closed.
fn insert_table(sdk: quorate::Table, client: Arc<Client>) -> Result<*mut quorate_table_t, Failure> {
    let changes = Arc::new(TableChanges {
        latest: Mutex::new(None),
        event: EventFd::new()?,
        happened: Notify::new(),
    });
    let closed = client.closed.child_token();
    let followed = sdk.clone();
    let follower = Arc::clone(&changes);
    let stop = closed.clone();
    let executor = Arc::clone(&client.executor);
    let handle = TABLES.insert(KeyTable {
        sdk,
        changes,
        closed,
        client,
    })?;
    executor.spawn(async move {
        stop.run_until_cancelled(follower.follow(followed)).await;
    });
    Ok(handle)
}

/// Reads a compacted topic into memory, and follows it afterwards. The memory grows with the number
/// of keys. Free the table with `quorate_table_close`.
/// Waits until the table has everything that was acknowledged before. Call it from any thread, but
/// not from a callback.
///
/// Errors, with `*out` NULL: `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_INVALID_ARGUMENT` if the topic
/// is not compacted, `QUORATE_E_WAIT_TIMEOUT`, `QUORATE_E_CLOSED`, or the reason why no broker
/// answered.
///
/// # Safety
/// `topic` is NULL or NUL-terminated. `out` is NULL or points to memory for a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_table_open(
    client: *mut quorate_client_t,
    topic: *const c_char,
    timeout_ms: i32,
    out: *mut *mut quorate_table_t,
) -> quorate_status_t {
    call::guard(|caller| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(out, "out") }?;
        let wait = Wait::new(timeout_ms)?.refuse_try()?;
        let client = CLIENTS.get(client)?;
        // SAFETY: guaranteed by the caller.
        let topic = unsafe { boundary::text(topic, "topic") }?;
        let opening = client.sdk.table(topic).into_future();
        let owner = Arc::clone(&client);
        caller.wait(
            &client.executor,
            wait,
            &client.closed,
            opening,
            move |sdk| {
                out.set(insert_table(sdk?, owner)?);
                Ok(())
            },
        )
    })
}

/// # Safety
/// `out` is NULL or points to memory for a handle.
unsafe fn look_up(
    table: *mut quorate_table_t,
    out: *mut *mut quorate_batch_t,
    find: impl FnOnce(&quorate::Table) -> Result<Vec<Record>, Failure>,
) -> quorate_status_t {
    boundary::guard_status(|| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(out, "out") }?;
        let table = TABLES.get(table)?;
        if table.closed.is_cancelled() {
            return Err(Failure::closed("client of this table"));
        }
        table.sdk.check()?;
        out.set(BATCHES.insert(Batch::new(find(&table.sdk)?))?);
        Ok(())
    })
}

/// Looks up the newest record of a key in memory. Free the batch with `quorate_batch_free`; it has
/// one record, or none if the key has no message, is deleted or has expired.
/// Does not block. Call it from any thread.
///
/// Errors, with `*out` NULL: `QUORATE_E_CLOSED`: the table or its client was closed. Others: why
/// the table does not follow its topic at present, as for `quorate_table_changed`.
///
/// # Safety
/// `key` points to `key_len` bytes. `out` is NULL or points to memory for a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_table_get(
    table: *mut quorate_table_t,
    key: *const c_void,
    key_len: usize,
    out: *mut *mut quorate_batch_t,
) -> quorate_status_t {
    let find = |table: &quorate::Table| {
        // SAFETY: guaranteed by the caller.
        let key = unsafe { message::bytes(key, key_len, "key") }?;
        Ok(table.get(key.unwrap_or_default()).into_iter().collect())
    };
    // SAFETY: guaranteed by the caller.
    unsafe { look_up(table, out, find) }
}

/// Returns all records of a table, in the order of their keys. Free the batch with
/// `quorate_batch_free`.
/// Does not block. Call it from any thread.
///
/// Errors: those of `quorate_table_get`.
///
/// # Safety
/// `out` is NULL or points to memory for a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_table_records(
    table: *mut quorate_table_t,
    out: *mut *mut quorate_batch_t,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    unsafe { look_up(table, out, |table| Ok(table.records())) }
}

/// Returns the number of keys, with those that have expired, or 0 if the handle is invalid.
/// Does not block. Call it from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_table_len(table: *mut quorate_table_t) -> usize {
    guard(|| Ok(TABLES.get(table)?.sdk.len())).unwrap_or(0)
}

/// Waits until the table has changed since the last call. Changes may be coalesced, and the initial
/// load counts as one. With `timeout_ms` 0 it does not wait, with -1 without a limit. Call it from
/// any thread; each change is reported to one caller.
///
/// Errors: `QUORATE_E_WOULD_BLOCK`, `QUORATE_E_WAIT_TIMEOUT`: nothing has changed. Others: the
/// table does not follow the topic, for example because the topic was deleted or the cluster
/// refuses this client. The error is repeated until the table has read the topic again.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_table_changed(
    table: *mut quorate_table_t,
    timeout_ms: i32,
) -> quorate_status_t {
    boundary::guard_status(|| {
        let wait = Wait::new(timeout_ms)?;
        let table = TABLES.get(table)?;
        let executor = &table.client.executor;
        executor.wait(wait, &table.closed, table.changes.next())
    })
}

/// Returns a file descriptor that is readable while `quorate_table_changed` has a change or a
/// failure to report, for `poll` or `epoll`. It belongs to the library until the table is closed.
/// Does not block. Call it from any thread.
///
/// Errors: returns -1; `quorate_last_error()` has the reason.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_table_event_fd(table: *mut quorate_table_t) -> i32 {
    guard(|| Ok(TABLES.get(table)?.changes.event.number())).unwrap_or(-1)
}

/// Closes a table and frees it. Batches stay valid until they are freed. Calls that are waiting in
/// other threads return `QUORATE_E_CLOSED`. Does nothing if `table` is NULL.
/// Does not block. Call it from any thread.
///
/// Errors: `QUORATE_E_CLOSED`: the table was closed before.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_table_close(table: *mut quorate_table_t) -> quorate_status_t {
    boundary::guard_status(|| {
        if !table.is_null() {
            TABLES.remove(table)?.closed.cancel();
        }
        Ok(())
    })
}
