//! What every administrative function of C does: checks its client and timeout, then waits for one
//! request.

use std::sync::Arc;

use quorate::{Admin, ErrorCode};

use crate::abi::quorate_client_t;
use crate::boundary::Wait;
use crate::client::{CLIENTS, Client};
use crate::failure::Failure;

/// One call from C. Fields are dropped in order, so the client's thread ends last.
pub(crate) struct AdminCall {
    pub(crate) admin: Admin,
    client: Arc<Client>,
    wait: Wait,
}

impl AdminCall {
    pub(crate) fn new(client: *const quorate_client_t, timeout_ms: i32) -> Result<Self, Failure> {
        let wait = Wait::new(timeout_ms)?.refuse_try()?;
        let client = CLIENTS.get(client)?;
        Ok(Self {
            admin: client.sdk.admin(),
            client,
            wait,
        })
    }

    /// Waits for a request that changes nothing.
    pub(crate) fn query<T>(
        &self,
        request: impl IntoFuture<Output = quorate::Result<T>>,
    ) -> Result<T, Failure> {
        let client = &self.client;
        client
            .executor
            .wait(self.wait, &client.closed, request.into_future())
    }

    /// Waits for a request that changes the cluster. If the wait ends first, the request may still
    /// take effect: the outcome is unknown, and `hint` tells the program how to find out.
    pub(crate) fn change<T>(
        &self,
        request: impl IntoFuture<Output = quorate::Result<T>>,
        hint: &str,
    ) -> Result<T, Failure> {
        self.query(request).map_err(|failure| match failure.code() {
            ErrorCode::WAIT_TIMEOUT | ErrorCode::CLOSED => failure.with_unknown_outcome(hint),
            _ => failure,
        })
    }
}
