//! Clients: connecting, publishing single messages, closing.

use std::ffi::c_char;
use std::sync::Arc;
use std::time::Duration;

use quorate::{CloseReport, ErrorCode, Event, Events, Publish, Receipt, UnreportedResult};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::abi::{
    QUORATE_NO_MESSAGE, QUORATE_NO_PARTITION, QUORATE_OK, quorate_client_t, quorate_close_report_t,
    quorate_config_t, quorate_delivery_t, quorate_message_t, quorate_status_t,
};
use crate::boundary::{Out, Wait};
use crate::call::Caller;
use crate::executor::Executor;
use crate::exit::ExitEntry;
use crate::failure::Failure;
use crate::handle::{Kind, Table};
use crate::settings::{CONFIGS, Settings};
use crate::{boundary, call, delivery_reports, log, message, settings};

pub(crate) static CLIENTS: Table<quorate_client_t, Client> = Table::new(Kind::Client);

/// A connected client. Fields are dropped in order, so the thread ends last.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) sdk: quorate::Client,
    _exit: ExitEntry,
    pub(crate) closed: CancellationToken,
    pub(crate) events: Arc<Mutex<EventReader>>,
    /// The members of groups that deferred calls are closing. They need the connections.
    pub(crate) leaving: TaskTracker,
    /// Whether "group.commit" is `on_next` for members whose own options do not set it.
    pub(crate) acks_on_next: bool,
    pub(crate) executor: Arc<Executor>,
}

/// The events of a client.
#[derive(Debug)]
pub(crate) struct EventReader {
    pub(crate) events: Events,
    /// An event that has arrived for a call. It stays here if that call is cancelled.
    pub(crate) arrived: Option<Event>,
}

impl Client {
    fn new(
        sdk: quorate::Client,
        acks_on_next: bool,
        executor: Arc<Executor>,
    ) -> Result<Self, Failure> {
        let events = EventReader {
            events: sdk.events(),
            arrived: None,
        };
        Ok(Self {
            _exit: ExitEntry::new(&sdk)?,
            sdk,
            closed: CancellationToken::new(),
            events: Arc::new(Mutex::new(events)),
            leaving: TaskTracker::new(),
            acks_on_next,
            executor,
        })
    }

    /// Waits for the receipt of one message, and writes its report to `out`.
    pub(crate) fn publish(
        &self,
        caller: Caller,
        mut publishing: Publish,
        wait: Wait,
        out: Option<Out<'static, quorate_delivery_t>>,
    ) -> Result<quorate_status_t, Failure> {
        if let Wait::For(limit) = wait {
            publishing = publishing.timeout(limit);
        }
        // Closing the client ends the publish as well; the result then says whether the message was
        // sent.
        let publishing = async move { Ok::<_, Failure>(publishing.await) };
        let finish = move |published: Result<quorate::Result<Receipt>, Failure>| {
            let published = published?;
            let report = delivery_reports::from_result(published.clone(), QUORATE_NO_PARTITION);
            let failure = published.err().map(Failure::from).map(|failure| {
                // The time limit of this call has passed, not that of the broker.
                match failure.code() {
                    ErrorCode::TIMEOUT if wait != Wait::Forever => {
                        failure.with_code(ErrorCode::WAIT_TIMEOUT)
                    }
                    _ => failure,
                }
            });
            if let Some(out) = out {
                let status = failure.as_ref().map(Failure::status);
                out.set(quorate_delivery_t {
                    status: status.unwrap_or(report.status),
                    ..report
                });
            }
            failure.map_or(Ok(()), Err)
        };
        caller
            .uncancellable()
            .wait_to_end(&self.executor, publishing, finish)
    }
}

impl Drop for Client {
    /// Closes a client that never got a handle, so that the brokers need not wait for a timeout.
    fn drop(&mut self) {
        if !self.closed.is_cancelled() {
            let (sdk, thread) = (self.sdk.clone(), Arc::clone(&self.executor));
            self.executor.spawn(async move {
                let _thread = thread;
                // Nothing was sent, so there is nothing to report.
                let _ = sdk.close(Duration::ZERO).await;
            });
        }
    }
}

