//! An authenticated client connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quinn::VarInt;
use quorate_net::connecting::while_receiving;
use quorate_protocol::{ErrorCode, Limits};

use crate::audit::CredentialOrigin;
use crate::auth::{Credential, Principal};
use crate::clock::Clock;
use crate::transport::admission::{STREAMS_PER_SECOND, StreamAdmission, StreamRate};
use crate::transport::connection_lost::ConnectionLost;
use crate::transport::quic::client_window;
use crate::transport::receiver::FrameReceiver;
use crate::transport::sender::FrameSender;
use crate::transport::settings::Timings;
use crate::transport::shared_connection::{
    AuthenticatedConnection, ConnectionStats, SharedConnection,
};
use crate::transport::tls::{certificate_chain, public_key};

/// A client whose certificate was verified and names a principal that may connect.
///
/// The connection closes with code 0 once it and all of its streams are dropped.
#[derive(Debug)]
pub struct Connection {
    shared: Arc<SharedConnection>,
    principal: Principal,
    not_before: Duration,
    not_after: Duration,
    /// When the certificate was issued, since the Unix epoch.
    issued: Duration,
    serial: Box<str>,
    origin: Option<Box<CredentialOrigin>>,
    batch_bytes_max: u32,
    stream_rate: Mutex<StreamRate>,
    /// The streams that the client may open, and the window of the connection.
    window: Mutex<(u32, VarInt)>,
}

impl Connection {
    pub(crate) fn new(
        mut authenticated: AuthenticatedConnection,
        clock: Arc<dyn Clock>,
        timings: Timings,
        batch_bytes_max: u32,
    ) -> Self {
        let stream_rate = StreamRate::new(clock.monotonic());
        let principal = authenticated.principal.clone();
        let origin = authenticated.origin.take();
        let certificate = &authenticated.certificate;
        let not_before = certificate.not_before();
        let not_after = certificate.not_after();
        let issued = certificate.issued();
        let serial = certificate.serial().into();
        Self {
            shared: SharedConnection::new(authenticated, clock, timings),
            principal,
            not_before,
            not_after,
            issued,
            serial,
            origin,
            batch_bytes_max,
            stream_rate: Mutex::new(stream_rate),
            window: Mutex::default(),
        }
    }

    /// Awaits a step of the greeting. `None`: the client was silent for this long, or is too slow.
    pub(crate) async fn while_receiving<T>(
        &self,
        silence: Duration,
        step: impl Future<Output = T>,
    ) -> Option<T> {
        // Boxed, so that its size does not count for the whole life of a session.
        Box::pin(while_receiving(&self.shared.quinn, silence, step)).await
    }

    /// The principal in the client's certificate.
    #[must_use]
    pub const fn principal(&self) -> &Principal {
        &self.principal
    }

    /// The certificate as the audit log names it; `None` without identity rules.
    pub(crate) fn origin(&self) -> Option<&CredentialOrigin> {
        self.origin.as_deref()
    }

