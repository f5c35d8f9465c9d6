//! Consumers: subscribe to a topic, and read pages of a partition.

use std::ffi::{c_char, c_void};
use std::sync::{Arc, OnceLock, Weak};

use quorate::{ErrorCode, Record, Start};
use tokio_util::sync::CancellationToken;

use crate::abi::{
    QUORATE_END, QUORATE_EXPIRY_PENDING, QUORATE_EXPIRY_SKIP, QUORATE_EXPIRY_TOMBSTONE, QUORATE_OK,
    quorate_batch_t, quorate_client_t, quorate_config_t, quorate_consumer_t, quorate_status_t,
};
use crate::any_subscription::{AnySubscription, no_position};
use crate::batch::{BATCHES, Batch};
use crate::boundary::{Wait, guard};
use crate::call::Caller;
use crate::client::{CLIENTS, Client};
use crate::event_fd::EventFd;
use crate::failure::Failure;
use crate::group_reader::{Demand, Fetched, GroupReader};
use crate::handle::{Kind, Table};
use crate::message::EXPIRES_HEADER;
use crate::pending_records::PendingRecords;
use crate::topic_reader::TopicReader;
use crate::{boundary, call, message, settings, strings};

pub(crate) static CONSUMERS: Table<quorate_consumer_t, Consumer> = Table::new(Kind::Consumer);

/// The maximum number of records in a batch; larger requests are capped.
pub(crate) const RECORDS_MAX: usize = 100_000;

/// A subscription to a topic, or a member of a consumer group.
#[derive(Debug)]
pub(crate) struct Consumer {
    source: RecordSource,
    event: OnceLock<Arc<EventFd>>,
    /// Cancelled when the consumer or its client is closed.
    closed: CancellationToken,
    client: Arc<Client>,
}

/// Where the records of a consumer come from.
#[derive(Debug)]
pub(crate) enum RecordSource {
    Topic(Box<TopicReader>),
    Group(Arc<GroupReader>),
}

impl Consumer {
    pub(crate) fn new(source: RecordSource, client: Arc<Client>) -> Self {
        Self {
            source,
            event: OnceLock::new(),
            closed: client.closed.child_token(),
            client,
        }
    }

    /// At least one and at most `max` records; none at the end.
    fn next(&self, max: usize, wait: Wait) -> Result<Batch, Failure> {
        let max = max.min(RECORDS_MAX);
        match &self.source {
            RecordSource::Topic(reader) => {
                let taken = self.wait(wait, reader.next(max)).map(Batch::new);
                self.update_event_fd();
                taken
            }
            RecordSource::Group(_) => self.next_of_group(Demand::Records(max), wait),
        }
    }

    pub(crate) fn member(&self) -> Result<&Arc<GroupReader>, Failure> {
        match &self.source {
            RecordSource::Group(member) => Ok(member),
            RecordSource::Topic(_) => Err(Failure::invalid(
                "this consumer is a subscription, not a member of a group; \
                 quorate_group_join() joins a group",
            )),
        }
    }

    pub(crate) fn next_of_group(&self, demand: Demand, wait: Wait) -> Result<Batch, Failure> {
        let member = self.member()?;
        let executor = &self.client.executor;
        let taken = match (wait, self.event.get(), demand) {
            (Wait::Try, Some(event), _) => {
                let _timers = executor.enter();
                member.try_next(demand, event)
            }
            (Wait::Try, None, Demand::Records(max)) if !self.closed.is_cancelled() => {
                let nothing = || Err(Failure::would_block("no records are available"));
                member.take_arrived(max, true).unwrap_or_else(nothing)
            }
            _ => {
                let taken = match (self.wait(wait, member.next(demand)), demand) {
                    // The time may have run out while the brokers were filling the batch.
                    (Err(late), Demand::Records(max @ 2..))
                        if late.code() == ErrorCode::WAIT_TIMEOUT =>
                    {
                        member.take_arrived(max, false).unwrap_or(Err(late))
                    }
                    (taken, _) => taken,
                };
                self.update_event_fd();
                taken
            }
        };
        let open = |records, permit| {
            PendingRecords::new(records, permit, self.closed.clone(), Arc::clone(executor))
        };
        Ok(match taken? {
            // So a loop that acknowledges every batch needs no special case for a notice.
            Fetched::Notice(notice) => {
                Batch::to_answer(&member.name, open(Vec::new(), None), Weak::new())
                    .with_notice(notice)
            }
            Fetched::Records(records, permit) => {
                let records = open(records, permit);
                member.track_returned(demand, &records);
                Batch::to_answer(&member.name, records, Arc::downgrade(member))
            }
        })
    }