/// Tells the program of the messages that a client or a producer has lost: in the report if it has
/// asked for one, and otherwise as an error.
pub(crate) fn finish_close(
    out: Option<Out<'_, quorate_close_report_t>>,
    (report, result): (CloseReport, UnreportedResult),
) -> Result<(), Failure> {
    let closed = result.report();
    let Some(out) = out else {
        return Ok(closed?);
    };

    out.set(quorate_close_report_t {
        flushed: report.flushed,
        abandoned: report.abandoned,
    });
    Ok(())
}

/// Connects to a cluster and starts the client's thread. Free the client with `quorate_close`. If
/// `config` is NULL, the options come from the current context and the environment, as with
/// `quorate_config_load(config, NULL)`; otherwise only from `config`.
/// Waits until a broker has accepted the client. With `timeout_ms` -1, `client.connect_timeout_ms`
/// limits the silence of each server, and a broker that says it is busy gets about six times
/// that limit. With "client.connect" = "lazy", it only checks that a server is named and that the
/// identity is usable, and `timeout_ms` may be 0; the client connects in the background. Call it
/// from any thread, but not from a callback.
///
/// Errors, with `*out` NULL: `QUORATE_E_CONNECT`, `QUORATE_E_TLS`, `QUORATE_E_IDENTITY_FILES`,
/// `QUORATE_E_WAIT_TIMEOUT`, or the reason why the broker refused the client, such as
/// `QUORATE_E_IDENTITY_REJECTED`.
///
/// # Safety
/// `out` is NULL or points to memory for a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_connect(
    config: *const quorate_config_t,
    timeout_ms: i32,
    out: *mut *mut quorate_client_t,
) -> quorate_status_t {
    call::guard(|caller| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(out, "out") }?;
        let wait = Wait::new(timeout_ms)?;
        let connect_with = |settings: &Settings| {
            if !settings.connects_lazily() {
                wait.refuse_try()?;
            }
            let acks_on_next = settings::acks_on_next(&settings.section("group"));
            Ok::<_, Failure>((settings.connector(), acks_on_next.unwrap_or_default()))
        };
        let (connector, acks_on_next) = if config.is_null() {
            let mut settings = Settings::new();
            settings.load(None)?;
            connect_with(&settings)?
        } else {
            connect_with(&CONFIGS.get(config)?.lock())?
        };
        log::start();
        let executor = Executor::start()?;
        let thread = Arc::clone(&executor);
        let connecting = async move { Client::new(connector.await?, acks_on_next, thread) };
        let open = CancellationToken::new();
        caller.wait(&executor, wait, &open, connecting, move |client| {
            out.set(CLIENTS.insert(client?)?);
            Ok(())
        })
    })
}

/// Refuses new requests, waits at most `timeout_ms` for the results of accepted messages, closes
/// the connections, which takes up to a second more, and frees the client. The client's producers
/// and consumers are closed too, but their handles must still be freed with their own close
/// functions. Members of consumer groups first store their acknowledgements and leave, unless
/// `timeout_ms` is 0.
/// It waits for members whose closing was deferred with `quorate_defer`.
/// Calls that are waiting in other threads return `QUORATE_E_CLOSED`. `report` may be NULL. Does
/// nothing if `client` is NULL.
/// Call it from any thread, but not from a callback.
///
/// Errors: `QUORATE_E_CLOSED` with `QUORATE_OUTCOME_UNKNOWN`: a message has no receipt, and no call
/// or report has said so; the client is freed all the same. If `report` is not NULL, it says so in
/// place of this error: check its `abandoned`.
/// `QUORATE_E_CLOSED` with another outcome: the client was closed before.
/// `QUORATE_E_WOULD_BLOCK`: called from a callback; the client is still open.
///
/// # Safety
/// `report` is NULL or points to memory for a report.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_close(
    client: *mut quorate_client_t,
    timeout_ms: i32,
    report: *mut quorate_close_report_t,
) -> quorate_status_t {
    call::guard(|caller| {
        if client.is_null() {
            return Ok(QUORATE_OK);
        }
        let wait = Wait::new(timeout_ms)?;
        // SAFETY: guaranteed by the caller.
        let report = unsafe { Out::new(report) };
        caller.refuse_in_callback(&CLIENTS.get(client)?.executor)?;
        let client = CLIENTS.remove(client)?;
        let executor = Arc::clone(&client.executor);
        let closing = async move {
            client.leaving.close();
            client.leaving.wait().await;
            let closed = client.sdk.close_unreported(wait.limit()).await;
            client.closed.cancel();
            Ok::<_, Failure>(closed)
        };
        caller
            .uncancellable()
            .wait_to_end(&executor, closing, move |closed| {
                finish_close(report, closed?)
            })
    })
}

