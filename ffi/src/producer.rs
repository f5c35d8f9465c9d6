//! Producers: accept messages from any thread and return delivery reports.

use std::ffi::{c_char, c_void};
use std::num::NonZeroU64;
use std::sync::Arc;

use quorate::{ErrorCode, MessageRef, ReportSink};
use tokio_util::sync::CancellationToken;

use crate::abi::{
    QUORATE_OK, quorate_client_t, quorate_close_report_t, quorate_config_t, quorate_delivery_t,
    quorate_message_t, quorate_producer_t, quorate_status_t,
};
use crate::boundary::{Out, Wait, guard};
use crate::client::{CLIENTS, Client, finish_close};
use crate::delivery_reports::{DeliveryReports, Function};
use crate::failure::Failure;
use crate::handle::{Kind, Table};
use crate::{boundary, call, message, settings};

pub(crate) static PRODUCERS: Table<quorate_producer_t, Producer> = Table::new(Kind::Producer);

/// An open producer.
#[derive(Debug)]
pub(crate) struct Producer {
    pub(crate) sdk: quorate::Producer,
    reports: Arc<DeliveryReports>,
    pub(crate) closed: CancellationToken,
    pub(crate) client: Arc<Client>,
}

impl Producer {
    #[inline]
    fn send(
        &self,
        message: &MessageRef<'_>,
        user_data: *mut c_void,
        wait: Wait,
    ) -> Result<(), Failure> {
        let tag = tag(user_data);
        match self.sdk.try_send_ref(message, tag) {
            Err(error) if error.code() == ErrorCode::WOULD_BLOCK && wait != Wait::Try => {
                let sending = self.sdk.send_ref(message, tag);
                self.client.executor.wait(wait, &self.closed, sending)
            }
            result => result.map_err(Failure::from),
        }
    }

    /// Accepts a message, or returns how many bytes of buffer space it needs.
    fn try_send(
        &self,
        message: &MessageRef<'_>,
        user_data: *mut c_void,
    ) -> Result<Option<usize>, Failure> {
        match self.sdk.try_send_ref(message, tag(user_data)) {
            Ok(()) => Ok(None),
            Err(error) if error.code() == ErrorCode::WOULD_BLOCK => Ok(Some(size(message))),
            Err(error) => Err(error.into()),
        }
    }

    /// Sends messages until `next` has no more, and waits for buffer space as long as `wait`
    /// allows.
    fn send_all(
        &self,
        wait: Wait,
        next: &mut dyn FnMut() -> Result<SendStep, Failure>,
    ) -> Result<(), Failure> {
        let sending = async {
            loop {
                match next()? {
                    SendStep::Finished => return Ok::<_, Failure>(()),
                    SendStep::Sent => {}
                    // Dropping the reservation frees the space for the next attempt.
                    SendStep::Full(bytes) => drop(self.sdk.reserve(bytes).await?),
                }
            }
        };
        self.client.executor.wait(wait, &self.closed, sending)
    }

    fn poll(
        &self,
        max: usize,
        mut out: impl FnMut(usize, quorate_delivery_t),
        wait: Wait,
    ) -> Result<usize, Failure> {
        let taken = self.reports.take(max, &mut out);
        if taken > 0 {
            return Ok(taken);
        }
        let arriving = async {
            loop {
                let mut arrived = std::pin::pin!(self.reports.arrived.notified());
                arrived.as_mut().enable();
                let taken = self.reports.take(max, &mut out);
                if taken > 0 {
                    return Ok::<_, Failure>(taken);
                }
                arrived.await;
            }
        };
        self.client.executor.wait(wait, &self.closed, arriving)
    }
}

/// The result of trying to send the next of several messages.
enum SendStep {
    /// There are no more messages.
    Finished,
    /// The message was accepted.
    Sent,
    /// The buffers have no space for this many bytes.
    Full(usize),
}

/// The size of a message in bytes, without the fixed overhead of every message.
pub(crate) fn size(message: &MessageRef<'_>) -> usize {
    let length = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
    let headers = message.headers.iter();
    let headers: usize = headers
        .map(|(name, value)| name.len() + length(*value) + 20)
        .sum();
    length(message.value) + length(message.key) + headers
}

fn tag(user_data: *mut c_void) -> Option<NonZeroU64> {
    let address = user_data.expose_provenance();
    u64::try_from(address).ok().and_then(NonZeroU64::new)
}

