//! Health checks: whether a client is connected, and whether a broker answers.

use quorate::State;

use crate::abi::{
    QUORATE_STATE_CONNECTED, QUORATE_STATE_RECONNECTING, QUORATE_STATE_REFUSED, quorate_client_t,
    quorate_status_t,
};
use crate::admin_call::AdminCall;
use crate::client::CLIENTS;
use crate::failure::Failure;
use crate::{boundary, call};

/// Sends a request that needs no permission to any broker. `QUORATE_OK` says that one has answered,
/// not that every partition has a leader. Waits for the answer. `client.request_timeout_ms` limits
/// each request, also with a longer `timeout_ms`. Call it from any thread, but not from a callback.
///
/// Errors: `QUORATE_E_WAIT_TIMEOUT`, `QUORATE_E_TIMEOUT`: no broker has answered.
/// `QUORATE_E_CLOSED`, or the reason why the brokers refuse the client.
#[unsafe(no_mangle)]
pub extern "C" fn quorate_ping(client: *mut quorate_client_t, timeout_ms: i32) -> quorate_status_t {
    call::guard(|caller| {
        let call = AdminCall::new(caller, client, timeout_ms)?;
        let sdk = call.client.sdk.clone();
        call.run(async move { sdk.ping().await }, Ok)
    })
}

/// Returns in `*state` the `QUORATE_STATE_...` of the client's connections. It can take some
/// seconds to show that a broker is gone; `quorate_ping` asks one. Does not block. Call it from any
/// thread.
///
/// Errors, with `*state` 0: `QUORATE_E_CLOSED`.
///
/// # Safety
/// `state` is NULL or points to memory for a number.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn quorate_client_state(
    client: *mut quorate_client_t,
    state: *mut i32,
) -> quorate_status_t {
    boundary::guard_status(|| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(state, "state") }?;
        out.set(match CLIENTS.get(client)?.sdk.state() {
            State::Connected => QUORATE_STATE_CONNECTED,
            State::Refused => QUORATE_STATE_REFUSED,
            State::Closed => return Err(Failure::closed("client")),
            _ => QUORATE_STATE_RECONNECTING,
        });
        Ok(())
    })
}