    fn wait<T, E: Into<Failure>>(
        &self,
        wait: Wait,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<T, Failure> {
        self.client.executor.wait(wait, &self.closed, work)
    }

    /// The subscription, if it can be moved.
    fn seekable(&self) -> Result<&TopicReader, Failure> {
        match &self.source {
            RecordSource::Topic(reader) if reader.has_position => Ok(reader),
            RecordSource::Topic(_) => Err(no_position()),
            RecordSource::Group(_) => Err(Failure::invalid(
                "this consumer is a member of a group; quorate_group_reset() moves the group",
            )),
        }
    }

    async fn seek(&self, start: Start) -> Result<(), Failure> {
        let _update = EventFdUpdate(self);
        self.seekable()?.seek(start).await
    }

    /// Makes the descriptor readable if records are available. A group member's descriptor stays
    /// readable until a non-blocking call finds none.
    pub(crate) fn update_event_fd(&self) {
        if let Some(event) = self.event.get() {
            let _timers = self.client.executor.enter();
            match &self.source {
                RecordSource::Topic(reader) => reader.update_event_fd(event),
                RecordSource::Group(_) => event.set(),
            }
        }
    }

    fn event_fd(&self) -> Result<i32, Failure> {
        let event = match self.event.get() {
            Some(event) => event,
            None => {
                let made = Arc::new(EventFd::new()?);
                self.event.get_or_init(|| made)
            }
        };
        let number = event.number();
        self.update_event_fd();
        Ok(number)
    }

    /// With `leave`, a named member also releases its partitions. Stops waiting when `wait` is
    /// over; the member leaves in the background then.
    fn close(
        &self,
        caller: Caller,
        leave: bool,
        wait: Wait,
        finish: fn(Result<(), Failure>) -> Result<(), Failure>,
    ) -> Result<quorate_status_t, Failure> {
        self.closed.cancel();
        let group = match &self.source {
            RecordSource::Group(member) => member.take_group(),
            RecordSource::Topic(_) => None,
        };
        let Some(group) = group else {
            return Ok(QUORATE_OK);
        };
        let executor = &self.client.executor;
        let wait = match caller.refuse_in_callback(executor) {
            Ok(()) => wait,
            Err(_) => Wait::Try,
        };
        let leaving = caller.is_deferred().then(|| self.client.leaving.token());
        let closing = async move {
            let _leaving = leaving;
            group.close_checked(leave).await
        };
        let open = CancellationToken::new();
        caller
            .uncancellable()
            .wait(executor, wait, &open, closing, finish)
    }
}

/// Updates the descriptor of a consumer when a call ends, also by cancellation.
struct EventFdUpdate<'a>(&'a Consumer);

impl Drop for EventFdUpdate<'_> {
    fn drop(&mut self) {
        self.0.update_event_fd();
    }
}