/// Opens a producer for a topic. Free it with `quorate_producer_close`. If `config` is NULL, the
/// client's `producer.*` options apply; otherwise the `producer.*` options of `config` override
/// them, and its other sections are ignored.
/// Waits for a broker, at most `client.request_timeout_ms`. Call it from any thread, but not from a
/// callback.
///
/// Errors, with `*out` NULL: `QUORATE_E_UNKNOWN_TOPIC`, `QUORATE_E_CLOSED`, or the reason why no
/// broker answered.
///
/// # Safety
/// `topic` is NULL or NUL-terminated. `out` is NULL or points to memory for a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_producer_open(
    client: *mut quorate_client_t,
    topic: *const c_char,
    config: *const quorate_config_t,
    out: *mut *mut quorate_producer_t,
) -> quorate_status_t {
    call::guard(|caller| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(out, "out") }?;
        let client = CLIENTS.get(client)?;
        // SAFETY: guaranteed by the caller.
        let topic = unsafe { boundary::text(topic, "topic") }?;
        let reports = Arc::new(DeliveryReports::default());
        let sink: Arc<dyn ReportSink> = Arc::<DeliveryReports>::clone(&reports);
        let mut builder = client.sdk.producer(topic).reports_to(sink);
        for (key, value) in settings::section_options(config, "producer")? {
            builder = builder.set(&key, &value);
        }
        let owner = Arc::clone(&client);
        let finish = move |sdk: Result<_, Failure>| {
            out.set(PRODUCERS.insert(Producer {
                sdk: sdk?,
                reports,
                closed: owner.closed.child_token(),
                client: owner,
            })?);
            Ok(())
        };
        let opening = builder.into_future();
        caller.wait(
            &client.executor,
            Wait::Forever,
            &client.closed,
            opening,
            finish,
        )
    })
}

/// Accepts a message: copies it into the next batch of its partition, which fixes its order. The
/// delivery is reported once, with `user_data`; if `user_data` is NULL, it is not reported.
/// Waits only while the buffers are full (`producer.in_flight_bytes_max`,
/// `client.in_flight_bytes_max`), with `timeout_ms` 0 not at all and with -1 without a limit. Space
/// becomes free when brokers acknowledge messages, not when reports are taken. Call it from any
/// thread; from a callback only with `timeout_ms` 0.
///
/// After an error the message was not accepted and will not be reported. `QUORATE_E_WOULD_BLOCK`,
/// `QUORATE_E_WAIT_TIMEOUT`: the buffers are full. `QUORATE_E_BATCH_TOO_LARGE`,
/// `QUORATE_E_UNKNOWN_PARTITION`, `QUORATE_E_INVALID_ARGUMENT`, `QUORATE_E_ABI_MISMATCH`: this
/// message can never be sent. `QUORATE_E_CLOSED`, `QUORATE_E_PRODUCER_FENCED`: the producer can
/// send no more messages.
///
/// # Safety
/// `message` is NULL, or a message whose pointers are NULL or valid for the lengths beside them.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_producer_send(
    producer: *mut quorate_producer_t,
    message: *const quorate_message_t,
    user_data: *mut c_void,
    timeout_ms: i32,
) -> quorate_status_t {
    boundary::guard_status(|| {
        let wait = Wait::new(timeout_ms)?;
        let producer = PRODUCERS.get(producer)?;
        // SAFETY: guaranteed by the caller.
        unsafe { message::read(message, |message| producer.send(message, user_data, wait)) }
    })
}

/// Accepts `n` messages in order, as `quorate_producer_send` does. All must have the `struct_size`
/// of the first one. `user_data` is NULL or an array of `n` values. If `accepted` is not NULL, it
/// receives the number of accepted messages, counted from the first.
/// Waits at most `timeout_ms` for all messages together. Call it from any thread; from a callback
/// only with `timeout_ms` 0.
///
/// Errors: those of `quorate_producer_send` for the first message that was not accepted.
///
/// # Safety
/// `messages` and `user_data` are NULL or arrays of `n`. `accepted` is NULL or points to memory for
/// a number.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_producer_send_batch(
    producer: *mut quorate_producer_t,
    messages: *const quorate_message_t,
    n: usize,
    user_data: *const *mut c_void,
    accepted: *mut usize,
    timeout_ms: i32,
) -> quorate_status_t {
    let callers = std::ptr::null();
    // SAFETY: guaranteed by the caller.
    unsafe {
        quorate_producer_send_batch_as(
            producer, messages, n, user_data, callers, accepted, timeout_ms,
        )
    }
}

