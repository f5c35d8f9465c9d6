//! Request-reply: requests are published to one topic, and replies arrive on another.

use std::ffi::c_char;
use std::sync::Arc;

use quorate::ErrorCode;
use tokio_util::sync::CancellationToken;

use crate::abi::{
    quorate_batch_t, quorate_client_t, quorate_delivery_t, quorate_message_t, quorate_requester_t,
    quorate_status_t,
};
use crate::batch::{BATCHES, Batch};
use crate::boundary::{Out, Wait};
use crate::client::{CLIENTS, Client};
use crate::failure::Failure;
use crate::handle::{Kind, Table};
use crate::{boundary, call, message};

static REQUESTERS: Table<quorate_requester_t, OpenedRequester> = Table::new(Kind::Requester);

/// Fields are dropped in order, so the client's thread ends last.
struct OpenedRequester {
    sdk: quorate::Requester,
    /// Cancelled when the requester or its client is closed.
    closed: CancellationToken,
    client: Arc<Client>,
}

/// Opens a requester, which receives the replies to its requests through `reply_topic`. It reads
/// all replies in that topic, so give each application that gets many replies its own topic. Free
/// it with `quorate_requester_close`. Waits for the brokers, at most `client.request_timeout_ms`.
/// Call it from any thread, but not from a callback.
///
/// Errors, with `*out` NULL: those of `quorate_subscribe`.
///
/// # Safety
/// `reply_topic` is NULL or NUL-terminated. `out` is NULL or points to memory for a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_requester_open(
    client: *mut quorate_client_t,
    reply_topic: *const c_char,
    out: *mut *mut quorate_requester_t,
) -> quorate_status_t {
    call::guard(|caller| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(out, "out") }?;
        let client = CLIENTS.get(client)?;
        // SAFETY: guaranteed by the caller.
        let topic = unsafe { boundary::text(reply_topic, "reply_topic") }?;
        let opening = client.sdk.requester(topic).into_future();
        let owner = Arc::clone(&client);
        let finish = move |sdk: Result<_, Failure>| {
            out.set(REQUESTERS.insert(OpenedRequester {
                sdk: sdk?,
                closed: owner.closed.child_token(),
                client: owner,
            })?);
            Ok(())
        };
        caller.wait(
            &client.executor,
            Wait::Forever,
            &client.closed,
            opening,
            finish,
        )
    })
}

/// Publishes a request to `topic` and returns its reply as a batch of one record. Free the batch
/// with `quorate_batch_free`. The request expires with the time limit, unless the message has
/// an expiry of its own. Waits for the reply. The time limit is `timeout_ms`, or with -1
/// `client.request_timeout_ms`. Call it from any thread, but not from a callback.
///
/// Errors, with `*out` NULL: those of `quorate_publish`. `QUORATE_E_WAIT_TIMEOUT`, or
/// `QUORATE_E_TIMEOUT` with `timeout_ms` -1: no reply has arrived; the request may have been
/// handled.
///
/// # Safety
/// `topic` is NULL or NUL-terminated. `message` is as for `quorate_producer_send`. `out` is NULL or
/// points to memory for a handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_request(
    requester: *mut quorate_requester_t,
    topic: *const c_char,
    message: *const quorate_message_t,
    timeout_ms: i32,
    out: *mut *mut quorate_batch_t,
) -> quorate_status_t {
    call::guard(|caller| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(out, "out") }?;
        let wait = Wait::new(timeout_ms)?.refuse_try()?;
        let requester = REQUESTERS.get(requester)?;
        // SAFETY: guaranteed by the caller.
        let topic = unsafe { boundary::text(topic, "topic") }?;
        // SAFETY: guaranteed by the caller.
        let message = unsafe { message::read(message, |message| Ok(message::owned(message))) }?;
        let mut asking = requester.sdk.request(topic, message);
        if let Wait::For(limit) = wait {
            asking = asking.timeout(limit);
        }
        let explain = move |failure: Failure| match failure.code() {
            ErrorCode::TIMEOUT if wait != Wait::Forever => {
                failure.with_code(ErrorCode::WAIT_TIMEOUT)
            }
            ErrorCode::CLOSED => failure.with_unknown_outcome("the request may be handled"),
            _ => failure,
        };
        let (executor, closed) = (&requester.client.executor, &requester.closed);
        caller.wait(
            executor,
            Wait::Forever,
            closed,
            asking.into_future(),
            move |reply| {
                out.set(BATCHES.insert(Batch::new(vec![reply.map_err(explain)?]))?);
                Ok(())
            },
        )
    })
}

/// Publishes the reply to the request at `index` of a batch, to the topic that the request names in
/// its header "quorate-reply-to". If requests come from applications with fewer rights than this
/// one, check that header first. `out` is as for `quorate_publish`.
/// Waits as `quorate_publish` does. Call it from any thread, but not from a callback.
///
/// Errors: those of `quorate_publish`. `QUORATE_E_INVALID_ARGUMENT`: there is no such record, or it
/// is not a request.
///
/// # Safety
/// As for `quorate_publish`.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_reply(
    client: *mut quorate_client_t,
    batch: *const quorate_batch_t,
    index: usize,
    message: *const quorate_message_t,
    timeout_ms: i32,
    out: *mut quorate_delivery_t,
) -> quorate_status_t {
    call::guard(|caller| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { Out::new(out) };
        let wait = Wait::new(timeout_ms)?.refuse_try()?;
        let client = CLIENTS.get(client)?;
        // SAFETY: guaranteed by the caller.
        let message = unsafe { message::read(message, |message| Ok(message::owned(message))) }?;
        let reply = client
            .sdk
            .reply(&BATCHES.get(batch)?.record(index)?, message)?;
        client.publish(caller, reply, wait, out)
    })
}

/// Closes a requester and frees it. Requests that are waiting return `QUORATE_E_CLOSED`. Does
/// nothing if `requester` is NULL.
/// Does not block. Call it from any thread.
///
/// Errors: `QUORATE_E_CLOSED`: the requester was closed before.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_requester_close(requester: *mut quorate_requester_t) -> quorate_status_t {
    boundary::guard_status(|| {
        if !requester.is_null() {
            REQUESTERS.remove(requester)?.closed.cancel();
        }
        Ok(())
    })
}