    /// What revocations are compared with.
    #[must_use]
    pub fn credential(&self) -> Credential<'_> {
        Credential {
            principal: &self.principal,
            issued: Some(self.issued),
            serial: &self.serial,
        }
    }

    /// The client's certificate, as DER.
    #[must_use]
    pub fn certificate(&self) -> Vec<u8> {
        let chain = certificate_chain(&self.shared.quinn).unwrap_or_default();
        chain.first().map(|leaf| leaf.to_vec()).unwrap_or_default()
    }

    /// The public key in the client's certificate.
    pub(crate) fn public_key(&self) -> Option<Vec<u8>> {
        public_key(&certificate_chain(&self.shared.quinn)?)
    }

    /// The last Unix time at which the client's certificate and all CAs above it are valid.
    pub(crate) fn trusted_until(&self) -> Duration {
        self.shared.verdict.lock().until
    }

    /// The client's current address; it may change during the connection.
    #[must_use]
    pub fn remote(&self) -> SocketAddr {
        // A listener on `[::]` reports IPv4 clients with mapped addresses.
        let address = self.shared.quinn.remote_address();
        SocketAddr::new(address.ip().to_canonical(), address.port())
    }

    /// The last moment the client's certificate is valid, since the Unix epoch.
    #[must_use]
    pub const fn certificate_not_after(&self) -> Duration {
        self.not_after
    }

    /// How long the client's certificate is valid in all.
    pub(crate) const fn certificate_lifetime(&self) -> Duration {
        self.not_after.saturating_sub(self.not_before)
    }

    /// The next stream the client opens. Cancel-safe.
    ///
    /// A client that opens streams too fast is delayed. On the first stream, frames are held to the
    /// limits before HelloAck until [`FrameReceiver::set_limits`] raises them.
    ///
    /// # Errors
    /// The connection is lost, or was closed here because the client kept opening streams too fast.
    pub async fn accept_stream(&self) -> Result<(FrameSender, FrameReceiver), ConnectionLost> {
        self.await_stream_rate().await?;
        let (send, receive) = self.shared.quinn.accept_bi().await?;
        self.stream_rate
            .lock()
            .handle_stream(self.shared.clock.monotonic());
        if let Some(slot) = &self.shared.slot {
            slot.set_address(self.remote().ip());
        }
        let limits = Limits {
            batch_bytes_max: self.batch_bytes_max,
            established: receive.id().index() > 0,
        };
        Ok((
            FrameSender::new(send, self.shared.clone()),
            FrameReceiver::new(receive, self.shared.clone(), limits),
        ))
    }

    /// Stops counting a stream for the rate of new streams, because its only request was answered.
    pub(crate) fn handle_answered_stream(&self) {
        self.stream_rate.lock().handle_answer();
    }

    /// Waits until the client may open another stream.
    async fn await_stream_rate(&self) -> Result<(), ConnectionLost> {
        loop {
            let now = self.shared.clock.monotonic();
            let admission = self
                .stream_rate
                .lock()
                .check(now, self.shared.timings.stream_pressure);
            match admission {
                StreamAdmission::Accept => return Ok(()),
                StreamAdmission::Wait(wait) => tokio::time::sleep(wait).await,
                StreamAdmission::Disconnect => {
                    let text = format!(
                        "streams are opened too fast: more than {STREAMS_PER_SECOND} per second"
                    );
                    self.shared.close(ErrorCode::STREAM_RATE, &text);
                    return Err(ConnectionLost::ClosedHere);
                }
            }
        }
    }

    /// Lets the client have `streams` streams open at a time, with the connection window they need.
    /// Called once, with HelloAck.
    pub fn raise_limits(&self, streams: u32) {
        self.window.lock().0 = streams;
        self.allow_producers(0, 0);
        self.shared
            .quinn
            .set_max_concurrent_bi_streams(VarInt::from_u32(streams));
    }

    /// Widens the connection window for `producers` streams of batches, on which `bytes` may wait
    /// unread in all. COPY streams need that; PRODUCE streams are always read.
    pub fn allow_producers(&self, producers: u64, bytes: u64) {
        let (streams, window) = &mut *self.window.lock();
        let needed = client_window(*streams, producers, bytes);
        // It never shrinks: quinn grants each increase at once, also after a decrease that has not
        // taken effect.
        if needed > *window {
            *window = needed;
            self.shared.quinn.set_receive_window(needed);
        }
    }

    /// Closes the connection and all its streams. `text` becomes part of the client's error
    /// message.
    pub fn close(&self, code: ErrorCode, text: &str) {
        self.shared.close(code, text);
    }

    /// Waits until the connection is lost or closed. Cancel-safe.
    pub async fn closed(&self) -> ConnectionLost {
        self.shared.quinn.closed().await.into()
    }

    /// The connection's statistics. Adds the packets lost since the last call to the broker's
    /// metrics.
    pub fn stats(&self) -> ConnectionStats {
        self.shared.record_stats()
    }
}