/// For bindings: as `quorate_producer_send_batch`, but unless `callers` is NULL, passes its entry
/// to `quorate_set_caller` before each message. That of the last message tried stays set.
/// Waits at most `timeout_ms` for all messages together. Call it from any thread; from a callback
/// only with `timeout_ms` 0.
///
/// Errors: those of `quorate_producer_send_batch`.
///
/// # Safety
/// As for `quorate_producer_send_batch`. `callers` is NULL or an array of `n`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_producer_send_batch_as(
    producer: *mut quorate_producer_t,
    messages: *const quorate_message_t,
    n: usize,
    user_data: *const *mut c_void,
    callers: *const u64,
    accepted: *mut usize,
    timeout_ms: i32,
) -> quorate_status_t {
    let mut count = 0;
    let sent = boundary::guard_status(|| {
        let wait = Wait::new(timeout_ms)?;
        let producer = PRODUCERS.get(producer)?;
        if n == 0 {
            return Ok(());
        }
        // SAFETY: guaranteed by the caller.
        let stride = unsafe { message::stride(messages) }?;
        let mut next = || -> Result<SendStep, Failure> {
            if count == n {
                return Ok(SendStep::Finished);
            }
            if !callers.is_null() {
                // SAFETY: the array has `n` entries and `count` is below.
                let caller = unsafe { callers.wrapping_add(count).read() };
                quorate::set_caller(NonZeroU64::new(caller));
            }
            let tag = if user_data.is_null() {
                std::ptr::null_mut()
            } else {
                // SAFETY: the array has `n` entries and `count` is below.
                unsafe { user_data.wrapping_add(count).read() }
            };
            let send = |message: &MessageRef<'_>| producer.try_send(message, tag);
            // SAFETY: guaranteed by the caller; `count` is below `n`.
            let full = unsafe { message::read_at(messages, count, stride, send) }?;
            count += usize::from(full.is_none());
            Ok(full.map_or(SendStep::Sent, SendStep::Full))
        };
        producer.send_all(wait, &mut next)
    });
    if !accepted.is_null() {
        // SAFETY: not NULL, and a place for a number as the caller guarantees.
        unsafe { accepted.write(count) };
    }
    sent
}

/// Writes up to `cap` reports to `out`, those of the oldest batch first. Returns their number, at
/// least 1.
/// Waits for the first report, with `timeout_ms` 0 not at all and with -1 without a limit. Call it
/// from any thread; each report is returned to one caller.
///
/// Errors, as negative numbers: `QUORATE_E_WOULD_BLOCK`, `QUORATE_E_WAIT_TIMEOUT`: there are no
/// reports. `QUORATE_E_CLOSED`: there will be no more reports.
///
/// # Safety
/// `out` is NULL or an array of `cap` reports.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_producer_poll(
    producer: *mut quorate_producer_t,
    out: *mut quorate_delivery_t,
    cap: usize,
    timeout_ms: i32,
) -> isize {
    let polled = guard(|| {
        let wait = Wait::new(timeout_ms)?;
        let producer = PRODUCERS.get(producer)?;
        if out.is_null() || cap == 0 {
            return Err(Failure::invalid(
                "there is no space for reports: out is NULL or cap is 0",
            ));
        }
        let max = cap.min(isize::MAX.unsigned_abs());
        // SAFETY: `out` has `cap` elements, and `at` is smaller.
        let put = |at: usize, delivery| unsafe { out.wrapping_add(at).write(delivery) };
        producer.poll(max, put, wait)
    });
    match polled {
        Ok(count) => isize::try_from(count).unwrap_or(isize::MAX),
        Err(status) => isize::try_from(status).unwrap_or(isize::MIN),
    }
}

/// Returns a file descriptor that is readable while reports are waiting, for `poll` or `epoll`.
/// When it is readable, call `quorate_producer_poll` with `timeout_ms` 0 until no reports are left.
/// Every call returns the same descriptor. It belongs to the library until the producer is closed:
/// do not read, write or close it.
/// Does not block. Call it from any thread.
///
/// Errors: returns -1; `quorate_last_error()` has the reason.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_producer_event_fd(producer: *mut quorate_producer_t) -> i32 {
    guard(|| PRODUCERS.get(producer)?.reports.event_fd()).unwrap_or(-1)
}

/// Returns the number of messages that were accepted and have no result yet, or 0 if the handle is
/// invalid.
/// Does not block. Call it from any thread.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_producer_in_flight(producer: *mut quorate_producer_t) -> u64 {
    guard(|| Ok(PRODUCERS.get(producer)?.sdk.in_flight())).unwrap_or(0)
}