/// Subscribes to a topic. Free the consumer with `quorate_consumer_close`. If `config` is NULL, the
/// client's `subscribe.*` options apply; otherwise the `subscribe.*` options of `config` override
/// them, and its other sections are ignored. "subscribe.from" sets where to start: earliest,
/// latest, offset:N, time:T or last:N. "subscribe.only_key" and "subscribe.only_header"
/// (name=value,name=value) limit it to the records with this key and with all of these headers.
/// `topic` may be a list such as "audit,orders.*": `*` matches any characters, and a topic that is
/// created later is included from its first record. With "subscribe.ordered_within_ms", the records
/// of all topics and partitions come in the order of `hlc`; one that comes too late has the flag
/// `QUORATE_RECORD_LATE`.
/// Waits for the brokers, at most `client.request_timeout_ms`. Call it from any thread, but not
/// from a callback.
///
/// Errors, with `*out` NULL: `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_OFFSET_OUT_OF_RANGE`,
/// `QUORATE_E_CLOSED`, or the reason why no broker answered.
///
/// # Safety
/// `topic` is NULL or NUL-terminated. `out` is NULL or points to memory for a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_subscribe(
    client: *mut quorate_client_t,
    topic: *const c_char,
    config: *const quorate_config_t,
    out: *mut *mut quorate_consumer_t,
) -> quorate_status_t {
    call::guard(|caller| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(out, "out") }?;
        let client = CLIENTS.get(client)?;
        // SAFETY: guaranteed by the caller.
        let topic = unsafe { boundary::text(topic, "topic") }?;
        let options = settings::section_options(config, "subscribe")?;
        let opening = AnySubscription::open(client.sdk.clone(), topic.to_owned(), options);
        let owner = Arc::clone(&client);
        caller.wait(
            &client.executor,
            Wait::Forever,
            &client.closed,
            opening,
            move |opened| {
                let reader = TopicReader::new(owner.sdk.clone(), opened?);
                let source = RecordSource::Topic(Box::new(reader));
                out.set(CONSUMERS.insert(Consumer::new(source, owner))?);
                Ok(())
            },
        )
    })
}

/// Returns the next records: at least one and at most `max`, never more than 100,000. Free the
/// batch with `quorate_batch_free`. A member of a consumer group answers the records first, with
/// `quorate_batch_ack` for example. It gets no more records while "group.in_flight_max" have no
/// answer. After `quorate_consumer_enable_notices`, a batch may have a notice instead of records. A
/// member of a work queue asks the brokers for `max` records, and gets as many if they wait there.
/// With `timeout_ms` 0 it returns those that have arrived since an earlier call asked for them; see
/// also `quorate_consumer_fetch`. Waits for the first record, with `timeout_ms` 0 not at all and
/// with -1 without a limit. Call it from any thread; each record is returned to one caller.
///
/// Returns `QUORATE_OK`, or `QUORATE_END` with `*out` NULL when "subscribe.until" is reached.
/// Errors, with `*out` NULL: `QUORATE_E_WOULD_BLOCK`, `QUORATE_E_WAIT_TIMEOUT`: there are no new
/// records. `QUORATE_E_GAP`: records are missing; `quorate_last_error()` says which, and the next
/// call continues after them. Other errors: a partition can no longer be read, or the member of a
/// group cannot continue: another process has taken its name (`QUORATE_E_STALE_GENERATION`), or the
/// group was deleted (`QUORATE_E_UNKNOWN_GROUP`).
///
/// # Safety
/// `out` is NULL or points to memory for a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_consumer_next(
    consumer: *mut quorate_consumer_t,
    max: usize,
    timeout_ms: i32,
    out: *mut *mut quorate_batch_t,
) -> quorate_status_t {
    let taken = guard(|| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(out, "out") }?;
        let wait = Wait::new(timeout_ms)?;
        let consumer = CONSUMERS.get(consumer)?;
        if max == 0 {
            return Err(Failure::invalid("max is 0"));
        }
        let batch = consumer.next(max, wait)?;
        if batch.is_empty() {
            return Ok(QUORATE_END);
        }
        out.set(BATCHES.insert(batch)?);
        Ok(QUORATE_OK)
    });
    taken.unwrap_or_else(|status| status)
}

