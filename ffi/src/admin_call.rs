//! What every administrative function of C does: checks its client and timeout, then waits for one
//! request.

use std::sync::Arc;

use quorate::{Admin, ErrorCode};

use crate::abi::{quorate_client_t, quorate_status_t};
use crate::boundary::Wait;
use crate::call::Caller;
use crate::client::{CLIENTS, Client};
use crate::failure::Failure;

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