/// Sends all further reports to `function`, with `ctx`. Can be called once per producer, best
/// before the first message: reports that are already waiting remain for `quorate_producer_poll`.
///
/// `function` is called on the client's library thread, never during `quorate_producer_send` and
/// never after `quorate_producer_close` has returned. It must not block, because it stops all other
/// work of that thread. It must not throw or use `longjmp`. It may call functions that do not wait.
///
/// `quorate_producer_set_callback` itself does not block. Call it from any thread.
///
/// Errors: `QUORATE_E_PRECONDITION_FAILED`: the producer already has a callback.
/// `QUORATE_E_INVALID_ARGUMENT`: `function` is NULL.
///
/// # Safety
/// `function` may be called with `ctx` from another thread until the producer or its client is
/// closed.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_producer_set_callback(
    producer: *mut quorate_producer_t,
    function: Option<
        unsafe extern "C" fn(reports: *const quorate_delivery_t, n: usize, ctx: *mut c_void),
    >,
    ctx: *mut c_void,
) -> quorate_status_t {
    boundary::guard_status(|| {
        let producer = PRODUCERS.get(producer)?;
        let function: Function = function.ok_or_else(|| Failure::invalid("function is NULL"))?;
        producer.reports.set_callback(function, ctx)
    })
}

/// Sends all accepted messages at once, without lingering, and waits for their results. Their
/// reports remain to be taken.
/// Call it from any thread; from a callback only with `timeout_ms` 0.
///
/// Errors: that of a failed message. A thread learns of its own messages, whichever threads have
/// flushed meanwhile. Any other failure is returned until a flush has returned it.
/// A call that times out or is cancelled leaves failures for the next one.
/// `QUORATE_E_WOULD_BLOCK`, `QUORATE_E_WAIT_TIMEOUT`: some messages have no result yet; they are
/// still being sent.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_producer_flush(
    producer: *mut quorate_producer_t,
    timeout_ms: i32,
) -> quorate_status_t {
    call::guard(|caller| {
        let wait = Wait::new(timeout_ms)?;
        let producer = PRODUCERS.get(producer)?;
        let sdk = producer.sdk.for_current_caller();
        let flushing = async move { Ok::<_, Failure>(sdk.flush_unreported().await) };
        let executor = &producer.client.executor;
        caller.wait(executor, wait, &producer.closed, flushing, |flushed| {
            let flushed = flushed.and_then(|result| Ok(result.report()?));
            flushed.map_err(|failure| match failure.code() {
                ErrorCode::WAIT_TIMEOUT => {
                    failure.with_unknown_outcome("the messages are still being sent")
                }
                _ => failure,
            })
        })
    })
}

/// Refuses new messages, waits at most `timeout_ms` for the results of accepted ones, abandons the
/// rest, and frees the producer. When it returns, a callback has received all reports. Reports that
/// wait for `quorate_producer_poll` are dropped: flush and poll first if they matter. Calls that
/// are waiting in other threads return `QUORATE_E_CLOSED`. `report` may be NULL. Does nothing if
/// `producer` is NULL.
/// Call it from any thread, but not from a callback.
///
/// Errors: `QUORATE_E_CLOSED` with `QUORATE_OUTCOME_UNKNOWN`: a message has no receipt, and no call
/// or report has said so; the producer is freed all the same. If `report` is not NULL, it says so
/// in place of this error: check its `abandoned`.
/// `QUORATE_E_CLOSED` with another outcome: the producer was closed before.
/// `QUORATE_E_WOULD_BLOCK`: called from a callback; the producer is still open.
///
/// # Safety
/// `report` is NULL or points to memory for a report.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_producer_close(
    producer: *mut quorate_producer_t,
    timeout_ms: i32,
    report: *mut quorate_close_report_t,
) -> quorate_status_t {
    call::guard(|caller| {
        if producer.is_null() {
            return Ok(QUORATE_OK);
        }
        let wait = Wait::new(timeout_ms)?;
        // SAFETY: guaranteed by the caller.
        let report = unsafe { Out::new(report) };
        let executor = Arc::clone(&PRODUCERS.get(producer)?.client.executor);
        caller.refuse_in_callback(&executor)?;
        let producer = PRODUCERS.remove(producer)?;
        let sdk = producer.sdk.for_current_caller();
        let closing = async move {
            let closed = sdk.close_unreported(wait.limit()).await;
            producer.closed.cancel();
            Ok::<_, Failure>(closed)
        };
        caller
            .uncancellable()
            .wait_to_end(&executor, closing, move |closed| {
                finish_close(report, closed?)
            })
    })
}