/// Continues at another position in every partition: "earliest", "latest", "offset:N", "time:T" or
/// "last:N". Records that were received but not taken are dropped.
/// Waits for the brokers, at most `client.request_timeout_ms`. Call it from any thread, but not
/// from a callback.
///
/// Errors: `QUORATE_E_INVALID_ARGUMENT`: `start` is not a position, or the consumer is a member of
/// a group, which `quorate_group_reset` moves. `QUORATE_E_OFFSET_OUT_OF_RANGE`: the position is not
/// in the log of some partition. Then all continue where they were. `QUORATE_E_TIMEOUT`: each
/// partition moves once its broker answers. If one then refuses the position, taking records gives
/// that error once, and the partition delivers nothing until the next seek.
///
/// # Safety
/// `start` is NULL or NUL-terminated.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_consumer_seek(
    consumer: *mut quorate_consumer_t,
    start: *const c_char,
) -> quorate_status_t {
    call::guard(|caller| {
        let consumer = CONSUMERS.get(consumer)?;
        // SAFETY: guaranteed by the caller.
        let start = unsafe { boundary::text(start, "start") }?;
        let start = start.parse::<Start>().map_err(Failure::invalid)?;
        // A deferred call that returns `QUORATE_PENDING` has dropped the received records.
        consumer.seekable()?;
        let moved = Arc::clone(&consumer);
        let seeking = async move { moved.seek(start).await };
        let executor = &consumer.client.executor;
        caller.wait(
            executor,
            Wait::Forever,
            &consumer.closed,
            seeking,
            |sought| sought,
        )
    })
}

/// Stores which records of a consumer group were acknowledged, and waits until a majority of the
/// brokers has confirmed it. Needed only with "group.commit" = "manual", or to be certain.
/// With `timeout_ms` -1, it waits until the acknowledgements are stored or their partition is lost.
/// Call it from any thread, also while another one waits for records; from a callback only with
/// `timeout_ms` 0.
///
/// Errors: `QUORATE_E_STALE_GENERATION`: acknowledgements were lost with their partition or
/// session, also before the call, so their records are delivered again. Each thread that had
/// answered a record gets this error once, whichever thread commits first.
/// `QUORATE_E_WOULD_BLOCK`, `QUORATE_E_WAIT_TIMEOUT`: the acknowledgements are still being stored.
/// `QUORATE_E_INVALID_ARGUMENT`: the consumer is not a member of a group.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_consumer_commit(
    consumer: *mut quorate_consumer_t,
    timeout_ms: i32,
) -> quorate_status_t {
    call::guard(|caller| {
        let wait = Wait::new(timeout_ms)?;
        let consumer = CONSUMERS.get(consumer)?;
        let member = Arc::clone(&consumer);
        let storing = async move { member.member()?.commit().await };
        caller.wait(
            &consumer.client.executor,
            wait,
            &consumer.closed,
            storing,
            |stored| {
                let stored = stored.and_then(|result| Ok(result.report()?));
                stored.map_err(|failure| match failure.code() {
                    ErrorCode::WAIT_TIMEOUT | ErrorCode::WOULD_BLOCK => {
                        failure.with_unknown_outcome("the acknowledgements are still being stored")
                    }
                    _ => failure,
                })
            },
        )
    })
}

/// Returns a file descriptor that is readable while records, the end or an error are waiting, for
/// `poll` or `epoll`. When it is readable, call `quorate_consumer_next` with `timeout_ms` 0 until
/// no records are left. The descriptor of a group member may be readable spuriously; the same call
/// clears it. Every call returns the same descriptor. It belongs to the library until the consumer
/// is closed: do not read, write or close it.
/// Does not block. Call it from any thread.
///
/// Errors: returns -1; `quorate_last_error()` has the reason.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_consumer_event_fd(consumer: *mut quorate_consumer_t) -> i32 {
    guard(|| CONSUMERS.get(consumer)?.event_fd()).unwrap_or(-1)
}

/// Returns how many committed records were not taken yet, as far as the client knows, or 0 if the
/// handle is invalid. For a member of a group, it counts the partitions that the member owns. While
/// another thread waits for records of a subscription, it returns the previous value.
/// Does not block. Call it from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_consumer_lag(consumer: *mut quorate_consumer_t) -> u64 {
    let lag = guard(|| {
        Ok(match &CONSUMERS.get(consumer)?.source {
            RecordSource::Topic(reader) => reader.lag(),
            RecordSource::Group(member) => member.lag(),
        })
    });
    lag.unwrap_or(0)
}

