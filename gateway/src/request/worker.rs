//! The address and the name by which operators find the process that has a job.

use std::net::SocketAddr;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use quorate_protocol::{RemoteWorker, Text};

use crate::listener::ConnectionInfo;
use crate::problem::Problem;

/// The address from which a request has come.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CallerAddress(SocketAddr);

impl CallerAddress {
    /// The worker at this address.
    pub(crate) fn worker(self, name: Option<&str>) -> Result<RemoteWorker, Problem> {
        let name = Text::try_from(name.unwrap_or_default());
        Ok(RemoteWorker {
            name: name.map_err(|_| Problem::invalid("`name` may have at most 128 bytes"))?,
            address: Text::clipped(&self.0.to_string()),
        })
    }
}

impl<S: Sync> FromRequestParts<S> for CallerAddress {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let connection = parts.extensions.get::<ConnectionInfo>();
        let connection =
            connection.ok_or_else(|| Problem::internal("a request has no connection"))?;
        Ok(Self(SocketAddr::new(connection.address, connection.port)))
    }
}
