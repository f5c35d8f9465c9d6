//! One program that uses the gateways: it stays with a gateway until an attempt fails, and then
//! repeats the call at the next one.

use std::convert::Infallible;
use std::time::Duration;

use serde::de::DeserializeOwned;

use crate::tools::torture::call_log::ClientCalls;
use crate::tools::torture::http::error::{AttemptError, fields, in_time};
use crate::tools::torture::http::events::EventReader;
use crate::tools::torture::http::gateways::{GatewayConnection, GatewayRequest, Gateways};
use crate::tools::torture::http::socket::GatewaySocket;

/// The time for a call with its retries, as in the Node package.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Short, so that the measured waits are those that the cluster causes.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct GatewayClient {
    pub(crate) gateways: Gateways,
    pub(crate) calls: ClientCalls,
    /// Chooses the gateway.
    turn: usize,
    idle: Option<GatewayConnection>,
}

impl GatewayClient {
    /// Clients with consecutive numbers begin at different gateways.
    pub(crate) fn new(gateways: &Gateways, calls: ClientCalls, number: usize) -> Self {
        Self {
            gateways: gateways.clone(),
            calls,
            turn: number,
            idle: None,
        }
    }

    /// Changes to the next gateway after a failed attempt of a call that `began` then. Returns
    /// whether to repeat it; if not, the call is recorded as failed.
    pub(crate) async fn recover(
        &mut self,
        what: &str,
        began: Duration,
        error: AttemptError,
    ) -> bool {
        let broker = self.turn % self.gateways.addresses.len() + 1;
        let text = format!("{what} at broker-{broker}: {}", error.text);
        tracing::debug!(client = self.calls.kind, text, "an attempt has failed");
        self.turn += 1;
        self.idle = None;

        let has_time = self.calls.now() < began + CALL_TIMEOUT;
        match (error.may_retry(), has_time) {
            (true, true) => self.calls.note_retry(),
            (true, false) => self.calls.note_timeout(text),
            (false, _) => self.calls.note_refusal(text),
        }

        tokio::time::sleep(RETRY_PAUSE).await;
        error.may_retry() && has_time
    }

    /// The response to a request; `None` if the call has failed.
    pub(crate) async fn call<T: DeserializeOwned>(
        &mut self,
        request: &GatewayRequest,
    ) -> Option<T> {
        let began = self.calls.now();
        loop {
            let error = match self.attempt(request).await {
                Ok(answer) => return Some(answer),
                Err(error) => error,
            };
            if !self.recover(&request.path, began, error).await {
                return None;
            }
        }
    }

    /// Sends a request to the present gateway only.
    pub(crate) async fn attempt<T: DeserializeOwned>(
        &mut self,
        request: &GatewayRequest,
    ) -> Result<T, AttemptError> {
        in_time(async {
            let mut connection = match self.idle.take() {
                Some(connection) => connection,
                None => self.gateways.connect(self.turn).await?,
            };
            let answer = connection.json(request).await?;

            self.idle = Some(connection);
            fields(&answer)
        })
        .await
    }

    /// Opens an event stream at the present gateway.
    pub(crate) async fn open_events(
        &self,
        request: GatewayRequest,
    ) -> Result<EventReader, AttemptError> {
        let request = request.header("accept", "text/event-stream");
        in_time(async {
            EventReader::open(self.gateways.connect(self.turn).await?, &request).await
        })
        .await
    }

    /// Opens a WebSocket at the present gateway.
    pub(crate) async fn open_socket(&self) -> Result<GatewaySocket, AttemptError> {
        in_time(async { GatewaySocket::open(self.gateways.connect(self.turn).await?).await }).await
    }

    /// Runs a stream at one gateway after the other, for ever. The attempts between two that make
    /// progress count as one call.
    pub(crate) async fn keep_streaming(mut self, mut stream: impl ResumedStream) {
        let mut began = self.calls.now();
        loop {
            let mut has_progressed = false;
            let Err(error) = stream.run(&mut self, &mut has_progressed).await;

            if has_progressed {
                began = self.calls.now();
            }
            if !self.recover(stream.name(), began, error).await {
                began = self.calls.now();
            }
        }
    }
}

/// A stream that continues at another gateway after an error.
pub(crate) trait ResumedStream {
    /// What a failure says about the call.
    fn name(&self) -> &'static str;

    /// Uses the present gateway until an error.
    fn run(
        &mut self,
        client: &mut GatewayClient,
        has_progressed: &mut bool,
    ) -> impl Future<Output = Result<Infallible, AttemptError>> + Send;
}
