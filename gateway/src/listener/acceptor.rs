//! Accepts TCP connections, at most `gateway.connections_max` at a time.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_net::memory::MemoryAccount;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use crate::listener::connection::ConnectionHandler;
use crate::memory::connection::ConnectionAdmission;

/// How long to wait after `accept` failed, for example because no file descriptors are left.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The accept loop. Each connection is served by a task of its own, so that the loop never waits
/// for a client.
pub(crate) struct Acceptor {
    listener: TcpListener,
    handler: Arc<ConnectionHandler>,
    connection_slots: Arc<Semaphore>,
    admission: ConnectionAdmission,
}

impl Acceptor {
    pub(crate) fn new(
        listener: TcpListener,
        handler: ConnectionHandler,
        connections_max: u32,
        account: MemoryAccount,
    ) -> Self {
        let connection_slots = usize::try_from(connections_max).unwrap_or(Semaphore::MAX_PERMITS);
        Self {
            listener,
            handler: Arc::new(handler),
            admission: ConnectionAdmission::new(account),
            connection_slots: Arc::new(Semaphore::new(
                connection_slots.min(Semaphore::MAX_PERMITS),
            )),
        }
    }

    pub(crate) async fn run(self) {
        let stop = self.handler.stop.clone();
        loop {
            let accepted = tokio::select! {
                accepted = self.listener.accept() => accepted,
                () = stop.cancelled() => return,
            };
            self.handle(accepted).await;
        }
    }

    async fn handle(&self, accepted: io::Result<(TcpStream, SocketAddr)>) {
        let (stream, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection; will retry");
                tokio::time::sleep(RETRY_DELAY).await;
                return;
            }
        };
        // Dropping the stream closes the connection, so the client notices at once.
        let Ok(slot) = Arc::clone(&self.connection_slots).try_acquire_owned() else {
            tracing::warn!(%address, "connection refused: gateway.connections_max reached");
            return;
        };
        // The broker raises an alarm for this.
        let Some(counted) = self.handler.host.admit_socket() else {
            tracing::debug!(%address, "connection refused: too many open files");
            return;
        };
        let Some(memory) = self.admission.admit() else {
            tracing::warn!(%address, "connection refused: no memory left for connections");
            return;
        };
        let handler = Arc::clone(&self.handler);
        self.handler
            .tasks
            .start_transient("HTTP connection", async move {
                handler.serve(stream, address, counted, memory).await;
                drop(slot);
            });
    }
}
