//! Reads a response of server-sent events.

use std::io::BufRead;

use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::body::{Buf, Bytes, Incoming};
use serde_json::Value;

use crate::tools::torture::http::error::{AttemptError, parse_json};
use crate::tools::torture::http::gateways::{GatewayConnection, GatewayRequest};

/// Far above the largest record of the test.
const LINE_BYTES_MAX: usize = 16 << 20;

/// An event that has a record.
#[derive(Debug)]
pub(crate) struct RecordEvent {
    pub(super) id: Option<String>,
    pub(crate) data: Value,
}

#[derive(Debug)]
pub(crate) struct EventReader {
    _connection: GatewayConnection,
    body: Incoming,
    unread: Bytes,
}

impl EventReader {
    pub(super) async fn open(
        mut connection: GatewayConnection,
        request: &GatewayRequest,
    ) -> Result<Self, AttemptError> {
        let response = connection.send(request, StatusCode::OK).await?;
        Ok(Self {
            _connection: connection,
            body: response.into_body(),
            unread: Bytes::new(),
        })
    }

    /// Waits for the next record. The end of the stream is an error. Not cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<RecordEvent, AttemptError> {
        loop {
            let mut id = None;
            let mut name = None;
            let mut data = None;
            loop {
                let line = self.read_line().await?;
                match line.split_once(": ") {
                    Some(("id", text)) => id = Some(text.to_owned()),
                    Some(("event", text)) => name = Some(text.to_owned()),
                    Some(("data", text)) => data = Some(parse_json(text.as_bytes())?),
                    _ if line.is_empty() => break,
                    _ => {}
                }
            }

            match (name.as_deref(), data) {
                (None, Some(data)) => return Ok(RecordEvent { id, data }),
                (Some("failed" | "error"), Some(data)) => {
                    return Err(AttemptError::reported(&data));
                }
                // The checker finds the records of a gap to be missing.
                _ => {}
            }
        }
    }

    async fn read_line(&mut self) -> Result<String, AttemptError> {
        let mut line = Vec::new();
        while line.len() <= LINE_BYTES_MAX {
            let read = (&mut self.unread).reader().read_until(b'\n', &mut line);
            read.map_err(AttemptError::unexpected)?;
            if line.pop_if(|last| *last == b'\n').is_some() {
                return String::from_utf8(line).map_err(AttemptError::unexpected);
            }

            let frame = self.body.frame().await;
            let frame = frame.ok_or_else(|| AttemptError::disconnected("the stream has ended"))?;
            let data = frame.map_err(AttemptError::disconnected)?.into_data();
            self.unread = data.map_err(|_| AttemptError::unexpected("trailers"))?;
        }
        Err(AttemptError::unexpected("a line of more than 16 MiB"))
    }
}