/// Publishes one message and waits for its receipt. For many messages a producer is much faster.
/// `out` may be NULL; otherwise it receives the receipt, or the error's status and outcome.
/// With `timeout_ms` -1, `producer.delivery_timeout_ms` is the limit. Call it from any thread, but
/// not from a callback.
///
/// Errors: those of a delivery. `quorate_last_error_outcome()` says whether the message may have
/// been stored. `QUORATE_E_WAIT_TIMEOUT`: no receipt arrived in time.
///
/// # Safety
/// `topic` is NULL or NUL-terminated. `message` is as for `quorate_producer_send`. `out` is NULL or
/// points to memory for a delivery.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_publish(
    client: *mut quorate_client_t,
    topic: *const c_char,
    message: *const quorate_message_t,
    timeout_ms: i32,
    out: *mut quorate_delivery_t,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    unsafe { publish(client, topic, message, None, timeout_ms, out) }
}

/// As `quorate_publish`, but stores the message only if it gets this offset, that is, if the
/// partition still ends there. This is optimistic concurrency control for several writers of a
/// partition. In a topic with several partitions the message must name its partition.
/// Waits as `quorate_publish` does. Call it from any thread, but not from a callback.
///
/// Errors: those of `quorate_publish`, and `QUORATE_E_PRECONDITION_FAILED` if another message has
/// the offset.
///
/// # Safety
/// As for `quorate_publish`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_publish_at(
    client: *mut quorate_client_t,
    topic: *const c_char,
    message: *const quorate_message_t,
    offset: u64,
    timeout_ms: i32,
    out: *mut quorate_delivery_t,
) -> quorate_status_t {
    // SAFETY: guaranteed by the caller.
    unsafe {
        let condition = MessageCondition::End(offset);
        publish(client, topic, message, Some(condition), timeout_ms, out)
    }
}

/// As `quorate_publish`, but stores the message only if the newest message of its key has this
/// offset; `QUORATE_NO_MESSAGE`: if the key has no message, or is deleted. This is compare-and-set:
/// several writers can change a value without losing updates. The topic must be compacted, see
/// `quorate_get`.
/// Waits as `quorate_publish` does. Call it from any thread, but not from a callback.
///
/// Errors: those of `quorate_publish`, and `QUORATE_E_PRECONDITION_FAILED` if the newest message of
/// the key is another one.
///
/// # Safety
/// As for `quorate_publish`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_publish_after(
    client: *mut quorate_client_t,
    topic: *const c_char,
    message: *const quorate_message_t,
    newest: u64,
    timeout_ms: i32,
    out: *mut quorate_delivery_t,
) -> quorate_status_t {
    let newest = Some(newest).filter(|newest| *newest != QUORATE_NO_MESSAGE);
    let condition = MessageCondition::Newest(newest);
    // SAFETY: guaranteed by the caller.
    unsafe { publish(client, topic, message, Some(condition), timeout_ms, out) }
}

/// What must hold for a message to be stored.
#[derive(Debug, Clone, Copy)]
enum MessageCondition {
    /// It gets this offset.
    End(u64),
    /// The newest message of its key has this offset, or there is none.
    Newest(Option<u64>),
}

/// # Safety
/// As for `quorate_publish`.
unsafe fn publish(
    client: *mut quorate_client_t,
    topic: *const c_char,
    message: *const quorate_message_t,
    condition: Option<MessageCondition>,
    timeout_ms: i32,
    out: *mut quorate_delivery_t,
) -> quorate_status_t {
    call::guard(|caller| {
        let wait = Wait::new(timeout_ms)?.refuse_try()?;
        let client = CLIENTS.get(client)?;
        // SAFETY: guaranteed by the caller.
        let topic = unsafe { boundary::text(topic, "topic") }?;
        // SAFETY: guaranteed by the caller.
        let message = unsafe { message::read(message, |message| Ok(message::owned(message))) }?;
        let mut publishing = client.sdk.publish(topic, message);
        publishing = match condition {
            None => publishing,
            Some(MessageCondition::End(offset)) => publishing.expect_end(offset),
            Some(MessageCondition::Newest(newest)) => publishing.expect_newest(newest),
        };
        // SAFETY: guaranteed by the caller.
        client.publish(caller, publishing, wait, unsafe { Out::new(out) })
    })
}