/// For a binding that keeps the records of a subscription before its program takes them: returns
/// what has become of a record of `topic` whose header "quorate-expires" has this time, as
/// `QUORATE_EXPIRY_...`. An invalid handle or topic gives `QUORATE_EXPIRY_PENDING`.
/// Does not block. Call it from any thread.
///
/// # Safety
/// `topic` is NULL or NUL-terminated.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_consumer_expiry(
    consumer: *mut quorate_consumer_t,
    topic: *const c_char,
    expires_at_us: u64,
) -> u32 {
    let expiry = guard(|| {
        // SAFETY: guaranteed by the caller.
        let topic = unsafe { boundary::text(topic, "topic") }?;
        let record = Record::new(topic, "").with_header(EXPIRES_HEADER, expires_at_us.to_string());

        Ok(
            match CONSUMERS.get(consumer)?.client.sdk.unless_expired(record) {
                None => QUORATE_EXPIRY_SKIP,
                Some(record) if record.value.is_none() => QUORATE_EXPIRY_TOMBSTONE,
                Some(_) => QUORATE_EXPIRY_PENDING,
            },
        )
    });
    expiry.unwrap_or(QUORATE_EXPIRY_PENDING)
}

/// Returns in `*position` the position of the subscription after the records that were taken, as a
/// string to store. Free it with `quorate_string_free`. A subscription that is opened with this
/// text as "subscribe.position" continues there.
/// Does not block. Call it from any thread.
///
/// Errors, with `*position` NULL: `QUORATE_E_WOULD_BLOCK`: another thread waits for records.
/// `QUORATE_E_INVALID_ARGUMENT`: the consumer is a member of a group, which keeps its position.
///
/// # Safety
/// `position` is NULL or points to memory for a pointer.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_consumer_position(
    consumer: *mut quorate_consumer_t,
    position: *mut *mut c_char,
) -> quorate_status_t {
    boundary::guard_status(|| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(position, "position") }?;
        let position = match &CONSUMERS.get(consumer)?.source {
            RecordSource::Topic(reader) => reader.position()?,
            RecordSource::Group(_) => {
                return Err(Failure::invalid("a consumer group keeps its own position"));
            }
        };
        out.set(strings::export(position.to_string())?);
        Ok(())
    })
}

/// Closes a consumer and frees it. Records that were received but not taken are dropped. Batches
/// stay valid until they are freed. Calls that are waiting in other threads return
/// `QUORATE_E_CLOSED`. Does nothing if `consumer` is NULL.
/// Closing a subscription does not block. A member of a group stores what was acknowledged, unless
/// "group.commit" is "manual", and releases its partitions, so that other members get them and the
/// unanswered records; for a named member see `quorate_consumer_leave`. It waits for that at most
/// `timeout_ms`, and never more than 10 s; then the member leaves in the background while the
/// client is open. Call it from any thread; in a callback it does not wait.
/// Acknowledgements that are not stored are logged; to get an error, call
/// `quorate_consumer_close_checked` instead.
///
/// Errors: `QUORATE_E_CLOSED`: the consumer was closed before.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_consumer_close(
    consumer: *mut quorate_consumer_t,
    timeout_ms: i32,
) -> quorate_status_t {
    free_consumer(consumer, false, timeout_ms, |_logged| Ok(()))
}

/// Removes a consumer's handle, and closes it as [`Consumer::close`] does.
pub(crate) fn free_consumer(
    consumer: *mut quorate_consumer_t,
    leave: bool,
    timeout_ms: i32,
    finish: fn(Result<(), Failure>) -> Result<(), Failure>,
) -> quorate_status_t {
    call::guard(|caller| {
        if consumer.is_null() {
            return Ok(QUORATE_OK);
        }
        let wait = Wait::new(timeout_ms)?;
        CONSUMERS
            .remove(consumer)?
            .close(caller, leave, wait, finish)
    })
}

