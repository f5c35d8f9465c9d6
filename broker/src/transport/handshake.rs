//! Completes the handshakes of admitted connection attempts, and authenticates the other side.

use std::net::SocketAddr;
use std::sync::Arc;

use quinn::{Connecting, ConnectionError, Incoming, ServerConfig};
use quorate_net::Purpose;
use quorate_net::connecting::while_receiving;

use crate::clock::Clock;
use crate::transport::admission::ConnectionLimiter;
use crate::transport::broker_tls::BrokerTls;
use crate::transport::connection_lost::{close_reason, to_varint};
use crate::transport::handshake_error::HandshakeError;
use crate::transport::metrics::PlaneMetrics;
use crate::transport::plane::Plane;
use crate::transport::refusal_log::RefusalLog;
use crate::transport::settings::Timings;
use crate::transport::shared_connection::AuthenticatedConnection;
use crate::transport::tls::certificate_chain;

/// Completes the handshakes of one plane.
#[derive(Debug)]
pub(crate) struct Handshaker {
    pub(crate) plane: Plane,
    pub(crate) tls: Arc<BrokerTls>,
    pub(crate) connections: ConnectionLimiter,
    pub(crate) timings: Timings,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) refusals: RefusalLog,
    pub(crate) metrics: Arc<PlaneMetrics>,
}

impl Handshaker {
    /// Completes a handshake and authenticates the other side. A refused connection is closed with
    /// a text that says why.
    pub(crate) async fn complete(
        &self,
        incoming: Incoming,
        config: Arc<ServerConfig>,
    ) -> Result<AuthenticatedConnection, HandshakeError> {
        let quinn = self.establish(incoming.accept_with(config)?).await?;
        match self.authenticate(quinn.clone()) {
            Ok(authenticated) => {
                self.metrics.handle_accepted();
                Ok(authenticated)
            }
            Err(error) => {
                if let Some((code, text)) = error.close_message(self.plane) {
                    quinn.close(to_varint(code), close_reason(&text));
                }
                Err(error)
            }
        }
    }

    /// Waits until TLS is complete, for as long as the other side sends.
    async fn establish(&self, connecting: Connecting) -> Result<quinn::Connection, HandshakeError> {
        // The early handle only counts datagrams. No stream is used before the handshake's end.
        let Ok((quinn, ended)) = connecting.into_0rtt() else {
            unreachable!("the accepting side always gets an early handle");
        };
        let ended = while_receiving(&quinn, self.timings.handshake, ended).await;
        ended.ok_or(HandshakeError::Timeout)?;

        match quinn.close_reason() {
            // An application closes only after its handshake.
            None | Some(ConnectionError::ApplicationClosed(_)) => Ok(quinn),
            Some(error) => Err(error.into()),
        }
    }

    /// Counts and logs a handshake that did not lead to a connection.
    pub(crate) fn handle_refusal(&self, remote: SocketAddr, error: &HandshakeError) {
        self.metrics.handle_refusal(error);
        let now = self.clock.monotonic();
        self.refusals.log(now, self.plane, remote, error);
    }

    fn authenticate(
        &self,
        quinn: quinn::Connection,
    ) -> Result<AuthenticatedConnection, HandshakeError> {
        let chain = certificate_chain(&quinn).unwrap_or_default();
        let trusted = self.tls.check_chain(&chain, self.plane, Purpose::Client)?;
        let (verdict, principal) = (trusted.verdict(), trusted.principal);
        if !self.plane.admits(&principal) {
            return Err(HandshakeError::Role(principal, self.plane));
        }
        let address = quinn.remote_address().ip();
        let slot = self.connections.acquire(principal.key(), address)?;
        Ok(AuthenticatedConnection {
            quinn,
            principal,
            certificate: trusted.certificate,
            origin: trusted.origin.map(Box::new),
            verdict,
            slot: Some(slot),
            open: Arc::clone(self.tls.open_connections(self.plane)),
            metrics: self.metrics.connection_opens(),
        })
    }
}
