//! What every administrative function of C does: checks its arguments, then waits for one request.

use std::ffi::c_char;
use std::sync::Arc;

use quorate::ErrorCode;
use quorate::admin::Admin;

use crate::abi::{quorate_client_t, quorate_status_t};
use crate::boundary::{Out, Wait};
use crate::call::Caller;
use crate::client::{CLIENTS, Client};
use crate::failure::Failure;
use crate::{boundary, call};

/// Runs a function that only reads. Checks `json`, the timeout and the client, in this order.
///
/// # Safety
/// `json` is NULL or points to memory for a string.
pub(crate) unsafe fn query(
    client: *const quorate_client_t,
    timeout_ms: i32,
    json: *mut *mut c_char,
    body: impl FnOnce(AdminCall, Out<'static, *mut c_char>) -> Result<quorate_status_t, Failure>,
) -> quorate_status_t {
    call::guard(|caller| {
        // SAFETY: guaranteed by the caller.
        let out = unsafe { boundary::out(json, "json") }?;
        body(AdminCall::new(caller, client, timeout_ms)?, out)
    })
}

/// The unchecked arguments of a function that names a topic or a group, and has an output.
pub(crate) struct NamedArguments<T> {
    client: *const quorate_client_t,
    name: *const c_char,
    /// What errors call `name`.
    what: &'static str,
    timeout_ms: i32,
    output: *mut T,
}

impl<T: Default + 'static> NamedArguments<T> {
    /// # Safety
    /// `name` is NULL or NUL-terminated, `output` is NULL or points to memory for a `T`, and the
    /// result is used within the call from C.
    pub(crate) unsafe fn new(
        client: *const quorate_client_t,
        name: *const c_char,
        what: &'static str,
        timeout_ms: i32,
        output: *mut T,
    ) -> Self {
        Self {
            client,
            name,
            what,
            timeout_ms,
            output,
        }
    }

    /// Runs a function whose output may be NULL. Clears the output, and checks the timeout, the
    /// client and the name, in this order.
    pub(crate) fn change(
        self,
        body: impl FnOnce(AdminCall, &str, Option<Out<'static, T>>) -> Result<quorate_status_t, Failure>,
    ) -> quorate_status_t {
        call::guard(|caller| {
            // SAFETY: guaranteed by the caller of `new`.
            let out = unsafe { boundary::optional_out(self.output) };
            let call = AdminCall::new(caller, self.client, self.timeout_ms)?;
            body(call, self.name()?, out)
        })
    }

    fn name(&self) -> Result<&str, Failure> {
        // SAFETY: guaranteed by the caller of `new`.
        unsafe { boundary::text(self.name, self.what) }
    }
}

impl NamedArguments<*mut c_char> {
    /// Like [`query`], and checks the name last.
    pub(crate) fn query(
        self,
        body: impl FnOnce(
            AdminCall,
            &str,
            Out<'static, *mut c_char>,
        ) -> Result<quorate_status_t, Failure>,
    ) -> quorate_status_t {
        let named = |call, out| body(call, self.name()?, out);
        // SAFETY: guaranteed by the caller of `new`.
        unsafe { query(self.client, self.timeout_ms, self.output, named) }
    }
}

/// A partition as an argument. -1 means all partitions.
pub(crate) fn optional_partition(partition: i64) -> Result<Option<u32>, Failure> {
    if partition == -1 {
        return Ok(None);
    }
    u32::try_from(partition)
        .map(Some)
        .map_err(|_| Failure::invalid("there is no such partition"))
}

/// One call from C.
pub(crate) struct AdminCall {
    pub(crate) client: Arc<Client>,
    caller: Caller,
    wait: Wait,
    /// None if the request changes nothing.
    hint: Option<String>,
}

impl AdminCall {
    pub(crate) fn new(
        caller: Caller,
        client: *const quorate_client_t,
        timeout_ms: i32,
    ) -> Result<Self, Failure> {
        Ok(Self {
            wait: Wait::new(timeout_ms)?.refuse_try()?,
            client: CLIENTS.get(client)?,
            caller,
            hint: None,
        })
    }

    pub(crate) fn admin(&self) -> Admin {
        self.client.sdk.admin()
    }

    /// The request changes the cluster. If the wait ends first, the request may still take effect:
    /// the outcome is unknown, and `hint` tells the program how to find out.
    pub(crate) fn changing(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Waits for a request, and passes its result to `finish`.
    pub(crate) fn run<T: Send + 'static>(
        self,
        request: impl IntoFuture<Output = quorate::Result<T>, IntoFuture: Send + 'static>,
        finish: impl FnOnce(T) -> Result<(), Failure> + Send + 'static,
    ) -> Result<quorate_status_t, Failure> {
        let Self {
            client,
            caller,
            wait,
            hint,
        } = self;
        let explain = move |failure: Failure| match (failure.code(), hint) {
            (ErrorCode::WAIT_TIMEOUT | ErrorCode::CLOSED, Some(hint)) => {
                failure.with_unknown_outcome(&hint)
            }
            _ => failure,
        };
        let request = request.into_future();
        caller.wait(&client.executor, wait, &client.closed, request, |result| {
            finish(result.map_err(explain)?)
        })
    }
}