/// Reads a page of a topic's history: one partition after the other, or only "read.partition". An
/// offset needs that option if the topic has several partitions. Free the batch with
/// `quorate_batch_free`. If `config` is NULL, the client's `read.*` options apply; otherwise the
/// `read.*` options of `config` override them ("read.partition", "read.from", "read.until",
/// "read.limit", "read.cursor"), and its other sections are ignored. `next_cursor` may be NULL;
/// otherwise it receives the "read.cursor" of the next page, to be freed with
/// `quorate_string_free`, or NULL if this page has reached the end.
/// Waits for a broker. `client.request_timeout_ms` limits each request, also with a longer
/// `timeout_ms`. Call it from any thread, but not from a callback.
///
/// Errors, with `*out` NULL: `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_UNKNOWN_PARTITION`,
/// `QUORATE_E_OFFSET_OUT_OF_RANGE`, `QUORATE_E_WAIT_TIMEOUT`, `QUORATE_E_CLOSED`, or the reason why
/// no broker answered.
///
/// # Safety
/// `topic` is NULL or NUL-terminated. `out` is NULL or points to memory for a handle. `next_cursor`
/// is NULL or points to memory for a string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_read(
    client: *mut quorate_client_t,
    topic: *const c_char,
    config: *const quorate_config_t,
    timeout_ms: i32,
    out: *mut *mut quorate_batch_t,
    next_cursor: *mut *mut c_char,
) -> quorate_status_t {
    call::guard(|caller| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(out, "out") }?;
        // SAFETY: guaranteed by the caller.
        let next_cursor = unsafe { boundary::optional_out(next_cursor) };
        let wait = Wait::new(timeout_ms)?.refuse_try()?;
        let client = CLIENTS.get(client)?;
        // SAFETY: guaranteed by the caller.
        let topic = unsafe { boundary::text(topic, "topic") }?;
        let mut read = client.sdk.read(topic);
        for (key, value) in settings::section_options(config, "read")? {
            read = read.set(&key, &value);
        }
        let reading = read.into_future();
        caller.wait(
            &client.executor,
            wait,
            &client.closed,
            reading,
            move |page| {
                let page = page?;
                out.set(BATCHES.insert(Batch::new(page.records))?);
                if let (Some(place), Some(cursor)) = (next_cursor, page.next) {
                    place.set(strings::export(cursor.to_string())?);
                }
                Ok(())
            },
        )
    })
}

/// Looks up the newest message of a key in a compacted topic, among all messages that were
/// acknowledged before the call. Free the batch with `quorate_batch_free`; it has one record, or
/// none if the key has no message or is deleted. Waits for a broker. `client.request_timeout_ms`
/// limits each request, also with a longer `timeout_ms`. Call it from any thread, but not from a
/// callback.
///
/// Errors, with `*out` NULL: `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_INVALID_ARGUMENT` if the topic
/// is not compacted, `QUORATE_E_WAIT_TIMEOUT`, `QUORATE_E_CLOSED`, or the reason why no broker
/// answered.
///
/// # Safety
/// `topic` is NULL or NUL-terminated. `key` points to `key_len` bytes. `out` is NULL or points to
/// memory for a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_get(
    client: *mut quorate_client_t,
    topic: *const c_char,
    key: *const c_void,
    key_len: usize,
    timeout_ms: i32,
    out: *mut *mut quorate_batch_t,
) -> quorate_status_t {
    call::guard(|caller| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(out, "out") }?;
        let wait = Wait::new(timeout_ms)?.refuse_try()?;
        let client = CLIENTS.get(client)?;
        // SAFETY: guaranteed by the caller.
        let topic = unsafe { boundary::text(topic, "topic") }?;
        // SAFETY: guaranteed by the caller.
        let key = unsafe { message::bytes(key, key_len, "key") }?;
        let getting = client
            .sdk
            .get(topic, key.unwrap_or_default().to_vec())
            .into_future();
        caller.wait(
            &client.executor,
            wait,
            &client.closed,
            getting,
            move |found| {
                out.set(BATCHES.insert(Batch::new(found?.into_iter().collect()))?);
                Ok(())
            },
        )
    })
}
