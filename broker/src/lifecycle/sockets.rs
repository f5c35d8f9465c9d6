//! Binds the sockets of the listeners.

use std::net::SocketAddr;

use crate::environment::Environment;
use crate::lifecycle::error::StartError;
use crate::transport::Socket;

/// The configuration keys of the listeners' addresses.
pub(super) const CLIENTS: &str = "listeners.client";
pub(super) const PEERS: &str = "listeners.peer";

/// An open socket, before a listener uses it.
pub(super) struct BoundSocket {
    pub(super) socket: Socket,
    pub(super) address: SocketAddr,
}

/// `listener`: the configuration key of the address, for errors.
pub(super) fn bind(
    listener: &'static str,
    address: SocketAddr,
    environment: &Environment,
) -> Result<BoundSocket, StartError> {
    let failed = |source| StartError::Socket {
        listener,
        address,
        source,
    };
    let socket = (environment.sockets)(address).map_err(failed)?;
    let address = socket.local_addr().map_err(failed)?;
    Ok(BoundSocket { socket, address })
}
