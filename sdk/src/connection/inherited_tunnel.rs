//! A tunnel from a weaker source than `client.servers` may lead to another cluster. It is used only
//! if a broker behind it advertises one of those servers.

use std::sync::atomic::{AtomicBool, Ordering};

use quorate_protocol::{ErrorCode, HelloAck};

use crate::config::ClientOptions;
use crate::error::{Error, Result};

#[derive(Debug)]
pub(super) struct InheritedTunnel {
    address: String,
    servers: Vec<String>,
    tcp_only: bool,
    /// From then on, the id of the cluster decides, because its brokers may be replaced.
    is_verified: AtomicBool,
}

impl InheritedTunnel {
    pub(super) fn of(options: &ClientOptions) -> Option<Self> {
        let address = options.tunnel.clone().filter(|_| options.inherits_tunnel)?;
        Some(Self {
            address,
            servers: options.servers.clone(),
            tcp_only: options.tcp_only,
            is_verified: AtomicBool::new(false),
        })
    }

    /// Checks the answer of a broker behind the tunnel.
    pub(super) fn check(&self, ack: &HelloAck) -> Result<()> {
        let is_named = |address: &str| {
            let mut servers = self.servers.iter();
            servers.any(|server| server.eq_ignore_ascii_case(address))
        };
        if ack
            .brokers
            .iter()
            .any(|broker| is_named(broker.client_address.as_str()))
        {
            self.is_verified.store(true, Ordering::Relaxed);
        }
        if self.is_verified.load(Ordering::Relaxed) {
            return Ok(());
        }
        let message = format!(
            "no broker behind it advertises {}",
            self.servers.join(" or ")
        );
        Err(Error::new(ErrorCode::CONNECT, message))
    }

    /// Says why the tunnel is not used.
    pub(super) fn explain(&self, error: Error) -> Error {
        if self.is_verified.load(Ordering::Relaxed) {
            return error;
        }
        // A refusal by another cluster must not end the attempt over UDP.
        let code = if self.tcp_only {
            error.code()
        } else {
            ErrorCode::CONNECT
        };
        let address = &self.address;
        let message =
            format!("the tunnel {address} is not used for the overriding servers: {error}");
        Error::new(code, message).with_help(
            "set client.tunnel where client.servers is set: to a gateway of those servers, or to an \
             empty value for UDP",
        )
    }
}
